//! The routes of `holdfastd cache`. All other requests go to the store, also MinIO's health checks.
//!
//! | path | response |
//! |---|---|
//! | `/_health/live`, `/_health/serving` | 200 while the process runs |
//! | `/_health/ready` | 200 while a node of the store responds |
//! | `/_metrics` | the metrics, which name no bucket and need no token |
//! | `/_cache/directory` | a model as a directory of plain files, for a POST |

use std::{net::IpAddr, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_admin::CacheAgent;
use holdfast_cache::{CacheProxy, ModelDirectories, VIA_HEADER};
use holdfast_disk_cache::DiskCache;
use holdfast_remote::StreamedBody;
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;

use crate::{
    metrics,
    server::health::{is_signed, plain},
};

pub(crate) struct CacheRoutes {
    pub(crate) proxy: Arc<CacheProxy>,
    pub(crate) models: Arc<ModelDirectories>,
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
    /// Responds to a request that has no [`Self::own_response`].
    pub(crate) fn handle(
        &self,
        request: Request<Incoming>,
        client: IpAddr,
    ) -> BoxFuture<'_, Response<StreamedBody>> {
        if ModelDirectories::is_wanted(&request) {
            return self.models.clone().handle(request, client, self.is_tls);
        }
        self.proxy.handle(request, client, self.is_tls)
    }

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
                let agent = self.agent.as_deref();
                let models = self.models.stats();
                let text = metrics::cache::text(
                    &self.proxy,
                    &models,
                    disk,
                    agent,
                    self.began_at,
                    self.memory_bytes,
                );
                metrics::text_response(StatusCode::OK, text)
            }
            _ => return None,
        })
    }
}
