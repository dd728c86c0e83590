//! Notices that a destination's bucket was deleted or recreated, or that its cluster has abandoned
//! a set. A *resync* then sends what the destination lacks, and the recovery point is unknown until
//! the objects are there again (INV-REPAIR-1).

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    documents::{DocumentFormat, JsonDocument},
    replication::ReplicationConfig,
    shared_settings::check_writable,
};
use holdfast_jobs::Jobs;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{CallBody, ErrorDocument, PooledClient, S3Call, expect_root};
use holdfast_s3_gateway::replica_headers::LOSSES;
use holdfast_services::destinations::{DestinationKind, DestinationRegistry, RemoteDestination};
use holdfast_types::replica;
use http::Method;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{VERIFY, Verifier, arguments::AUTOMATIC, losses::has_lost_sample, pair::BucketPair};
use crate::{
    client::{first_key_call, object_call},
    mirror_state::MIRROR_CLUSTER,
};

/// How often a destination is checked while nobody asks for its status. Cloud providers charge for
/// the requests of each check.
pub const IDENTITY_CHECK_EVERY: Duration = Duration::from_secs(60);

pub(crate) const DOCUMENT: DocumentFormat<BTreeMap<String, BucketIdentity>> =
    DocumentFormat::json("replication-identities");

/// A status request waits this long for a destination.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The version ID in a *trial delete*, a request that deletes nothing and makes a Holdfast
/// destination report its bucket's ID. No object has this version.
const TRIAL_VERSION: &str = "00000000-0000-4000-8000-000000000001";

/// What a destination last said about its bucket.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BucketIdentity {
    is_absent: bool,
    /// Holdfast's ID of the bucket, or else its creation date; empty if that is unknown.
    id: String,
    losses: usize,
    /// The key and modification time of the bucket's first object, or an empty string if it has
    /// none. This is set only if the creation date cannot be read, as when the destination's access
    /// key may not list buckets.
    #[serde(skip_serializing_if = "Option::is_none")]
    first_object: Option<String>,
}

/// Both maps are by destination ID.
pub(super) struct KnownIdentities {
    stored: JsonDocument<BTreeMap<String, BucketIdentity>>,
    checked_micros: Mutex<BTreeMap<String, u64>>,
}

impl KnownIdentities {
    pub(super) fn new(jobs: &Jobs) -> Self {
        let stored = JsonDocument::new(DOCUMENT, jobs.store.clone(), jobs.clock.clone());
        Self { stored, checked_micros: Mutex::default() }
    }

    async fn store(
        &self,
        registry: &DestinationRegistry,
        id: &str,
        identity: &BucketIdentity,
    ) -> Result<(), StoreError> {
        let store = |all: &mut BTreeMap<String, BucketIdentity>| {
            all.retain(|id, _| registry.get(id).is_some());
            all.insert(id.to_owned(), identity.clone());
        };
        Box::pin(self.stored.change(&store)).await.map(drop)
    }
}

impl Verifier {
    /// Starts a resync if the destination has lost its objects. The check is skipped for a standby
    /// site, and if this node has made it within `max_age`. A destination that does not respond
    /// keeps its recovery point.
    ///
    /// # Errors
    /// When the destination was removed, or the source's documents or settings cannot be read or
    /// written.
    #[dyn_async]
    pub async fn check_identity(&self, id: &str, max_age: Duration) -> Result<(), StoreError> {
        let context = &self.context;
        let destination = context.destination(id).await?;
        let now = context.clock.monotonic_micros();
        let last = self.identities.checked_micros.lock().get(id).copied();
        if destination.kind == DestinationKind::Site
            || last.is_some_and(|last| Duration::from_micros(now.saturating_sub(last)) < max_age)
        {
            return Ok(());
        }
        let Ok(client) = context.replicator.client(&destination) else { return Ok(()) };
        let settings = context.store.known_settings(&destination.bucket).await?;
        let config = ReplicationConfig::of(&settings.texts);
        let stored = self.identities.stored.read().await?.get(id).cloned();
        let added =
            BucketIdentity { id: destination.remote_bucket_id.clone(), ..Default::default() };
        let probe = IdentityProbe {
            client: &client,
            destination: &destination,
            prefix: config.prefixes(id).first().copied().unwrap_or_default(),
            known: stored.unwrap_or(added),
        };
        if let Ok(Some(mut found)) = tokio::time::timeout(TIMEOUT, Box::pin(probe.run())).await {
            let known = &probe.known;
            if found.may_be_new(known) && !Box::pin(self.check_sample(&destination)).await? {
                found.first_object.clone_from(&known.first_object);
            }
            if found != *known {
                Box::pin(self.adopt_identity(id, known, &found)).await?;
            }
        }
        let mut checked = self.identities.checked_micros.lock();
        checked.retain(|id, _| context.registry.get(id).is_some());
        checked.insert(id.to_owned(), now);
        Ok(())
    }

