//! Cross-origin resource sharing (CORS): the rules that tell a browser whether a script from
//! another site may use a bucket.
//!
//! A bucket's rules list origins, methods and headers (S3 user guide, "Using cross-origin resource
//! sharing"). They are stored as JSON in the bucket's record, and determine the CORS headers. A
//! bucket without rules uses the gateway's default origins, if there are any. The rules grant no
//! permissions: requests are authorized separately, and the browser only learns whether the script
//! may see the response.
//!
//! This file defines the rules and validates new ones as S3 does. `answer` evaluates them.

mod answer;

use http::HeaderName;
use s3s::{
    S3Error, S3Result,
    dto::{CORSConfiguration, CORSRule},
};
use serde::{Deserialize, Serialize};

use crate::error::invalid;

/// The most rules in one bucket. S3: "up to 100 rules".
const RULES_MAX: usize = 100;

/// The maximum stored size of a bucket's rules. S3 accepts 64 KB of XML.
const BYTES_MAX: usize = 64 << 10;

/// The maximum length of a rule's ID, as in S3.
const ID_CHARACTERS_MAX: usize = 255;

/// The methods that rules may name.
const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];

/// One CORS rule. An origin or an allowed header may contain one `*`, which matches any text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CorsRule {
    /// A human-readable name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Origins such as `https://www.example.com`.
    pub allowed_origins: Vec<String>,
    /// Methods such as `GET`.
    pub allowed_methods: Vec<String>,
    /// Headers that scripts may send.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowed_headers: Vec<String>,
    /// Response headers that scripts may read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub expose_headers: Vec<String>,
    /// How long browsers may cache the response to a preflight request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age_seconds: Option<u32>,
    /// Whether responses omit `Access-Control-Allow-Credentials`, so that scripts cannot use
    /// cookies or client certificates. If this is false, the header is omitted only for the origin
    /// `*`.
    #[serde(skip)]
    pub forbids_credentials: bool,
}

/// The rules of a bucket, of which the first match applies. Empty if the bucket has no CORS
/// configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct CorsRules(Vec<CorsRule>);

impl CorsRules {
    /// Checks new rules as S3 does.
    ///
    /// # Errors
    /// S3's error for the first invalid rule. Also fails if the list is empty, or exceeds
    /// [`RULES_MAX`] or [`BYTES_MAX`].
    pub fn new(rules: Vec<CorsRule>) -> S3Result<Self> {
        if rules.is_empty() || rules.len() > RULES_MAX {
            let detail = format!("a CORS configuration must have 1 to {RULES_MAX} rules");
            return Err(invalid("MalformedXML", detail));
        }
        rules.iter().try_for_each(check)?;
        let stored = serde_json::to_vec(&rules).map_or(usize::MAX, |json| json.len());
        if stored > BYTES_MAX {
            let message =
                format!("the CORS rules are {stored} bytes long, but the limit is {BYTES_MAX}");
            return Err(invalid("InvalidRequest", message));
        }
        Ok(Self(rules))
    }

    /// The rules for STS, which scripts from any origin may call, as at AWS.
    pub(crate) fn of_token_service() -> Self {
        let all = || vec!["*".to_owned()];
        Self(vec![CorsRule {
            allowed_origins: all(),
            allowed_methods: vec!["POST".to_owned()],
            allowed_headers: all(),
            ..CorsRule::default()
        }])
    }

    /// The default rules, for buckets without a CORS configuration. Scripts of these origins may
    /// send any request and read all response headers, as with MinIO. If `allowed_origins` is
    /// empty, there are no rules.
    pub(crate) fn for_origins(allowed_origins: Vec<String>) -> Self {
        if allowed_origins.is_empty() {
            return Self::default();
        }
        Self(vec![CorsRule {
            allowed_origins,
            allowed_methods: METHODS.map(str::to_owned).into(),
            allowed_headers: vec!["*".to_owned()],
            // Old browsers do not know `*`, and multipart uploads need the ETag.
            expose_headers: ["ETag", "*"].map(str::to_owned).into(),
            forbids_credentials: true,
            ..CorsRule::default()
        }])
    }

