//! The cluster's health checks, for load balancers and MinIO's clients. These requests are not
//! signed.
//!
//! The responses are derived from the view that `adminctl cluster info` shows. The liveness and
//! readiness of the node itself are reported by its listener, which also works before S3 is served.

use std::{sync::Arc, time::Duration};

use holdfast_macros::dyn_async;
use holdfast_types::{DriveState, seam::Clock, view::ClusterView};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use tokio::{sync::Mutex, task::JoinHandle};

use crate::cluster::AdminView;

/// All checks within this time share one view, because a view queries every drive and anonymous
/// clients can request a check.
const VIEW_MICROS_MAX: u64 = 1_000_000;

/// A check waits this long for a new view, because load balancers wait only a few seconds. A view
/// that takes longer, as when a node stops responding, is used by later checks.
const VIEW_WAIT: Duration = Duration::from_secs(1);

/// A view of this age is too old to be used.
const VIEW_AGE_MICROS_MAX: u64 = 15_000_000;

/// The kind of health check that a client requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HealthCheckKind {
    /// If true, checks that every set can be read; otherwise, that every set accepts writes.
    pub is_read: bool,
    /// Whether the check must also pass without this node, as before maintenance.
    pub stops: bool,
}

/// Serves health checks from a cached view of the cluster.
pub struct ClusterHealth {
    view: Option<Arc<dyn AdminView>>,
    /// This node's URL.
    pub node: String,
    clock: Arc<dyn Clock>,
    seen: Mutex<ClusterViewCache>,
}

#[derive(Default)]
struct ClusterViewCache {
    /// The last view, and the time at which its task finished computing it.
    last: Option<(u64, Arc<ClusterView>)>,
    /// When the last wait for a view ended.
    asked_at: Option<u64>,
    /// The task that is computing the next view.
    coming: Option<JoinHandle<(u64, Arc<ClusterView>)>>,
}

impl ClusterHealth {
    pub(crate) fn new(view: Option<Arc<dyn AdminView>>, node: &str, clock: Arc<dyn Clock>) -> Self {
        Self { view, node: node.to_owned(), clock, seen: Mutex::default() }
    }

    /// Returns the response to a health check, which has no body.
    #[dyn_async]
    pub async fn answer(&self, check_kind: HealthCheckKind) -> Response<()> {
        let Some(view) = self.view().await else {
            let mut unknown = Response::new(());
            *unknown.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            return unknown;
        };
        let mut answer = judge(&view, &self.node, check_kind);
        if check_kind.stops && answer.status().is_success() {
            let repairs = self.awaited_repairs().await;
            if repairs > 0 {
                *answer.status_mut() = StatusCode::PRECONDITION_FAILED;
                answer.headers_mut().insert("x-holdfast-pending-repairs", repairs.into());
            }
        }
        answer
    }

    /// The number of repairs that this node should wait for before it stops.
    #[dyn_async]
    pub async fn awaited_repairs(&self) -> u64 {
        let Some(view) = &self.view else { return 0 };
        let pending = view.repairs_before_stop(&self.node).await;
        pending.iter().filter(|drive| !drive.stalled).map(|drive| drive.repairs).sum()
    }

    /// Returns a recent view of the cluster, or `None` if there is none that is recent enough.
    #[dyn_async]
    pub async fn view(&self) -> Option<Arc<ClusterView>> {
        let mut seen = self.seen.lock().await;
        let now = self.clock.monotonic_micros();
        if seen.asked_at.is_none_or(|at| now.saturating_sub(at) >= VIEW_MICROS_MAX) {
            let view = self.view.clone()?;
            // A view that arrived after an earlier check had stopped waiting may be very old now.
            if let Some(late) = seen.coming.take_if(|task| task.is_finished()) {
                seen.last = late.await.ok();
            }
            let clock = self.clock.clone();
            let ask = || {
                tokio::spawn(async move {
                    let cluster = Arc::new(view.cluster().await);
                    (clock.monotonic_micros(), cluster)
                })
            };
            let coming = seen.coming.get_or_insert_with(ask);
            if let Ok(came) = tokio::time::timeout(VIEW_WAIT, coming).await {
                seen.coming = None;
                seen.last = Some(came.ok()?);
            }
            seen.asked_at = Some(self.clock.monotonic_micros());
        }
        let (at, view) = seen.last.as_ref()?;
        (self.clock.monotonic_micros().saturating_sub(*at) < VIEW_AGE_MICROS_MAX)
            .then(|| view.clone())
    }
}

/// Responds with 200 if every set can serve the reads or writes. With `stops`, the drives of `node`
/// do not count, and no version may become unreadable without them.
fn judge(view: &ClusterView, node: &str, check_kind: HealthCheckKind) -> Response<()> {
    let HealthCheckKind { is_read, stops } = check_kind;
    let goes_on = view.stopped_sets(is_read, stops.then_some(node)).is_empty()
        && (!stops || view.sets_that_need(node).is_empty());
    let mut answer = Response::new(());
    *answer.status_mut() = match (goes_on, stops) {
        (true, _) => StatusCode::OK,
        (false, true) => StatusCode::PRECONDITION_FAILED,
        (false, false) => StatusCode::SERVICE_UNAVAILABLE,
    };
    describe(view, is_read, answer.headers_mut());
    answer
}