    /// Starts a resync if the destination lacks one of a few objects that it should have. Returns
    /// `false` if that cannot be checked now.
    async fn check_sample(&self, destination: &RemoteDestination) -> Result<bool, StoreError> {
        if !Box::pin(self.is_compared(destination)).await.unwrap_or(false) {
            return Ok(false);
        }
        let mut job = self.draft(VERIFY, destination, false);
        job.arguments.insert(AUTOMATIC.into(), "true".into());
        let compare = async {
            let pair = BucketPair::open(&self.context, &job, &destination.bucket).await?;
            has_lost_sample(&pair).await
        };
        let Ok(Ok(has_loss)) = tokio::time::timeout(TIMEOUT, Box::pin(compare)).await else {
            return Ok(false);
        };
        if has_loss {
            self.resync_after_loss(destination).await?;
        }
        Ok(true)
    }

    pub(super) async fn resync_after_loss(
        &self,
        destination: &RemoteDestination,
    ) -> Result<(), StoreError> {
        let url = destination.url();
        tracing::warn!(%url, "a destination has lost objects; starting a resync");
        self.resync(&destination.id).await.map(drop)
    }

    /// Stores, in the bucket's settings, which cluster a mirror's objects name as their source. A
    /// standby site learns the name from that setting.
    pub(super) async fn share_mirror_cluster(
        &self,
        destination: &RemoteDestination,
    ) -> Result<(), StoreError> {
        let store = &self.context.store;
        if destination.kind != DestinationKind::Mirror {
            return Ok(());
        }
        let settings = store.known_settings(&destination.bucket).await?;
        if settings.get(MIRROR_CLUSTER).is_some() || check_writable(&settings.texts).is_err() {
            return Ok(());
        }
        let cluster = self.context.replicator.cluster();
        let edit = |texts: &mut BTreeMap<String, String>| {
            texts.entry(MIRROR_CLUSTER.to_owned()).or_insert_with(|| cluster.to_owned());
            Ok(())
        };
        store.configure(&destination.bucket, &edit).await
    }

    /// Records the identity that was `found`, and starts a resync if it shows a loss. The new
    /// identity is stored last, so that the next check repeats an interrupted call.
    async fn adopt_identity(
        &self,
        id: &str,
        known: &BucketIdentity,
        found: &BucketIdentity,
    ) -> Result<(), StoreError> {
        let registry = &self.context.registry;
        registry.refresh().await?;
        let mut destination = RemoteDestination::clone(&*self.context.destination(id).await?);
        let is_new = !found.is_absent && destination.remote_bucket_id != found.id;
        if is_new && destination.kind == DestinationKind::Holdfast {
            self.identities.store(registry, id, known).await?;
            destination.remote_bucket_id.clone_from(&found.id);
            registry.insert(&destination).await?;
        }
        if found.shows_loss_since(known) {
            self.resync_after_loss(&destination).await?;
        }
        self.identities.store(registry, id, found).await
    }
}

impl BucketIdentity {
    /// For a bucket whose creation date is unknown: whether it is empty or its first object has
    /// changed. It may then have been recreated, which only a comparison of objects can show.
    fn may_be_new(&self, known: &Self) -> bool {
        self.first_object.as_deref() == Some("")
            || (self.first_object.is_some() && self.first_object != known.first_object)
    }

    fn shows_loss_since(&self, known: &Self) -> bool {
        self.is_absent != known.is_absent
            || self.losses > known.losses
            || (self.id != known.id && !known.id.is_empty())
    }
}