    /// These rules, or `default` when there are none.
    pub(crate) const fn or<'a>(&'a self, default: &'a Self) -> &'a Self {
        if self.is_empty() { default } else { self }
    }

    /// Whether the bucket has no CORS configuration.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl TryFrom<CORSConfiguration> for CorsRules {
    type Error = S3Error;

    fn try_from(configuration: CORSConfiguration) -> S3Result<Self> {
        let rules = configuration.cors_rules.into_iter().map(|rule| {
            let max_age_seconds = rule.max_age_seconds.map(u32::try_from).transpose();
            let max_age_seconds = max_age_seconds
                .map_err(|_| invalid("InvalidRequest", "MaxAgeSeconds cannot be negative"))?;
            Ok(CorsRule {
                forbids_credentials: false,
                id: rule.id,
                allowed_origins: rule.allowed_origins,
                allowed_methods: rule.allowed_methods,
                allowed_headers: rule.allowed_headers.unwrap_or_default(),
                expose_headers: rule.expose_headers.unwrap_or_default(),
                max_age_seconds,
            })
        });
        Self::new(rules.collect::<S3Result<_>>()?)
    }
}

impl From<CorsRules> for CORSConfiguration {
    fn from(CorsRules(rules): CorsRules) -> Self {
        let some = |list: Vec<String>| Some(list).filter(|list| !list.is_empty());
        let rules = rules.into_iter().map(|rule| CORSRule {
            id: rule.id,
            allowed_origins: rule.allowed_origins,
            allowed_methods: rule.allowed_methods,
            allowed_headers: some(rule.allowed_headers),
            expose_headers: some(rule.expose_headers),
            max_age_seconds: rule.max_age_seconds.and_then(|seconds| i32::try_from(seconds).ok()),
        });
        Self { cors_rules: rules.collect() }
    }
}

