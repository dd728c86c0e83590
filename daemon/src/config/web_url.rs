//! Parses the URLs of other servers in settings.

use http::Uri;

/// Parses an HTTP or HTTPS URL. Returns `None` if it contains a user name or password.
pub(super) fn web_url(text: &str) -> Option<Uri> {
    text.parse::<Uri>().ok().filter(|url| {
        let is_web = matches!(url.scheme_str(), Some("http" | "https"));
        is_web && url.authority().is_some_and(|authority| !authority.as_str().contains('@'))
    })
}
