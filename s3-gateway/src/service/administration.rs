//! The cluster's own administration.

use std::sync::Arc;

use http::{Response, request::Parts};
use s3s::{S3Request, S3Result, route::S3Route as _};

use super::GatewayService;
use crate::{
    activity,
    body::request_body::RequestBody,
    error::denied,
    identity::{Caller, facts::RequestFacts},
    minio_admin::AdminRequest,
    request::context::RequestInfo,
};

impl GatewayService {
    /// Answers a request to `/_admin/v1/...`, when whoever sent it may administer the cluster.
    pub(super) async fn administer(&self, parts: Parts) -> S3Result<Response<s3s::Body>> {
        let known = parts.extensions.get::<Arc<RequestInfo>>();
        let known = known.ok_or_else(|| denied("AccessDenied", None, &[]))?;
        known.activity.name(activity::ADMIN);
        let facts = facts_of(&parts)?;
        let witness = known.activity.witness();
        self.inner.authorizer.check_path(&parts, facts, witness).await?;
        let request = S3Request {
            input: s3s::Body::empty(),
            method: parts.method,
            uri: parts.uri,
            headers: parts.headers,
            extensions: parts.extensions,
            credentials: None,
            region: None,
            service: None,
            trailing_headers: None,
        };
        let answer = self.inner.admin.call(request).await?;
        let mut response = Response::new(answer.output);
        *response.status_mut() = answer.status.unwrap_or_default();
        *response.headers_mut() = answer.headers;
        *response.extensions_mut() = answer.extensions;
        Ok(response)
    }

    /// Answers a call of MinIO's clients, or of adminctl about users, when whoever sent it may make it. Nothing of its body is
    /// read before.
    pub(super) async fn call_minio(
        &self,
        request: AdminRequest<'_>,
        caller: &Caller,
        incoming: RequestBody,
        known: &RequestInfo,
    ) -> S3Result<Response<s3s::Body>> {
        let facts = facts_of(request.parts)?;
        let witness = known.activity.witness();
        self.inner.authorizer.check_call(caller, request.path, facts, witness).await?;
        let held = self.inner.account(caller).await;
        self.inner.minio.answer(request, incoming, held).await
    }
}

fn facts_of(parts: &Parts) -> S3Result<Arc<RequestFacts>> {
    parts.extensions.get().cloned().ok_or_else(|| denied("AccessDenied", None, &[]))
}
