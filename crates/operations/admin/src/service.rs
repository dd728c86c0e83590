//! Receives admin requests from the gateway, authorizes them, and calls their handlers.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::ready,
    stream::{self, BoxStream},
};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::{
    GatewayService,
    admin::{
        AdminBody, AdminRequest, AdminRequestBody, Administration,
        error::{AdminError, AdminResult, coded, denied, not_implemented},
    },
};
use holdfast_types::view::NodeQuery;
use http::{Response, StatusCode};

use crate::{
    incoming, kms_rewrap,
    minio::{self, heal::HealRuns, refusals},
    operations::{Admin, AdminConfig},
    response::{self, ResponseForm},
    route::{AdminApi, AdminRoute, HandlerInput, ReplayRule, RouteAccess},
    route_table::ROUTES,
};

/// While a site serves only root (INV-SITE-8), these routes stay open to other administrators, so
/// that they can run `adminctl site rejoin`.
const REJOIN_ROUTES: [&str; 3] = ["/_admin/v1/ticket", "/_admin/v1/site", "/_admin/v1/site/rejoin"];

/// Makes `gateway` serve the admin APIs.
///
/// # Panics
/// If the gateway already serves them.
pub fn install(gateway: &GatewayService, config: AdminConfig) -> Arc<Admin> {
    let admin = Arc::new(Admin::new(gateway, config));
    kms_rewrap::register(&admin);
    let service = AdminService { admin: admin.clone(), heals: HealRuns::new(&admin) };
    gateway.install_administration(Arc::new(service));
    admin
}

struct AdminService {
    admin: Arc<Admin>,
    heals: HealRuns,
}

#[dyn_async]
impl Administration for AdminService {
    async fn handle(
        &self,
        request: &AdminRequest<'_>,
        mut unread: AdminRequestBody,
    ) -> AdminResult<Response<AdminBody>> {
        let caller = request.permissions.caller();
        if !(caller.is_root() || caller.is_site() || REJOIN_ROUTES.contains(&request.path)) {
            self.admin.site().admit(false).await?;
        }
        let Self { admin, heals } = self;
        let (api, path) = AdminApi::of(request);
        let (bucket, _) = request.bucket_call().unwrap_or_default();
        let route = authorize(request, bucket).await?;
        if api == AdminApi::Minio {
            minio::check_version(request.path)?;
        }
        let body = &match api {
            AdminApi::Query | AdminApi::Bucket => Bytes::new(),
            _ => incoming::read(&mut unread, route.body_limit).await?,
        };
        if !route.has_method_of(request) {
            return Err(match api {
                AdminApi::Query | AdminApi::Body => {
                    not_implemented("this method on an admin API path")
                }
                _ => refusals::unsupported(&format!("{} {path}", request.method)),
            });
        }
        let input = HandlerInput { admin, heals, request, path, bucket, body };
        respond(admin, request, run_guarded(route, input).await?).await
    }

    async fn events_of_all_nodes(&self, bucket: &str) -> Option<BoxStream<'static, Bytes>> {
        let query = NodeQuery::Events(bucket.to_owned());
        let reports = self.admin.reports.as_ref()?.ask_all(&query).await;
        let streams = reports.into_iter().filter_map(|node| node.report.ok());
        Some(stream::select_all(streams).filter_map(|document| ready(document.ok())).boxed())
    }
}

/// The route of a request, if the caller may use it.
async fn authorize(request: &AdminRequest<'_>, bucket: &str) -> AdminResult<&'static AdminRoute> {
    let (api, path) = AdminApi::of(request);
    let permissions = &request.permissions;
    let caller = permissions.caller();
    let route = AdminRoute::find(ROUTES, request);
    if caller.is_site() && matches!(api, AdminApi::Body | AdminApi::Minio) {
        let link = route.filter(|route| matches!(route.access, RouteAccess::SiteLink));
        return link.ok_or_else(|| denied("the link key of a site is not an administrator's"));
    }
    let route = route.ok_or_else(|| unknown_path(api, path))?;
    match route.access {
        RouteAccess::Action(action) => permissions.check(action).await?,
        RouteAccess::OnBucket(action) => permissions.check_bucket(action, bucket).await?,
        RouteAccess::Signed if caller.is_anonymous() => {
            return Err(denied("admin requests must be signed"));
        }
        RouteAccess::Signed => {}
        RouteAccess::SiteLink => return Err(unknown_path(api, path)),
    }
    Ok(route)
}

/// Runs the handler of a route under its replay rule.
async fn run_guarded(route: &AdminRoute, input: HandlerInput<'_>) -> AdminResult<ResponseForm> {
    let HandlerInput { admin, request, path, body, .. } = input;
    let is_guarded = match route.replay {
        ReplayRule::Repeatable => false,
        ReplayRule::Once | ReplayRule::Checked => true,
        ReplayRule::OnceIf(has_effect) => has_effect(request, body),
        ReplayRule::CheckedIf(has_effect) => has_effect(request),
    };
    let is_deferred = matches!(route.replay, ReplayRule::Checked | ReplayRule::CheckedIf(_));
    if is_guarded && !is_deferred {
        admin.replay_guard.admit_request(request).await?;
    }
    let form = (route.handler)(input).await?;
    if is_guarded && !request.is_replay_checked.load(Relaxed) {
        let message = format!("{path} ran without replay protection; report this as a bug");
        return Err(coded("InternalError", StatusCode::INTERNAL_SERVER_ERROR, message));
    }
    Ok(form)
}

fn unknown_path(api: AdminApi, path: &str) -> AdminError {
    match api {
        AdminApi::Query => not_implemented("this admin API path"),
        AdminApi::Body => refusals::unsupported(&format!("v1/{path}")),
        _ => refusals::unsupported(path),
    }
}

async fn respond(
    admin: &Admin,
    request: &AdminRequest<'_>,
    form: ResponseForm,
) -> AdminResult<Response<AdminBody>> {
    Ok(match form {
        ResponseForm::Ready(response) => response,
        ResponseForm::Done => Response::new(AdminBody::empty()),
        ResponseForm::Gone => {
            let mut response = Response::new(AdminBody::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            response
        }
        ResponseForm::Plain(value) => response::json(&value),
        ResponseForm::Sealed(value) => admin.seal(request, value.to_string()).await?,
        ResponseForm::Zip(archive) => response::typed("application/zip", AdminBody::whole(archive)),
    })
}
