//! The settings of the audit log.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use holdfast_node::failure::FatalError;
use holdfast_services::NodeSecret;
use http::{HeaderValue, Uri};

use super::{secrets::PASSWORD_CHARS_MIN, web_url::web_url};

/// The receivers of the audit log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditSettings {
    /// A file that gets one line of JSON for each request.
    pub file: Option<PathBuf>,
    /// A web server that gets the requests in batches.
    pub webhook: Option<WebhookSettings>,
}

/// A web server that receives the audit log.
#[derive(Clone, PartialEq, Eq)]
pub struct WebhookSettings {
    /// The URL to post to. Its path may be a secret, so messages show [`Self::place`] instead.
    pub url: Uri,
    /// The token for the `Authorization` header.
    pub token: Option<NodeSecret>,
}

impl WebhookSettings {
    /// The URL without its path: `https://audit.example`.
    #[must_use]
    pub fn place(&self) -> String {
        let scheme = self.url.scheme_str().unwrap_or_default();
        format!("{scheme}://{}", self.url.authority().map_or("", |authority| authority.as_str()))
    }
}

impl fmt::Debug for WebhookSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WebhookSettings({}, ..)", self.place())
    }
}

impl AuditSettings {
    /// Reads the settings. `base` is the absolute working directory.
    ///
    /// # Errors
    /// [`FatalError`] for an invalid URL or token, and for a token without a URL.
    pub(super) fn read<'a>(
        env: impl Fn(&str) -> Option<&'a str>,
        base: &str,
    ) -> Result<Self, FatalError> {
        let token = env("HOLDFAST_AUDIT_WEBHOOK_TOKEN").map(parse_token).transpose()?;
        let webhook = match (env("HOLDFAST_AUDIT_WEBHOOK"), token) {
            (Some(url), token) => Some(WebhookSettings { url: parse_url(url)?, token }),
            (None, None) => None,
            (None, Some(_)) => {
                return Err(FatalError::new(
                    "invalid settings: HOLDFAST_AUDIT_WEBHOOK_TOKEN is set and \
                     HOLDFAST_AUDIT_WEBHOOK is not",
                    "set both or neither",
                ));
            }
        };
        Ok(Self {
            file: env("HOLDFAST_AUDIT_FILE").map(|file| Path::new(base).join(file)),
            webhook,
        })
    }
}

/// Parses the webhook's URL. The error does not show the URL, because it may contain a password.
fn parse_url(text: &str) -> Result<Uri, FatalError> {
    web_url(text).ok_or_else(|| {
        FatalError::new(
            "invalid settings: HOLDFAST_AUDIT_WEBHOOK is not an HTTP or HTTPS URL",
            "use http://HOST:PORT/PATH or https://HOST/PATH; put credentials in \
             HOLDFAST_AUDIT_WEBHOOK_TOKEN",
        )
    })
}

fn parse_token(text: &str) -> Result<NodeSecret, FatalError> {
    let is_header = HeaderValue::from_str(text).is_ok() && text.is_ascii();
    if is_header && text.len() >= PASSWORD_CHARS_MIN {
        return Ok(NodeSecret(text.to_owned()));
    }
    Err(FatalError::new(
        "invalid settings: HOLDFAST_AUDIT_WEBHOOK_TOKEN is not a valid token",
        format!("use at least {PASSWORD_CHARS_MIN} letters, digits or symbols"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &[(&str, &'static str)]) -> Result<AuditSettings, FatalError> {
        let value = |name: &str| settings.iter().find(|(known, _)| *known == name).map(|at| at.1);
        AuditSettings::read(value, "/home/op")
    }

    /// Valid settings are read, and their debug output shows neither the token nor the URL's path.
    #[test]
    fn settings_are_read_and_kept_secret() {
        assert_eq!(read(&[]).expect("none"), AuditSettings::default());
        let all = [
            ("HOLDFAST_AUDIT_FILE", "log/audit.jsonl"),
            ("HOLDFAST_AUDIT_WEBHOOK", "https://audit.example/T0/sesame"),
            ("HOLDFAST_AUDIT_WEBHOOK_TOKEN", "Splunk open-sesame"),
        ];
        let settings = read(&all).expect("valid");
        assert_eq!(settings.file.as_deref(), Some(Path::new("/home/op/log/audit.jsonl")));
        let shown = format!("{settings:?}");
        assert!(shown.contains("https://audit.example") && !shown.contains("sesame"), "{shown}");
    }

    /// Invalid webhook settings keep the node from starting, and the error shows no secret.
    #[test]
    fn what_reaches_nobody_is_refused() {
        let token = ("HOLDFAST_AUDIT_WEBHOOK_TOKEN", "open-sesame");
        let url = |url| ("HOLDFAST_AUDIT_WEBHOOK", url);
        for settings in [
            vec![token],
            vec![url("audit.example/sesame")],
            vec![url("ftp://audit.example")],
            vec![url("https://me:sesame@audit.example")],
            vec![url("http://a"), ("HOLDFAST_AUDIT_WEBHOOK_TOKEN", "sesame")],
            vec![url("http://a"), ("HOLDFAST_AUDIT_WEBHOOK_TOKEN", "open\nsesame")],
        ] {
            let failure = read(&settings).expect_err("refused").to_string();
            assert!(failure.contains("AUDIT_WEBHOOK") && !failure.contains("sesame"), "{failure}");
        }
    }
}