/// The headers that MinIO's clients read. The quorum is the largest of any set.
fn describe(view: &ClusterView, is_read: bool, headers: &mut HeaderMap) {
    let quorums = view.sets.iter().map(holdfast_types::view::SetView::quorum);
    let quorum = quorums.map(|it| if is_read { it.data() } else { it.write() }).max().unwrap_or(0);
    let name = if is_read { "x-minio-read-quorum" } else { "x-minio-write-quorum" };
    headers.insert(name, u16::from(quorum).into());
    headers.insert("x-minio-storage-class-defaults", HeaderValue::from_static("true"));
    let rebuilt = view.drives.iter().filter(|drive| drive.state == DriveState::Rebuilding).count();
    if rebuilt > 0 {
        headers.insert("x-minio-healing-drives", rebuilt.into());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use holdfast_engine_api::StoreError;
    use holdfast_types::{
        seam::ManualClock,
        view::{DriveView, ObjectView, PendingRepairs, SetView},
    };

    use super::*;

    /// Four nodes with a drive each, in one set.
    fn cluster(write_left: Option<u32>, read_left: Option<u32>) -> ClusterView {
        let drive = |n: u32| DriveView {
            node: format!("http://n{n}:9000"),
            drive: n.to_string(),
            path: "/d".to_owned(),
            state: if n == 4 { DriveState::Rebuilding } else { DriveState::Healthy },
            set: 0,
            capacity_bytes: 1,
            used_bytes: 0,
            free_bytes: 1,
            detail: String::new(),
            cause: None,
            moved_from: String::new(),
            share: None,
            io: Default::default(),
        };
        let set = SetView {
            drives: 4,
            write_failures_left: write_left,
            read_failures_left: read_left,
            ..SetView::default()
        };
        ClusterView { sets: vec![set], drives: (1..=4).map(drive).collect(), ..Default::default() }
    }

    /// The status is 200 while every set has its quorum, 503 if one does not, and 412 if one would
    /// lose it without this node. A gateway has no drives, so it may always stop.
    #[test]
    fn statuses_follow_the_sets() {
        let status = |left, node: &str, is_read, stops| {
            let view = cluster(left, Some(1));
            judge(&view, node, HealthCheckKind { is_read, stops }).status().as_u16()
        };
        let node = "http://n1:9000";
        for (left, serves, may_stop) in [(Some(1), 200, 200), (Some(0), 200, 412), (None, 503, 412)]
        {
            assert_eq!(status(left, node, false, false), serves, "{left:?}");
            assert_eq!(status(left, node, false, true), may_stop, "{left:?}");
            assert_eq!(status(left, node, true, true), 200, "reads go on");
        }
        assert_eq!(status(Some(0), "gateway at port 1", false, true), 200);
        let asked = |is_read| {
            judge(&cluster(Some(0), Some(1)), node, HealthCheckKind { is_read, stops: false })
        };
        for (name, value) in [("x-minio-write-quorum", "3"), ("x-minio-healing-drives", "1")] {
            assert_eq!(asked(false).headers()[name], value);
        }
        assert_eq!(asked(true).headers()["x-minio-read-quorum"], "2");
    }

    /// Counts the views, each of which takes the given time.
    #[derive(Default)]
    struct Counting(AtomicUsize, Duration);

    #[holdfast_macros::dyn_async]
    impl AdminView for Counting {
        async fn cluster(&self) -> ClusterView {
            self.0.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(self.1).await;
            cluster(Some(1), Some(1))
        }

        async fn locate(
            &self,
            _: &str,
            _: &[u8],
            _: Option<holdfast_types::VersionId>,
        ) -> Result<ObjectView, StoreError> {
            Err(StoreError::NoSuchVersion)
        }

        async fn repairs_before_stop(&self, node: &str) -> Vec<PendingRepairs> {
            vec![PendingRepairs { drive: String::new(), repairs: 7, stalled: node == "stalled" }]
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_maintenance_check_waits_for_repairs_that_progress() {
        for (node, stops, status) in [("n", true, 412), ("n", false, 200), ("stalled", true, 200)] {
            let clock = Arc::new(ManualClock::default());
            let health = ClusterHealth::new(Some(Arc::new(Counting::default())), node, clock);
            let answer = health.answer(HealthCheckKind { is_read: false, stops }).await;
            assert_eq!(answer.status(), status);
            let repairs = answer.headers().get("x-holdfast-pending-repairs");
            assert_eq!(repairs.is_some_and(|count| count == "7"), status == 412);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_view_ages_from_its_arrival() {
        let clock = Arc::new(ManualClock::default());
        let slow = Arc::new(Counting(AtomicUsize::new(0), 2 * VIEW_WAIT));
        let health = ClusterHealth::new(Some(slow), "", clock.clone());
        for (age_seconds, is_used) in [(0, false), (3600, false), (10, true), (10, true)] {
            clock.advance_micros(age_seconds * 1_000_000);
            assert_eq!(health.view().await.is_some(), is_used, "{age_seconds}");
            tokio::time::sleep(2 * VIEW_WAIT).await;
        }
    }

    /// Goal: frequent anonymous checks share one query of the drives. Method: many checks within a
    /// second, and one after it.
    #[tokio::test(start_paused = true)]
    async fn one_view_serves_many() {
        let (counting, clock) = (Arc::new(Counting::default()), Arc::new(ManualClock::default()));
        let health = ClusterHealth::new(Some(counting.clone()), "", clock.clone());
        let writes = HealthCheckKind { is_read: false, stops: false };
        for _ in 0..30 {
            assert_eq!(health.answer(writes).await.status(), StatusCode::OK);
        }
        assert_eq!(counting.0.load(Ordering::Relaxed), 1);
        clock.advance_micros(VIEW_MICROS_MAX);
        assert_eq!(health.answer(writes).await.status(), StatusCode::OK);
        assert_eq!(counting.0.load(Ordering::Relaxed), 2);
    }
}