struct IdentityProbe<'a> {
    client: &'a PooledClient,
    destination: &'a RemoteDestination,
    /// The destination's access key may be limited to this prefix.
    prefix: &'a str,
    known: BucketIdentity,
}

impl IdentityProbe<'_> {
    /// Reads the bucket's identity. `None` means that the known identity stays, because it was
    /// confirmed or a request failed.
    async fn run(&self) -> Option<BucketIdentity> {
        match self.destination.kind {
            DestinationKind::Holdfast => self.by_trial().await,
            _ => self.by_listings().await,
        }
    }

    async fn by_trial(&self) -> Option<BucketIdentity> {
        let key = format!("{}holdfast-probe", self.prefix);
        let call = object_call(self.destination, Method::DELETE, &self.destination.bucket, &key)
            .query("versionId", TRIAL_VERSION)
            .header(replica::REQUEST, "true")
            .header(replica::CHECK, "true")
            .header("x-amz-replication-status", "REPLICA");
        let response = self.client.exchange(&call, CallBody::Whole(Bytes::new())).await.ok()?;
        let (head, body) = response.into_parts();
        let body = self.client.read_whole(body).await.ok()?;
        if ErrorDocument::read(head.status, &body).code == "NoSuchBucket" {
            return Some(BucketIdentity { is_absent: true, ..Default::default() });
        }
        let header = |name| head.headers.get(name)?.to_str().ok();
        let id = header(replica::BUCKET_ID)?.to_owned();
        let losses = header(LOSSES).and_then(|count| count.parse().ok()).unwrap_or(0);
        // The node that responded may not know of the last loss.
        let is_new = id != self.known.id || losses > self.known.losses;
        is_new.then_some(BucketIdentity { id, losses, ..Default::default() })
    }

    async fn by_listings(&self) -> Option<BucketIdentity> {
        let (created, losses) = self.creation_date().await.unzip();
        if let Some((id, losses)) = created.clone().zip(losses)
            && losses > self.known.losses
        {
            return Some(BucketIdentity { id, losses, ..Default::default() });
        }
        if created.as_ref() == Some(&self.known.id) {
            return None;
        }
        let call = first_key_call(self.destination, self.prefix);
        let list = match self.client.fetch_once(&call, Bytes::new()).await {
            Err(error) if error.has_code("NoSuchBucket") => {
                return Some(BucketIdentity { is_absent: true, ..Default::default() });
            }
            response => expect_root(response.ok()?.body(), "ListBucketResult").ok()?,
        };
        let first = list.child("Contents");
        let Some(id) = created else {
            let first = first.map(|it| [it.text_of("Key"), it.text_of("LastModified")].join(" "));
            let first_object = Some(first.unwrap_or_default());
            return Some(BucketIdentity { is_absent: false, first_object, ..self.known.clone() });
        };
        // Some servers change the creation date of an existing bucket. An object that is older than
        // that date shows that the bucket was not recreated.
        let seconds = |date: &str| date.get(.."2000-01-01T00:00:00".len()).map(str::to_owned);
        let modified = first.and_then(|it| seconds(it.text_of("LastModified")));
        let is_same = self.destination.kind == DestinationKind::Mirror
            && !self.known.id.is_empty()
            && modified.is_some()
            && modified < seconds(&id);
        (!is_same).then_some(BucketIdentity { id, ..Default::default() })
    }

    /// The creation date of the remote bucket, and the number of losses if the server is Holdfast.
    /// `None` if the date cannot be read, as when the access key may not list buckets.
    async fn creation_date(&self) -> Option<(String, usize)> {
        let call = S3Call::new(Method::GET, "/");
        let response = self.client.fetch_once(&call, Bytes::new()).await.ok()?;
        let losses = response.headers().get(LOSSES).and_then(|it| it.to_str().ok()?.parse().ok());
        let list = expect_root(response.body(), "ListAllMyBucketsResult").ok()?;
        let mut buckets = list.items("Buckets").iter();
        let bucket = buckets.find(|it| it.text_of("Name") == self.destination.remote_bucket)?;
        let date = bucket.text_of("CreationDate");
        (!date.is_empty()).then(|| (date.to_owned(), losses.unwrap_or(0)))
    }
}
