//! Reads XML request bodies, and charges the memory for buffered request data to the request's
//! user.

use std::sync::Arc;

use http::{HeaderMap, Method, header, request::Parts};
use s3s::S3Result;

use super::GatewayParts;
use crate::{
    body::{
        integrity_headers::{self, IntegrityHeaders},
        memory_budget::{ANONYMOUS_CLIENTS, HeldBytes},
        request_body::RequestBody,
    },
    context::Resource,
    error::s3_error,
    identity::Caller,
    query,
    request::validation::may_create_bucket,
    xml::{bucket_tags::NewBucketTags, document::RawXml, replication, request_xml},
};

impl GatewayParts {
    /// The account that a request's buffered bytes are charged to: its user, whichever of their
    /// access keys signed it.
    pub(super) async fn holder(&self, caller: &Caller) -> Arc<str> {
        let users = &self.authorizer.users;
        match caller {
            Caller::Anonymous => ANONYMOUS_CLIENTS.into(),
            Caller::Root => users.root().into(),
            caller => {
                let known = users.directory().await.ok();
                let signer = known.and_then(|known| caller.owned_kind_and_user(&known));
                signer.map_or_else(|| ANONYMOUS_CLIENTS.into(), |(_, user)| user.into())
            }
        }
    }

    /// An empty memory reservation on the caller's account.
    pub(super) async fn account(&self, caller: &Caller) -> HeldBytes {
        self.admission.held.account(self.holder(caller).await)
    }

    /// Reads a request's XML and returns it with its memory reservation. The reservation must be
    /// kept until the response is ready, because s3s builds the operation's input from the XML.
    pub(super) async fn read_xml(
        &self,
        parts: &mut Parts,
        resource: &Resource,
        incoming: RequestBody,
    ) -> S3Result<(s3s::Body, HeldBytes)> {
        let announced = IntegrityHeaders::from_headers(&of_xml(parts, resource))?;
        let caller = parts.extensions.get::<Caller>().cloned().unwrap_or_default();
        let mut held = self.account(&caller).await;
        let mut xml = request_xml::read(incoming, announced, &mut held).await.map_err(s3_error)?;
        if resource.key().is_none()
            && may_create_bucket(parts)
            && let Some(tags) = NewBucketTags::read(&xml)?
        {
            parts.extensions.insert(tags);
        }
        let query = query::pairs(parts.uri.query().unwrap_or_default());
        if resource.key().is_none() && query::value(&query, "lifecycle").is_some() {
            parts.extensions.insert(RawXml(std::mem::take(&mut xml)));
        } else if resource.key().is_none() && query::value(&query, "replication").is_some() {
            let sent = std::mem::replace(&mut xml, replication::PLACEHOLDER.into());
            parts.extensions.insert(RawXml(sent));
        }
        parts.headers.insert(header::CONTENT_LENGTH, xml.len().into());
        Ok((xml.into(), held))
    }
}

/// The headers that describe the XML body. Checksum headers are left out for a POST to an object
/// (CompleteMultipartUpload, CreateMultipartUpload), because there they describe the object.
fn of_xml(parts: &Parts, resource: &Resource) -> HeaderMap {
    let mut headers = parts.headers.clone();
    if resource.key().is_some() && parts.method == Method::POST {
        for algorithm in holdfast_engine_api::checksum::Algorithm::ALL {
            headers.remove(integrity_headers::header_name(algorithm));
        }
        headers.remove("x-amz-checksum-algorithm");
        headers.remove("x-amz-sdk-checksum-algorithm");
    }
    headers
}
