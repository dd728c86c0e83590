//! The parts of an admin route, and finding the route of a request.

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_admin_api::BODY_PREFIX;
use holdfast_s3_gateway::admin::{AdminRequest, error::AdminResult};

use crate::{
    incoming::BodyLimit, minio::heal::HealRuns, operations::Admin, response::ResponseForm,
};

/// A row of the route table.
pub(crate) struct AdminRoute {
    pub(crate) api: AdminApi,
    /// `ANY` stands for all methods.
    pub(crate) methods: &'static [&'static str],
    pub(crate) paths: &'static [&'static str],
    pub(crate) access: RouteAccess,
    pub(crate) replay: ReplayRule,
    pub(crate) body_limit: BodyLimit,
    pub(crate) handler: fn(HandlerInput<'_>) -> BoxFuture<'_, AdminResult<ResponseForm>>,
}

/// The API that a route belongs to, which determines the prefix of its path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdminApi {
    /// `/_admin/v1/`, for adminctl and the console. These requests have no body.
    Query,
    /// `/minio/admin/holdfast/v1/`, for the requests of adminctl and the console that may have a
    /// body.
    Body,
    /// `/minio/admin/VERSION/`, for MinIO's clients. A path that starts with `kms/` may also have
    /// the prefix `/minio/`. A path of one segment may end with a slash.
    Minio,
    /// Like [`Self::Minio`], for routes whose paths must not end with a slash.
    MinioExact,
    /// `/BUCKET?`, for `mc replicate`.
    Bucket,
}

/// The callers that may use a route. This is checked before the body is read.
#[derive(Clone, Copy)]
pub(crate) enum RouteAccess {
    /// Callers whose policies allow this action. The handler may require more.
    Action(&'static str),
    /// Callers that may perform this action on the bucket.
    OnBucket(&'static str),
    /// Any signed request. If the request needs a permission, the handler checks it.
    Signed,
    /// Only the other site, with the access key that the two sites share.
    SiteLink,
}

/// Whether and when a request must pass the replay guard.
#[derive(Clone, Copy)]
pub(crate) enum ReplayRule {
    Repeatable,
    /// The guard runs before the handler.
    Once,
    /// Like [`Self::Once`], but only if the request, with this body, would change something.
    OnceIf(fn(&AdminRequest<'_>, &[u8]) -> bool),
    /// The handler calls the guard between its own checks and its first change, so a request that
    /// fails those checks is not remembered and can be retried. If the handler succeeds without
    /// calling the guard, the response is an internal error.
    Checked,
    /// Like [`Self::Checked`], but only if the request would change something.
    CheckedIf(fn(&AdminRequest<'_>) -> bool),
}

/// The arguments of a handler.
#[derive(Clone, Copy)]
pub(crate) struct HandlerInput<'a> {
    pub(crate) admin: &'a Admin,
    pub(crate) heals: &'a HealRuns,
    pub(crate) request: &'a AdminRequest<'a>,
    /// The path within the API.
    pub(crate) path: &'a str,
    /// Empty except in [`AdminApi::Bucket`].
    pub(crate) bucket: &'a str,
    pub(crate) body: &'a Bytes,
}

impl AdminApi {
    /// The API of a request, and the path within it.
    pub(crate) fn of<'a>(request: &AdminRequest<'a>) -> (Self, &'a str) {
        if let Some(path) = request.path.strip_prefix("/_admin/") {
            (Self::Query, path.strip_prefix("v1/").unwrap_or_default())
        } else if let Some((_, call)) = request.bucket_call() {
            (Self::Bucket, call)
        } else if let Some(path) = request.path.strip_prefix(BODY_PREFIX) {
            (Self::Body, path)
        } else if request.path.starts_with("/minio/kms/") {
            (Self::Minio, &request.path["/minio/".len()..])
        } else {
            (Self::Minio, request.path.splitn(5, '/').nth(4).unwrap_or_default())
        }
    }
}

impl AdminRoute {
    /// Finds the route of a request. If the path has no route for the request's method, returns
    /// another route of that path, so the caller must check [`Self::has_method_of`].
    pub(crate) fn find<'t>(table: &'t [Self], request: &AdminRequest<'_>) -> Option<&'t Self> {
        let (api, path) = AdminApi::of(request);
        let trimmed = path.strip_suffix('/').filter(|it| !it.contains('/')).unwrap_or(path);
        let name: &str = match (api, trimmed) {
            (AdminApi::Minio, "service") => &format!("service?action={}", request.value("action")),
            // An escaped `?` in the path is not a query.
            (AdminApi::Minio, _) if path.starts_with("service?") => return None,
            (AdminApi::Minio, _) => trimmed,
            _ => path,
        };
        let is_of_api = |route: &Self| match route.api {
            AdminApi::MinioExact => api == AdminApi::Minio && path == trimmed,
            other => other == api,
        };
        let best = |matches: &dyn Fn(&str) -> bool| {
            let routes =
                table.iter().filter(|it| is_of_api(it) && it.paths.iter().copied().any(matches));
            routes.min_by_key(|route| !route.has_method_of(request))
        };
        best(&|known| known == name).or_else(|| {
            best(&|known| known.strip_suffix('*').is_some_and(|it| name.starts_with(it)))
        })
    }

    pub(crate) fn has_method_of(&self, request: &AdminRequest<'_>) -> bool {
        self.methods == ["ANY"] || self.methods.contains(&request.method.as_str())
    }
}
