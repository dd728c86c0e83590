//! How `holdfastd cache` warms: over HTTP, with its own key. The response to each report has its
//! requests (see `remote`). Its local pins need only S3, and so work in front of any store.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_cache::{KeyedCallError, KeyedClient, UpstreamObject};
use holdfast_diagnosis::{PassedOverPeer, PeerSharingView};
use holdfast_disk_cache::CachedBody;
use holdfast_jobs::WorkerError;
use holdfast_macros::dyn_async;
use holdfast_types::seam::Clock;
use http::{Method, StatusCode};
use parking_lot::Mutex;

use super::{
    documents::{MachineReport, TOO_MANY_CACHES, WarmRequest},
    source::{SourceObject, WarmSource},
    target::{OBJECTS_MAX, TargetKeys, WarmTarget},
};

const REPORT_PATH: &str = "/minio/admin/holdfast/v1/cache/report";
const KEYS_PATH: &str = "/_admin/v1/cache/keys";

/// A store that does not know the route is asked again after this long, because it may have been
/// upgraded or replaced.
const UNSUPPORTED_MICROS: u64 = 60_000_000;

/// Where a cache gets its requests and their data.
pub struct UpstreamSource {
    client: Arc<KeyedClient>,
    clock: Arc<dyn Clock>,
    local_pins: Vec<WarmRequest>,
    /// The store's requests; `None` until it has responded.
    assigned: Mutex<Option<Vec<WarmRequest>>>,
    /// The monotonic time until which no report is sent.
    unsupported_until: Mutex<Option<u64>>,
}

impl UpstreamSource {
    /// `local_pins` has a bucket and a prefix for each pin of the cache's own settings.
    #[must_use]
    pub fn new(
        client: KeyedClient,
        local_pins: &[(String, String)],
        clock: Arc<dyn Clock>,
    ) -> Self {
        let pin = |(bucket, prefix): (String, String)| {
            let target = WarmTarget { bucket, prefix, ..WarmTarget::default() };
            // With these machines, its name differs from that of the store's pin for its target.
            let machines = vec!["this machine".to_owned()];
            WarmRequest {
                id: target.to_string(),
                target,
                pinned: true,
                created_seconds: 0,
                machines,
            }
        };
        Self {
            client: Arc::new(client),
            clock,
            local_pins: local_pins.iter().cloned().map(pin).collect(),
            assigned: Mutex::default(),
            unsupported_until: Mutex::default(),
        }
    }

    /// A store that is unavailable has withdrawn nothing. Any other refusal ends its requests, so
    /// that a cache whose key was revoked keeps no pin of the store.
    fn handle_refusal(&self, error: &KeyedCallError) -> Result<(), WorkerError> {
        let failure = WorkerError::Failed(format!("cannot report to the store: {error}"));
        let KeyedCallError::Refused { status, code, .. } = error else { return Err(failure) };
        if matches!(status.as_u16(), 408 | 429 | 500 | 502..) {
            return Err(failure);
        }
        *self.assigned.lock() = Some(Vec::new());
        // A key for local pins need not be allowed to report.
        let is_optional = code == "AccessDenied" && !self.local_pins.is_empty();
        if (*status == StatusCode::FORBIDDEN && !is_optional) || code == TOO_MANY_CACHES {
            return Err(failure);
        }
        let until = self.clock.monotonic_micros() + UNSUPPORTED_MICROS;
        if self.unsupported_until.lock().replace(until).is_none() {
            tracing::info!(
                "only HOLDFAST_CACHE_PINS warms this cache, because the store does not offer \
                 `adminctl cache` for caches ({code})"
            );
        }
        Ok(())
    }
}

#[dyn_async]
impl WarmSource for UpstreamSource {
    async fn requests(&self, _name: &str) -> Result<Option<Vec<WarmRequest>>, WorkerError> {
        Ok(self.assigned.lock().as_ref().map(|assigned| [&self.local_pins[..], assigned].concat()))
    }

    async fn report(&self, report: MachineReport) -> Result<(), WorkerError> {
        let now = self.clock.monotonic_micros();
        if self.unsupported_until.lock().is_some_and(|until| now < until) {
            return Ok(());
        }
        let body = serde_json::to_vec(&report).expect("the report serializes to JSON");
        match self.client.call(Method::POST, (REPORT_PATH, &[]), body.into()).await {
            Ok(json) => {
                let invalid = |error| WorkerError::Failed(format!("read the requests: {error}"));
                *self.assigned.lock() = Some(serde_json::from_slice(&json).map_err(invalid)?);
                Ok(())
            }
            Err(error) => self.handle_refusal(&error),
        }
    }

    fn sharing(&self) -> Option<PeerSharingView> {
        let stats = self.client.peer_stats()?;
        let passed_over = stats.passed_over.iter().map(|(address, reason)| PassedOverPeer {
            address: address.to_string(),
            reason: (*reason).to_owned(),
        });
        let mut view = PeerSharingView {
            address: stats.address.to_string(),
            received_bytes: stats.received_bytes,
            store_bytes: self.client.upstream_bytes(),
            sent_bytes: stats.sent_bytes,
            passed_over: passed_over.collect(),
            problem: stats.problem.unwrap_or_default(),
            ..PeerSharingView::default()
        };
        view.limit_peers();
        Some(view)
    }

    /// Each pass costs the store a request and an audit entry for each object.
    fn pause_min(&self) -> Duration {
        Duration::from_secs(60)
    }

    async fn keys(&self, request: &WarmRequest) -> Result<TargetKeys, String> {
        let WarmTarget { bucket, prefix, revision, .. } = &request.target;
        if revision.is_none() {
            let keys = self.client.list(bucket, prefix, OBJECTS_MAX).await;
            return Ok(TargetKeys {
                keys: keys.map_err(|it| it.to_string())?,
                ..Default::default()
            });
        }
        let query = [("id", request.id.as_str())];
        let json = self.client.call(Method::GET, (KEYS_PATH, &query), Bytes::new()).await;
        serde_json::from_slice(&json.map_err(|it| it.to_string())?).map_err(|it| it.to_string())
    }

    async fn open(&self, bucket: &str, key: &str) -> Result<Option<Box<dyn SourceObject>>, String> {
        match self.client.look_up(bucket, key).await {
            Ok(object) => Ok(Some(Box::new(KeyedObject { client: self.client.clone(), object }))),
            Err(KeyedCallError::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }
}

struct KeyedObject {
    client: Arc<KeyedClient>,
    /// `None` if it is empty.
    object: Option<UpstreamObject>,
}

#[dyn_async]
impl SourceObject for KeyedObject {
    fn bodies(&self) -> Vec<CachedBody> {
        self.object.iter().map(|object| object.body).collect()
    }

    async fn fetch(
        &self,
        _body: CachedBody,
        stripes: Range<u64>,
    ) -> Result<Vec<Vec<Bytes>>, String> {
        let object = self.object.as_ref().ok_or("it is empty")?;
        let blocks = self.client.fetch_blocks(object, stripes).await;
        Ok(blocks.map_err(|error| error.to_string())?.into_iter().map(|it| vec![it]).collect())
    }
}
