//! Claims from a provider's UserInfo endpoint (OpenID Connect Core 1.0, section 5.3).

use bytes::Bytes;
use holdfast_services::openid::WebIdentityError;
use http::{Request, StatusCode, header};
use serde_json::{Map, Value};

use super::{
    invalid,
    provider::{Provider, Published},
};

/// Adds the claims that a verified token lacks.
pub(super) async fn add_claims(
    provider: &Provider,
    published: &Published,
    access_token: &str,
    claims: &mut Map<String, Value>,
) -> Result<(), WebIdentityError> {
    let url = published.userinfo_endpoint.as_ref().ok_or_else(|| {
        unavailable("it has no userinfo_endpoint; turn HOLDFAST_OPENID_CLAIM_USERINFO off")
    })?;
    let request = Request::get(url).header(header::AUTHORIZATION, format!("Bearer {access_token}"));
    let request = request.body(Bytes::new()).map_err(|_| rejected())?;
    let response = provider.send(request).await;
    let body = match response.map_err(|why| unavailable(&format!("{url}: {why}")))? {
        (StatusCode::OK, body) => body,
        (StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => {
            return Err(rejected());
        }
        (status, _) => return Err(unavailable(&format!("{url} returned {status}"))),
    };
    let further: Map<String, Value> = serde_json::from_slice(&body).map_err(|_| {
        unavailable(&format!("{url} did not return JSON; turn off signed UserInfo responses"))
    })?;
    if further.get("sub") != claims.get("sub") {
        return Err(invalid("the access token belongs to another user (sub)"));
    }
    for (name, value) in further {
        claims.entry(name).or_insert(value);
    }
    Ok(())
}

fn rejected() -> WebIdentityError {
    invalid(
        "the provider's UserInfo endpoint rejected it; send a valid access token as \
         WebIdentityAccessToken",
    )
}

/// The error for a failed UserInfo request. The cause goes only to the log, because it names the
/// provider's address.
fn unavailable(why: &str) -> WebIdentityError {
    tracing::warn!("cannot fetch UserInfo from the identity provider: {why}");
    let message = "cannot fetch UserInfo from the identity provider; see the node's log";
    WebIdentityError::Unreachable(message.to_owned())
}
