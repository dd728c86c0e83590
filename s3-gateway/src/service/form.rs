//! Uploads from HTML forms (POST Object). The form is converted to a PUT, which is served like any
//! other.

use std::sync::Arc;

use http::{HeaderMap, Method, Request, Response, request::Parts};
use s3s::S3Result;

use super::GatewayService;
use crate::{
    admission::{AdmissionPermit, read_in},
    body::request_body::{Payload, RequestBody},
    context::{RequestInfo, Resource, Signature},
    error::{coded, invalid, s3_error},
    identity::{Caller, facts::SignatureFacts},
    post_form::{HELD_BYTES, PostForm, PostedObject, SignedForm},
    request::{address::Address, authentication::VerifiedRequest, validation},
    xml::schema,
};

/// Headers that are copied from the form's request to the PUT. They are not signed, so none of them
/// may grant a permission.
const OWN: [&str; 5] =
    ["if-match", "if-none-match", "referer", "user-agent", "x-amz-expected-bucket-owner"];

impl GatewayService {
    /// Stores the file of a form, and returns the response that the form asks for.
    ///
    /// # Errors
    /// When the form is invalid or is refused.
    pub(super) async fn store_form(
        &self,
        form: Parts,
        body: s3s::Body,
        address: Address,
        request_info: &Arc<RequestInfo>,
    ) -> S3Result<(Response<s3s::Body>, AdmissionPermit)> {
        let inner = &*self.inner;
        let Resource::Bucket(bucket) = &address.resource else {
            return Err(coded("MethodNotAllowed", http::StatusCode::METHOD_NOT_ALLOWED, ""));
        };
        if form.uri.query().is_some_and(|query| !query.is_empty()) {
            return Err(invalid(
                "InvalidArgument",
                "a form must be posted to the bucket URL without a query string",
            ));
        }
        inner.hosts.check(&request_info.host, &address, false).await?;
        // The signature is in the fields, so they must be read while the sender is still unknown.
        let unread = inner.admission.unread(request_info.activity.client());
        let read = read_in(&unread, PostForm::read(&form.headers, body)).await?;
        let (caller, secret) = self.signer_of(&read).await?;
        let object = Resource::of(bucket, "form");
        let anonymous_permit = match caller {
            Caller::Anonymous if read.signer().is_none() => {
                let place = inner.admission.try_anonymous_permit()?;
                let witness = request_info.activity.witness();
                inner.authorizer.admit_anonymous(&Method::PUT, &object, &[], &witness).await?;
                Some(place)
            }
            _ => None,
        };
        let posted = read.verify(secret.as_deref(), bucket, self.now())?;
        drop(unread);
        let PostedObject { signed, key, headers, tagging, file, mut answer } = posted;
        schema::check(tagging.as_bytes()).map_err(s3_error)?;
        let named = Resource::of(bucket, &key);
        request_info.activity.concern(bucket, &key);
        let used = self.resolve_object(&named, &headers, (&caller, request_info)).await?;
        let resource = used.unwrap_or(named);
        answer.set_key(resource.key().unwrap_or_default());
        let (mut put, ()) = Request::put(resource.path()).body(()).map_err(bad_key)?.into_parts();
        put.headers = with_own(headers, &form.headers);
        put.extensions.insert(request_info.clone());
        put.extensions.insert(Signature(String::new()));
        put.extensions.insert(caller.clone());
        let facts = signature_facts(signed.as_ref());
        put.extensions.insert(facts);
        let access_key = signed.map(|signed| signed.access_key).unwrap_or_default();
        inner.authorizer.introduce(&request_info.activity, &caller, &access_key).await;
        // All headers count as signed: a signed form's fields were checked against its policy, and
        // `OWN` grants nothing.
        let covered = put.headers.keys().map(|name| name.as_str().to_owned()).collect();
        let (payload, signature) = (Payload::Plain, Signature(String::new()));
        let identity =
            VerifiedRequest { access_key, covered, payload, signature, signed: facts, caller };
        let address = Address { resource, ..address };
        let mut query = Vec::new();
        validation::check(&mut put, &address, &mut query, &identity)?;
        // The data that was read along with the fields stays in memory while the upload waits.
        let mut held = inner.account(&identity.caller).await;
        held.grow(HELD_BYTES).map_err(s3_error)?;
        let (turn, _slot) = self.admit(&put, &address, &identity.caller, request_info).await?;
        drop(held);
        let sender = (&identity.caller, &**request_info);
        let stored = self.answer(put, query, address, RequestBody::posted(file), sender).await?;
        let url = format!("{}://{}{}", request_info.scheme(), request_info.host, request_info.path);
        Ok((answer.of(stored, &url), AdmissionPermit::new(turn, anonymous_permit)))
    }

    /// The caller that a form claims to be signed by, and their secret key. An unknown access key
    /// gives an anonymous caller without a secret, or `InvalidToken` if the form has a session
    /// token.
    async fn signer_of(&self, form: &PostForm) -> S3Result<(Caller, Option<String>)> {
        let Some(signer) = form.signer() else { return Ok((Caller::Anonymous, None)) };
        let users = &self.inner.authorizer.users;
        let known = users.signer(signer.access_key, signer.session_token).await;
        match known.map_err(s3_error)? {
            Some((caller, secret)) => Ok((caller, Some(secret))),
            None if signer.session_token.is_some() => Err(invalid("InvalidToken", "")),
            None => Ok((Caller::Anonymous, None)),
        }
    }
}

fn signature_facts(signed: Option<&SignedForm>) -> SignatureFacts {
    SignatureFacts {
        kind: signed.map(|_| "POST"),
        version: signed.map(|signed| signed.version),
        signed_at: signed.and_then(|signed| signed.signed_at),
        omits_payload: false,
        fixes_range: false,
    }
}

/// Adds the request's [`OWN`] headers to those from the form's fields. The fields take precedence.
fn with_own(mut headers: HeaderMap, own: &HeaderMap) -> HeaderMap {
    for (name, value) in OWN.into_iter().filter_map(|name| Some((name, own.get(name)?))) {
        headers.entry(name).or_insert_with(|| value.clone());
    }
    headers
}

fn bad_key(_: http::Error) -> s3s::S3Error {
    invalid("InvalidURI", "the key is not a valid path")
}
