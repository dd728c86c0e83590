//! The entry point for `testbed/fuzz`. Release builds do not have it.

use http::{HeaderMap, StatusCode, Uri};
use serde_json::Value;

use super::vault_client::{VaultResponse, redirect_target, retry_after};

/// Parses a response, and returns whether its `Location` and `Retry-After` headers are both valid.
///
/// # Panics
/// If the error text has several lines, or the redirect leaves HTTPS.
pub fn parse_response(headers: &HeaderMap, body: Value) -> bool {
    assert!(!VaultResponse { status: StatusCode::BAD_REQUEST, body }.error().contains('\n'));
    let target = redirect_target(&Uri::from_static("https://vault.test/v1/a"), headers)
        .inspect(|target| assert_eq!(target.scheme_str(), Some("https")));
    retry_after(headers).is_some() && target.is_ok()
}
