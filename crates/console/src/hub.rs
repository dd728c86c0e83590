//! The model hub's repositories and tokens.

use bytes::Bytes;
use holdfast_hub_format::{HubReader, HubToken, TAG_RANGE, read_catalog};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use http::{Method, request::Parts};
use serde::Deserialize;
use serde_json::json;

use crate::{
    client::{StoreRequest, UserClient},
    message::{ConsoleError, ConsoleResult, FormValues, json_response},
};

/// An access key that the page has just created, so that its token can be revoked separately.
#[derive(Deserialize)]
pub(crate) struct HubTokenForm {
    access_key: String,
    secret_key: String,
    expires_at: u64,
}

/// Pages cannot sign this themselves, because browsers have no HMAC on plain HTTP.
pub(crate) fn issue_token(form: &HubTokenForm) -> ConsoleResult {
    let token = HubToken::issue(&form.access_key, &form.secret_key, form.expires_at);
    Ok(json_response(&json!({ "token": token })))
}

/// The revisions whose keys start with the query's `prefix`.
pub(crate) async fn list_revisions(client: &UserClient, parts: &Parts) -> ConsoleResult {
    let query = FormValues::parse(parts.uri.query().unwrap_or_default());
    let bucket = client.config.hub_bucket.as_deref();
    let bucket = bucket.ok_or_else(|| ConsoleError::invalid("HOLDFAST_HUB_BUCKET is not set"))?;
    let revisions = read_catalog(&UserBucket { client, bucket }, query.require("prefix")?).await?;
    Ok(json_response(&json!(revisions)))
}

struct UserBucket<'a> {
    client: &'a UserClient,
    bucket: &'a str,
}

#[dyn_async]
impl HubReader for UserBucket<'_> {
    async fn get(&self, key: &str, query: &[(&'static str, &str)]) -> Result<Bytes, CallError> {
        let mut request = StoreRequest::new(Method::GET, &format!("/{}/{key}", self.bucket), query);
        if !key.is_empty() {
            // Only tags are read.
            request.headers.insert("range", http::HeaderValue::from_static(TAG_RANGE));
        }
        Ok(self.client.fetch(request, Bytes::new()).await?.into())
    }
}
