//! Authenticates requests outside the S3 API, by signature or by bearer token
//! ([`holdfast_sigv4::token`]).

use holdfast_sigv4::token::{Token, TokenError};
use http::{header, request::Parts};

use crate::{
    context::host_of,
    identity::{Caller, Users, facts::SignatureFacts},
    query,
    request::authentication,
};

/// Returns a request's caller, its access key, and the properties of its signature that policies
/// can test. `now` is in seconds since 1970.
///
/// # Errors
/// A message that says why authentication failed.
pub(crate) async fn of(
    parts: &Parts,
    users: &Users,
    now: i64,
) -> Result<(Caller, String, SignatureFacts), String> {
    let authorization = parts.headers.get(header::AUTHORIZATION);
    let authorization = authorization.and_then(|text| text.to_str().ok()).unwrap_or_default();
    if let Some((scheme, token)) = authorization.split_once(' ')
        && scheme.eq_ignore_ascii_case("bearer")
    {
        let holder = holder(token.trim(), users, now).await;
        let (caller, access_key) = holder.map_err(|flaw| flaw.to_string())?;
        return Ok((caller, access_key, SignatureFacts::default()));
    }
    if authentication::version_2::in_header(&parts.headers).is_some() {
        return Err("Signature Version 2 is only for S3 requests; use Version 4".to_owned());
    }
    let query = query::pairs(parts.uri.query().unwrap_or_default());
    let is_signed = !authorization.is_empty() || query::value(&query, "X-Amz-Signature").is_some();
    if !is_signed {
        return Err("the request has neither a token nor a signature".to_owned());
    }
    let identity =
        authentication::verify(parts, &host_of(&parts.headers, &parts.uri), &query, users, now)
            .await;
    identity.map(|identity| (identity.caller, identity.access_key, identity.signed)).map_err(
        |error| {
            let why = error.message().unwrap_or_else(|| error.code().as_str());
            format!("the signature is not valid: {why}")
        },
    )
}

async fn holder(token: &str, users: &Users, now: i64) -> Result<(Caller, String), TokenError> {
    let token = Token::read(token)?;
    let signer = users.signer(&token.access_key, None).await.ok().flatten();
    let (caller, secret) = signer.ok_or(TokenError::Seal)?;
    token.check(&secret, now)?;
    Ok((caller, token.access_key))
}
