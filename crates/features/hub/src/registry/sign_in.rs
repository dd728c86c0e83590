//! The registry's token service. A user's password is a token of the hub, and the service returns
//! that same token, so there is nothing else to expire or revoke.

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use holdfast_hub_format::HubToken;
use http::{HeaderValue, Response, header, request::Parts};
use serde_json::json;

use crate::{
    bucket::ServedBucket,
    client::{HubClient, bearer_token},
    response::{HubBody, HubError, HubResult, json_response},
};

/// The token of a client without a password. Like any foreign token, it makes a request anonymous.
const ANONYMOUS: &str = "anonymous";

/// Accepts a token as a bearer token, or as the password of any user name.
pub(super) async fn authenticate(
    bucket: Arc<ServedBucket>,
    mut parts: Parts,
) -> HubResult<HubClient> {
    let authorization = parts.headers.get(header::AUTHORIZATION).and_then(|it| it.to_str().ok());
    let basic = authorization.and_then(|it| it.split_once(' '));
    if let Some((_, encoded)) = basic.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic")) {
        let login = BASE64_STANDARD.decode(encoded.trim()).unwrap_or_default();
        let login = String::from_utf8_lossy(&login);
        let password = login.split_once(':').map(|(_, password)| password);
        let bearer = password
            .filter(|it| it.is_empty() || it.starts_with(HubToken::PREFIX))
            .and_then(|it| HeaderValue::try_from(format!("Bearer {it}")).ok())
            .ok_or_else(|| HubError::bad_token("the password is not a token of the hub"))?;
        parts.headers.insert(header::AUTHORIZATION, bearer);
    }
    HubClient::authenticate(bucket, parts).await
}

/// Some clients learn only from a 401 for this route where to sign in.
pub(super) fn check(client: &HubClient) -> HubResult {
    let token = bearer_token(&client.request.headers);
    token.map(|_| json_response("{}".to_owned())).ok_or_else(|| HubError::bad_token("no token"))
}

pub(super) fn issue(client: &HubClient) -> Response<HubBody> {
    let token = client.access_key().and(bearer_token(&client.request.headers));
    json_response(json!({ "token": token.unwrap_or(ANONYMOUS) }).to_string())
}
