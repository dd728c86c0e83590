//! The routes of `holdfastd cache`. All other requests go to the store, also MinIO's health checks.
//!
//! | path | response |
//! |---|---|
//! | `/_health/live`, `/_health/serving` | 200 while the process runs |
//! | `/_health/ready` | 200 while a node of the store responds |
//! | `/_metrics` | the metrics, which name no bucket and need no token |

use std::sync::Arc;

use bytes::Bytes;
use holdfast_admin::CacheAgent;
use holdfast_cache::{CacheProxy, VIA_HEADER};
use holdfast_disk_cache::DiskCache;
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;

use crate::{
    metrics,
    server::health::{is_signed, plain},
};

pub(crate) struct CacheRoutes {
    pub(crate) proxy: Arc<CacheProxy>,
    pub(crate) disk: Option<Arc<DiskCache>>,
    /// `None` without a key.
    pub(crate) agent: Option<Arc<CacheAgent>>,
    /// When the process started, in microseconds since 1970.
    pub(crate) began_at: u64,
    pub(crate) memory_bytes: u64,
    /// Whether clients connect with TLS.
    pub(crate) is_tls: bool,
}

impl CacheRoutes {
    /// `None` if the request is for the store. A signed request to one of these paths is a
    /// virtual-hosted-style request for an object, and a cache's health check is meant for the
    /// store too.
    pub(crate) fn own_response<B>(&self, request: &Request<B>) -> Option<Response<Full<Bytes>>> {
        if !matches!(*request.method(), Method::GET | Method::HEAD)
            || is_signed(request)
            || request.headers().contains_key(VIA_HEADER)
        {
            return None;
        }
        Some(match request.uri().path() {
            "/_health/live" => plain(StatusCode::OK, "live\n"),
            // While the store is down, a client learns more from the cache's error than from a
            // refused connection.
            "/_health/serving" => plain(StatusCode::OK, "serving\n"),
            "/_health/ready" => match self.proxy.outage() {
                None => plain(StatusCode::OK, "ready\n"),
                Some(why) => plain(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
            },
            "/_metrics" => {
                let disk = self.disk.as_ref().map(|disk| disk.stats());
                let stats = self.proxy.stats();
                let agent = self.agent.as_deref();
                let text =
                    metrics::cache::text(&stats, disk, agent, self.began_at, self.memory_bytes);
                metrics::text_response(StatusCode::OK, text)
            }
            _ => return None,
        })
    }
}
