//! A Kubernetes API server as the provider. It has its own CA, and requires a token even for its
//! discovery document and keys.

use std::path::Path;

use holdfast_remote::TlsSettings;
use http::{HeaderValue, Uri};

/// Trusts only the CA in a service account's directory.
pub(super) fn tls_settings(account_dir: &Path) -> TlsSettings {
    TlsSettings { ca_file: Some(account_dir.join("ca.crt")), ..TlsSettings::default() }
}

/// The `Authorization` header. The token is never cached, because the kubelet rotates it.
pub(super) async fn authorization(account_dir: &Path) -> Result<HeaderValue, String> {
    let path = account_dir.join("token");
    let failed = |why: String| {
        format!("cannot use {}: {why}; mount a service account token there", path.display())
    };
    let token = tokio::fs::read_to_string(&path).await.map_err(|it| failed(it.to_string()))?;
    let header = HeaderValue::try_from(format!("Bearer {}", token.trim()));
    let mut header = header.map_err(|_| failed("it is not a token".to_owned()))?;
    header.set_sensitive(true);
    Ok(header)
}

/// The URL of the keys, on the same server as the discovery document. The document's `jwks_uri` is
/// ignored, because it may name an address that pods cannot reach, or another host, which must not
/// get the token.
pub(super) fn keys_url(discovery: &Uri) -> Result<Uri, String> {
    let mut parts = discovery.clone().into_parts();
    // A proxy in front of the API server may add a prefix.
    let prefix = discovery.path().split_once("/.well-known/").map_or("", |(prefix, _)| prefix);
    parts.path_and_query = format!("{prefix}/openid/v1/jwks").parse().ok();
    Uri::from_parts(parts).map_err(|error| format!("{discovery}: {error}"))
}