/// Validates one rule, with S3's error messages where S3 has them.
fn check(rule: &CorsRule) -> S3Result<()> {
    let refused = |message: String| Err(invalid("InvalidRequest", message));
    if rule.allowed_origins.is_empty() || rule.allowed_methods.is_empty() {
        let detail = "a CORS rule must have at least one AllowedOrigin and one AllowedMethod";
        return Err(invalid("MalformedXML", detail));
    }
    if rule.id.as_ref().is_some_and(|id| id.chars().count() > ID_CHARACTERS_MAX) {
        return refused(format!(
            "a CORS rule's ID must have at most {ID_CHARACTERS_MAX} characters"
        ));
    }
    let unknown = rule.allowed_methods.iter().find(|name| !METHODS.contains(&name.as_str()));
    if let Some(method) = unknown {
        return refused(format!(
            "Found unsupported HTTP method in CORS config. Unsupported method is {method}"
        ));
    }
    let patterns =
        [("AllowedOrigin", &rule.allowed_origins), ("AllowedHeader", &rule.allowed_headers)];
    for (element, patterns) in patterns {
        let wild = patterns.iter().find(|pattern| pattern.matches('*').count() > 1);
        if let Some(pattern) = wild {
            return refused(format!(
                "{element} \"{pattern}\" can not have more than one wildcard."
            ));
        }
    }
    for header in &rule.expose_headers {
        if header.contains('*') {
            return refused(format!(
                "ExposeHeader \"{header}\" contains wildcard. We currently do not support wildcard for ExposeHeader."
            ));
        }
        // The name will be sent in a response header.
        if HeaderName::from_bytes(header.as_bytes()).is_err() {
            return refused(format!("ExposeHeader \"{header}\" contains invalid character."));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(origin: &str, method: &str) -> CorsRule {
        CorsRule {
            allowed_origins: vec![origin.to_owned()],
            allowed_methods: vec![method.to_owned()],
            ..CorsRule::default()
        }
    }

    /// Invalid rules are refused with S3's code and message. Each case has one fault.
    #[test]
    fn new_rules_are_checked() {
        let good = || rule("https://*.example.com", "GET");
        let of = |list: &str| vec![list.to_owned()];
        let rows = [
            (vec![], "MalformedXML", "a CORS configuration must have 1 to 100 rules"),
            (vec![good(); 101], "MalformedXML", "a CORS configuration must have 1 to 100 rules"),
            (
                vec![good(), CorsRule::default()],
                "MalformedXML",
                "a CORS rule must have at least one",
            ),
            (
                vec![rule("*", "PATCH")],
                "InvalidRequest",
                "Found unsupported HTTP method in CORS config. Unsupported method is PATCH",
            ),
            (vec![rule("*", "get")], "InvalidRequest", "Found unsupported HTTP method"),
            (
                vec![rule("*.*", "GET")],
                "InvalidRequest",
                "AllowedOrigin \"*.*\" can not have more than one wildcard.",
            ),
            (
                vec![CorsRule { allowed_headers: of("x-*-*"), ..good() }],
                "InvalidRequest",
                "AllowedHeader \"x-*-*\" can not",
            ),
            (
                vec![CorsRule { expose_headers: of("x-*"), ..good() }],
                "InvalidRequest",
                "ExposeHeader \"x-*\" contains wildcard.",
            ),
            (
                vec![CorsRule { expose_headers: of("a b"), ..good() }],
                "InvalidRequest",
                "ExposeHeader \"a b\" contains invalid",
            ),
            (
                vec![CorsRule { id: Some("i".repeat(256)), ..good() }],
                "InvalidRequest",
                "a CORS rule's ID",
            ),
            (
                vec![CorsRule { allowed_headers: of(&"h".repeat(BYTES_MAX)), ..good() }],
                "InvalidRequest",
                "the CORS rules are",
            ),
        ];
        for (rules, code, message) in rows {
            let error = CorsRules::new(rules).expect_err(message);
            assert_eq!(error.code().as_str(), code, "{message}");
            assert!(error.message().unwrap_or_default().starts_with(message), "{error:?}");
        }
        let most = CorsRule { id: Some("\u{e9}".repeat(255)), ..good() };
        assert!(CorsRules::new(vec![most; 100]).is_ok());
    }

    /// Rules keep their stored format, are still read if a newer node has added fields, and are
    /// returned to clients as they were sent.
    #[test]
    fn rules_are_kept_as_they_came() {
        let configuration = CORSConfiguration {
            cors_rules: vec![
                CORSRule {
                    id: Some("site".to_owned()),
                    allowed_origins: vec!["https://a.example".to_owned()],
                    allowed_methods: vec!["GET".to_owned(), "PUT".to_owned()],
                    allowed_headers: Some(vec!["X-Amz-*".to_owned()]),
                    expose_headers: Some(vec!["ETag".to_owned()]),
                    max_age_seconds: Some(3000),
                },
                CORSRule {
                    id: None,
                    allowed_origins: vec!["*".to_owned()],
                    allowed_methods: vec!["HEAD".to_owned()],
                    allowed_headers: None,
                    expose_headers: None,
                    max_age_seconds: None,
                },
            ],
        };
        let rules = CorsRules::try_from(configuration.clone()).expect("rules");
        let stored = r#"[{"id":"site","allowed_origins":["https://a.example"],"allowed_methods":["GET","PUT"],"allowed_headers":["X-Amz-*"],"expose_headers":["ETag"],"max_age_seconds":3000},{"allowed_origins":["*"],"allowed_methods":["HEAD"]}]"#;
        assert_eq!(serde_json::to_string(&rules).expect("text"), stored);
        let newer = stored.replace(r#"{"id""#, r#"{"added_later":[1],"id""#);
        assert_eq!(serde_json::from_str::<CorsRules>(&newer).expect("rules"), rules);
        assert_eq!(CORSConfiguration::from(rules), configuration);
        let mut negative = configuration;
        negative.cors_rules[0].max_age_seconds = Some(-1);
        assert!(CorsRules::try_from(negative).is_err());
    }
}
