//! Receives admin requests from the gateway, authorizes them, and passes each to its API.

use std::sync::Arc;

use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::ready,
    stream::{self, BoxStream},
};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::{
    GatewayService,
    admin::{AdminBody, AdminRequest, AdminRequestBody, Administration, error::AdminResult},
};
use holdfast_types::view::NodeQuestion;
use http::Response;

use crate::{
    incoming, kms_rewrap,
    minio::{self, MinioApi},
    operations::{Admin, AdminConfig},
    permissions, routes,
};

/// The paths of adminctl and the console that take no body. `_admin` is not a valid bucket name.
const ROUTES: &str = "/_admin/";

/// Their paths that take a body.
const BODY_ROUTES: &str = "/minio/admin/holdfast/v1/";

/// What a former primary still does for its administrators.
const REJOIN_ROUTES: [&str; 3] = ["/_admin/v1/ticket", "/_admin/v1/site", "/_admin/v1/site/rejoin"];

/// Makes `gateway` serve the admin APIs.
///
/// # Panics
/// When it serves them already.
pub fn install(gateway: &GatewayService, config: AdminConfig) -> Arc<Admin> {
    let admin = Arc::new(Admin::new(gateway, config));
    kms_rewrap::register(&admin);
    let service = AdminService { admin: admin.clone(), minio: MinioApi::new(&admin) };
    gateway.install_administration(Arc::new(service));
    admin
}

struct AdminService {
    admin: Arc<Admin>,
    minio: MinioApi,
}

#[dyn_async]
impl Administration for AdminService {
    async fn handle(
        &self,
        request: &AdminRequest<'_>,
        mut body: AdminRequestBody,
    ) -> AdminResult<Response<AdminBody>> {
        let caller = request.permissions.caller();
        if !(caller.is_root() || caller.is_site() || REJOIN_ROUTES.contains(&request.path)) {
            self.admin.site().admit(false).await?;
        }
        if let Some(path) = request.path.strip_prefix(ROUTES) {
            let path = path.strip_prefix("v1/").unwrap_or_default();
            permissions::check_path(request, path).await?;
            return routes::answer(&self.admin, request, path).await;
        }
        if let Some((bucket, call)) = request.bucket_call() {
            let answer = minio::replication::answer_bucket_call(&self.admin, request, bucket, call);
            return Box::pin(answer).await;
        }
        permissions::check_call(request).await?;
        if let Some(path) = request.path.strip_prefix(BODY_ROUTES) {
            let bytes = incoming::read(&mut body, path).await?;
            if routes::kms::serves(path) {
                return routes::kms::answer(&self.admin, request, path, &bytes).await;
            }
            if path.starts_with("site/") {
                return Box::pin(routes::site::answer(&self.admin, request, path, &bytes)).await;
            }
            if path == "apply" {
                return Box::pin(routes::apply::answer(&self.admin, request, &bytes)).await;
            }
            if path == "import/check" {
                return Box::pin(routes::import::check(&self.admin, request, &bytes)).await;
            }
            if path == "replication/add" {
                let answer = routes::replication::answer(&self.admin, request, path, &bytes);
                return Box::pin(answer).await;
            }
            if path == "events/set" {
                return routes::events::answer(&self.admin, request, path, &bytes).await;
            }
            return routes::users::answer(&self.admin, request, path, bytes).await;
        }
        let call = minio::call_of(request.path)?;
        let bytes = incoming::read(&mut body, call).await?;
        self.minio.answer(&self.admin, request, call, &bytes).await
    }

    async fn events_of_all_nodes(&self, bucket: &str) -> Option<BoxStream<'static, Bytes>> {
        let question = NodeQuestion::Events(bucket.to_owned());
        let reports = self.admin.reports.as_ref()?.ask_all(&question).await;
        let streams = reports.into_iter().filter_map(|node| node.report.ok());
        Some(stream::select_all(streams).filter_map(|document| ready(document.ok())).boxed())
    }
}
