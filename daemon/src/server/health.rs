//! The unauthenticated health checks: Holdfast's own, and the MinIO-compatible ones.
//!
//! | path | response |
//! |---|---|
//! | `/_health/live`, `/minio/health/live` | 200 while the process runs, whatever other nodes do |
//! | `/_health/ready`, `/minio/health/ready` | 200 while the node is ready for writes |
//! | `/_health/serving` | 200 while the node should get clients, even if only reads work |
//! | `/_health/primary` | as `/_health/serving`, but only at the primary of two sites |
//! | `/_health/may-stop` | 412 while stopping the node would cause an avoidable outage |
//! | `/minio/health/cluster`, `/minio/health/cluster/read` | [`holdfast_admin::health`] |

use bytes::Bytes;
use holdfast_admin::{
    Admin,
    health::{ClusterHealth, HealthCheckKind},
};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;

use crate::server::rollout::{RolloutState, sets_needing};

/// The path prefix of MinIO's checks. A bucket from an earlier release may be called `minio`, so
/// only unsigned requests to the checks' exact paths count as health checks.
const MINIO: &str = "/minio/health/";

/// A health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HealthCheck {
    /// Whether the process runs.
    Live,
    /// Whether the node is ready for requests.
    Ready,
    /// Whether the node should get clients.
    Serving,
    /// Whether the node should get clients, and its site accepts their writes.
    Primary,
    /// Whether the node may stop now.
    MayStop,
    /// [`Self::Live`] in MinIO's form, without a body.
    MinioLive,
    /// [`Self::Ready`] in MinIO's form, without a body.
    MinioReady,
    /// Whether the cluster has quorum.
    MinioCluster(HealthCheckKind),
}

impl HealthCheck {
    /// The check that a request is for; `None` if it is not a health check.
    #[must_use]
    pub fn of<B>(request: &Request<B>) -> Option<Self> {
        let path = request.uri().path();
        match path {
            "/_health/live" => return Some(Self::Live),
            "/_health/ready" => return Some(Self::Ready),
            // A signed request to these paths is a virtual-hosted-style request for an object.
            "/_health/serving" if !is_signed(request) => return Some(Self::Serving),
            "/_health/primary" if !is_signed(request) => return Some(Self::Primary),
            "/_health/may-stop" if !is_signed(request) => return Some(Self::MayStop),
            _ => {}
        }
        let query = request.uri().query().unwrap_or_default();
        let stops = query.split('&').any(|pair| pair == "maintenance=true");
        let cluster = |is_read| Self::MinioCluster(HealthCheckKind { is_read, stops });
        let check = match path.strip_prefix(MINIO)? {
            "live" => Self::MinioLive,
            "ready" => Self::MinioReady,
            "cluster" => cluster(false),
            "cluster/read" => cluster(true),
            _ => return None,
        };
        let is_asked = matches!(*request.method(), Method::GET | Method::HEAD);
        (is_asked && !is_signed(request)).then_some(check)
    }

    /// Whether the check is answered even when all connections are busy. An orchestrator would
    /// otherwise restart a busy node, or move its load to the remaining nodes.
    #[must_use]
    pub(crate) const fn ignores_load(self) -> bool {
        matches!(self, Self::Live | Self::MinioLive | Self::Serving | Self::Primary | Self::MayStop)
    }

    /// Whether the check is used to route clients. The other checks are used to decide on a stop or
    /// restart.
    pub(crate) const fn routes_clients(self) -> bool {
        match self {
            Self::Ready | Self::Serving | Self::Primary | Self::MinioReady => true,
            Self::Live | Self::MinioLive | Self::MayStop => false,
            Self::MinioCluster(check_kind) => !check_kind.stops,
        }
    }

