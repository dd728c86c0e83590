//! Who sends a request that is none of S3's: its signature says so, or a token ([`holdfast_sigv4::token`]).

use holdfast_sigv4::token::{Token, TokenFlaw};
use http::{header, request::Parts};

use crate::{
    identity::Users,
    identity::credentials::CredentialSource as _,
    request::{authentication, context::host_of, query},
};

/// The access key of who sends a request, at `now` in seconds since 1970.
///
/// # Errors
/// Why nobody is known to, in words.
pub(crate) async fn of(parts: &Parts, users: &Users, now: i64) -> Result<String, String> {
    let authorization = parts.headers.get(header::AUTHORIZATION);
    let authorization = authorization.and_then(|text| text.to_str().ok()).unwrap_or_default();
    if let Some((scheme, token)) = authorization.split_once(' ')
        && scheme.eq_ignore_ascii_case("bearer")
    {
        let holder = holder(token.trim(), users, now).await;
        return holder.map_err(|flaw| flaw.to_string());
    }
    let query = query::pairs(parts.uri.query().unwrap_or_default());
    let is_signed = !authorization.is_empty() || query::value(&query, "X-Amz-Signature").is_some();
    if !is_signed {
        return Err("the request has neither a token nor a signature".to_owned());
    }
    let identity =
        authentication::verify(parts, &host_of(&parts.headers, &parts.uri), &query, users, now)
            .await;
    identity.map(|identity| identity.access_key).map_err(|error| {
        let why = error.message().unwrap_or_else(|| error.code().as_str());
        format!("the signature is not valid: {why}")
    })
}

async fn holder(token: &str, users: &Users, now: i64) -> Result<String, TokenFlaw> {
    let token = Token::read(token)?;
    let secret = users.secret_key(&token.access_key).await.ok_or(TokenFlaw::Seal)?;
    token.check(&secret, now)?;
    Ok(token.access_key)
}
