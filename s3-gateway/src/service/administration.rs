//! Hands verified admin requests to the [`Administration`].

use std::sync::Arc;

use http::{Request, Response, request::Parts};
use s3s::S3Result;

use super::GatewayService;
use crate::{
    activity::{self, judgement::DecisionRecorder},
    admin::{
        AdminRequest, AdminRequestBody, Administration, Permissions, replication_call,
        settings_editor::SettingsEditor,
    },
    body::request_body::RequestBody,
    context::{RequestInfo, Resource},
    error::not_implemented,
    hub_bucket::HubBuckets,
    identity::{Caller, RequestAuthorizer},
    local::LocalIdentity,
    proxies::ClientOrigin,
    query::Pair,
    request::authentication::VerifiedRequest,
};

pub(super) fn is_asked(resource: &Resource, query: &[Pair<'_>]) -> bool {
    let is_bucket = matches!(resource, Resource::Bucket(_));
    resource.is_admin() || (is_bucket && replication_call(query).is_some())
}

impl GatewayService {
    /// Starts serving the admin APIs. Until then their paths return `NotImplemented`.
    ///
    /// # Panics
    /// When it is called twice.
    pub fn install_administration(&self, administration: Arc<dyn Administration>) {
        assert!(self.inner.admin.set(administration).is_ok(), "the admin handler is set only once");
    }

    /// The buckets of the model hub that this gateway knows.
    #[must_use]
    pub fn hub_buckets(&self) -> Arc<HubBuckets> {
        self.inner.authorizer.hub_buckets.clone()
    }

    /// An editor that validates bucket settings as this gateway does.
    #[must_use]
    pub fn settings_editor(&self) -> SettingsEditor {
        let facts = self.facts(&Request::new(()).into_parts().0, &ClientOrigin::default());
        let authorizer = self.inner.authorizer.clone();
        let root = RequestAuthorizer::new(
            authorizer,
            Caller::Root,
            Vec::new(),
            facts,
            DecisionRecorder::default(),
        );
        SettingsEditor { operations: self.inner.operations.clone(), permissions: Permissions(root) }
    }

    /// Serves an admin request whose body has not been read yet.
    pub(super) async fn administer(
        &self,
        (parts, body): (Parts, s3s::Body),
        (resource, query): (&Resource, &[Pair<'_>]),
        identity: VerifiedRequest,
        request_info: &RequestInfo,
    ) -> S3Result<Response<s3s::Body>> {
        let inner = &*self.inner;
        request_info.activity.name(activity::ADMIN);
        let admin = inner.admin.get();
        let admin = admin.ok_or_else(|| not_implemented("the admin API on this node"))?;
        let path = match resource {
            Resource::Object { bucket, key } => format!("/{bucket}/{key}"),
            Resource::MinioApi(path) => path.clone(),
            Resource::Service | Resource::Bucket(_) => resource.path(),
        };
        let held = inner.account(&identity.caller).await;
        let facts = self.facts(&parts, &request_info.origin);
        let witness = request_info.activity.witness();
        let authority = RequestAuthorizer::new(
            inner.authorizer.clone(),
            identity.caller,
            Vec::new(),
            facts,
            witness,
        );
        let request = AdminRequest {
            method: &parts.method,
            path: &path,
            query,
            headers: &parts.headers,
            host: &request_info.host,
            signer: &identity.access_key,
            signature: &identity.signature.0,
            is_local: LocalIdentity::of(&parts).is_some(),
            is_replay_checked: false.into(),
            permissions: Permissions(authority),
            operations: &inner.operations,
        };
        let body = AdminRequestBody { incoming: RequestBody::new(body, identity.payload), held };
        let response = admin.handle(&request, body).await.map_err(|error| error.0)?;
        Ok(response.map(|body| body.0))
    }
}