    /// Performs the check. `admin` is `None` until S3 is open.
    pub async fn answer(
        self,
        is_ready: bool,
        admin: Option<&Admin>,
        rollout: &RolloutState,
    ) -> Response<Full<Bytes>> {
        if let (Self::Primary, Some(admin)) = (self, admin)
            && !admin.is_primary_site().await
        {
            let why = "not the primary site; run `adminctl site status`\n";
            return plain(StatusCode::SERVICE_UNAVAILABLE, why);
        }
        let health = admin.map(|admin| &admin.health);
        let ready = if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let mut answer = match (self, health) {
            (Self::Live, _) => return plain(StatusCode::OK, "live\n"),
            (Self::Ready, _) if is_ready => return plain(ready, "ready\n"),
            (Self::Ready, _) => {
                let why = "the node is starting, is draining, or has too few drives for writes; \
                           see the log\n";
                return plain(ready, why);
            }
            (Self::Serving | Self::Primary, Some(health)) => {
                return serving(health, rollout, is_ready).await;
            }
            (Self::Serving | Self::Primary, None) => {
                return plain(StatusCode::SERVICE_UNAVAILABLE, "starting\n");
            }
            (Self::MayStop, Some(health)) => return may_stop(health).await,
            (Self::MayStop, None) => return plain(StatusCode::OK, "may stop\n"),
            (Self::MinioLive, _) => bare(StatusCode::OK),
            (Self::MinioReady, _) => bare(ready),
            (Self::MinioCluster(check_kind), Some(health)) => {
                let mut answer = health.answer(check_kind).await.map(|()| Full::default());
                // `mc ready` waits for this check, so the check also requires the node to be ready.
                // A quorum is not enough for the client's next command, because a new cluster still
                // has to store its cluster level and its first buckets.
                if answer.status().is_success() && !check_kind.is_read && !check_kind.stops {
                    *answer.status_mut() = ready;
                }
                answer
            }
            (Self::MinioCluster(_), None) => bare(StatusCode::SERVICE_UNAVAILABLE),
        };
        if health.is_none() {
            let offline = HeaderValue::from_static("offline");
            answer.headers_mut().insert("x-minio-server-status", offline);
        }
        answer
    }
}

async fn serving(
    health: &ClusterHealth,
    rollout: &RolloutState,
    is_ready: bool,
) -> Response<Full<Bytes>> {
    let view = health.view().await;
    if view.map_or(is_ready, |view| rollout.is_serving(&view, &health.node, is_ready)) {
        return plain(StatusCode::OK, "serving\n");
    }
    let why = "the node is starting, is waiting for its drives, or has no read quorum; \
               run `adminctl status`\n";
    plain(StatusCode::SERVICE_UNAVAILABLE, why)
}

async fn may_stop(health: &ClusterHealth) -> Response<Full<Bytes>> {
    let why = match health.view().await.map(|view| sets_needing(&view, &health.node)) {
        Some(sets) if sets.is_empty() => match health.awaited_repairs().await {
            0 => return plain(StatusCode::OK, "may stop\n"),
            repairs => format!(
                "waiting for repairs on other nodes ({repairs} pending); \
                 `adminctl status stop` lists the drives\n"
            ),
        },
        Some(sets) => format!("erasure sets {sets:?} would lose quorum without this node\n"),
        None => "the state of the cluster is not known yet; try again\n".to_owned(),
    };
    plain(StatusCode::PRECONDITION_FAILED, why)
}

pub(super) fn is_signed<B>(request: &Request<B>) -> bool {
    let signed = request.headers().get(header::AUTHORIZATION);
    signed.is_some_and(|value| value.as_bytes().starts_with(b"AWS"))
        || request.uri().query().is_some_and(|query| query.contains("X-Amz-Signature="))
}

fn bare(status: StatusCode) -> Response<Full<Bytes>> {
    let mut answer = Response::default();
    *answer.status_mut() = status;
    answer
}

/// A plain-text response that must not be cached.
pub fn plain(status: StatusCode, text: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut answer = Response::new(Full::new(text.into()));
    *answer.status_mut() = status;
    let headers = answer.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Before S3 is open, a node is live but not ready. Requests that are signed, or have another
    /// method or path, are not health checks.
    #[tokio::test]
    async fn a_node_that_starts() {
        let ask = |method: &str, path: &str, key: &str| {
            let request = Request::builder().method(method).uri(path).header("authorization", key);
            HealthCheck::of(&request.body(()).expect("a request"))
        };
        for (path, status) in
            [("live", 200), ("ready", 503), ("cluster", 503), ("cluster/read", 503)]
        {
            for method in ["GET", "HEAD"] {
                let check = ask(method, &format!("/minio/health/{path}"), "").expect(path);
                let answer = check.answer(false, None, &RolloutState::default()).await;
                assert_eq!(answer.status(), status, "{path}");
                assert_eq!(answer.headers()["x-minio-server-status"], "offline");
            }
        }
        let check_kind = HealthCheckKind { is_read: true, stops: true };
        let asked = ask("GET", "/minio/health/cluster/read?a&maintenance=true", "");
        assert_eq!(asked, Some(HealthCheck::MinioCluster(check_kind)));
        assert_eq!(ask("PUT", "/minio/health/live", ""), None);
        assert_eq!(ask("GET", "/minio/health/live", "AWS4-HMAC-SHA256 .."), None);
        assert_eq!(ask("GET", "/minio/health/live?X-Amz-Signature=1", ""), None);
        assert_eq!(ask("GET", "/minio/health/lives", ""), None);
    }
}
