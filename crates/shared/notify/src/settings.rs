//! The names and settings of targets. The keys are MinIO's, plus `format` and `buckets`.

use std::{collections::BTreeMap, fmt};

use holdfast_remote::OutboundGuard;
use http::{HeaderValue, Uri};
use serde::{Deserialize, Serialize};

use crate::{rules::EventFormat, spellings::normalize};

const ID_BYTES_MAX: usize = 64;

/// What a target is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TargetKind {
    /// An HTTP server.
    Webhook,
    /// A Kafka topic.
    Kafka,
    /// A NATS subject.
    Nats,
}

/// How a setting is treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyRole {
    /// Required. It determines where secrets are sent.
    Address,
    Required,
    Optional,
    /// `on` or `off`.
    Switch,
    /// Never shown.
    Secret,
    /// A path, which only the environment may give.
    File,
    /// A setting of MinIO that is accepted but has no effect.
    Ignored,
    /// A setting of MinIO that is refused unless it is off or empty.
    Unsupported,
}

/// A setting's key, role and help text.
pub(crate) type KeyRow = (&'static str, KeyRole, &'static str);

const NO_SKIP: &str = "certificates are always verified; add the CA to the nodes' trusted CAs";

const SKIP_VERIFY: KeyRow =
    ("tls_skip_verify", KeyRole::Switch, "on to accept any certificate, which is not secure");

const COMMON_KEYS: &[KeyRow] = &[
    ("enable", KeyRole::Switch, "off pauses the target, and its events wait"),
    ("format", KeyRole::Optional, "the JSON format: minio (default) or aws"),
    ("buckets", KeyRole::Optional, "the buckets that may use the target, separated by commas"),
    ("comment", KeyRole::Optional, "a note for operators"),
    ("cert_authority", KeyRole::File, ""),
    ("client_cert", KeyRole::File, ""),
    ("client_key", KeyRole::File, ""),
    ("queue_dir", KeyRole::Ignored, ""),
    ("queue_limit", KeyRole::Ignored, ""),
];

const WEBHOOK_KEYS: &[KeyRow] = &[
    ("endpoint", KeyRole::Address, "the URL that receives a POST for each event"),
    ("auth_token", KeyRole::Secret, "a bearer token, or a whole Authorization header"),
    ("tls_skip_verify", KeyRole::Unsupported, NO_SKIP),
];

const KAFKA_KEYS: &[KeyRow] = &[
    ("brokers", KeyRole::Address, "HOST:PORT of one or more brokers, separated by commas"),
    ("topic", KeyRole::Required, "the topic"),
    ("tls", KeyRole::Switch, "on to connect with TLS"),
    SKIP_VERIFY,
    ("sasl", KeyRole::Switch, "on to authenticate with SASL"),
    ("sasl_mechanism", KeyRole::Optional, "plain (default), sha256 or sha512"),
    ("sasl_username", KeyRole::Optional, "the SASL user"),
    ("sasl_password", KeyRole::Secret, "the SASL password"),
    ("client_tls_cert", KeyRole::File, ""),
    ("client_tls_key", KeyRole::File, ""),
    ("tls_client_auth", KeyRole::Ignored, ""),
    ("version", KeyRole::Ignored, ""),
    ("batch_size", KeyRole::Ignored, ""),
    ("batch_commit_timeout", KeyRole::Ignored, ""),
    ("compression_codec", KeyRole::Ignored, ""),
    ("compression_level", KeyRole::Ignored, ""),
];

const NATS_KEYS: &[KeyRow] = &[
    ("address", KeyRole::Address, "HOST:PORT of one or more servers, separated by commas"),
    ("subject", KeyRole::Required, "the subject"),
    ("jetstream", KeyRole::Switch, "on to wait until a JetStream stream has stored each event"),
    ("tls", KeyRole::Switch, "on to require TLS"),
    SKIP_VERIFY,
    ("tls_handshake_first", KeyRole::Switch, "on to start TLS before the server's greeting"),
    ("username", KeyRole::Optional, "the user"),
    ("password", KeyRole::Secret, "the password"),
    ("token", KeyRole::Secret, "the token"),
    ("streaming", KeyRole::Unsupported, "use jetstream=on"),
    ("user_credentials", KeyRole::Unsupported, "use a password or a token"),
    ("nkey_seed", KeyRole::Unsupported, "use a password or a token"),
    ("ping_interval", KeyRole::Ignored, ""),
    ("streaming_async", KeyRole::Ignored, ""),
    ("streaming_cluster_id", KeyRole::Ignored, ""),
    ("streaming_max_pub_acks_in_flight", KeyRole::Ignored, ""),
];

impl TargetKind {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::Webhook, Self::Kafka, Self::Nats];

    /// Its name in ARNs and settings.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::Kafka => "kafka",
            Self::Nats => "nats",
        }
    }

    /// Its settings, the address first.
    pub(crate) fn keys(self) -> impl Iterator<Item = &'static KeyRow> {
        let own = match self {
            Self::Webhook => WEBHOOK_KEYS,
            Self::Kafka => KAFKA_KEYS,
            Self::Nats => NATS_KEYS,
        };
        own.iter().chain(COMMON_KEYS)
    }

    /// The settings that the admin API offers: key, help text, and whether it is optional.
    pub fn help(self) -> impl Iterator<Item = (&'static str, &'static str, bool)> {
        use KeyRole::{Address, File, Ignored, Required, Unsupported};
        let offered = self.keys().filter(|row| !matches!(row.1, File | Ignored | Unsupported));
        offered.map(|&(key, role, help)| (key, help, !matches!(role, Address | Required)))
    }

    pub(crate) fn role(self, key: &str) -> Option<KeyRole> {
        self.keys().find(|row| row.0 == key).map(|row| row.1)
    }
}

/// A target's name, written `ID:KIND` like the end of its ARN.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TargetName {
    /// What it is.
    pub kind: TargetKind,
    /// The operator's name for it; `_` if it was given none.
    pub id: String,
}

impl TargetName {
    /// Reads `ID:KIND` or `arn:minio:sqs:REGION:ID:KIND`, with any region.
    ///
    /// # Errors
    /// What is wrong with the name.
    pub fn parse(text: &str) -> Result<Self, String> {
        let fields: Vec<&str> = text.split(':').collect();
        let ([id, kind] | ["arn", "minio" | "aws", "sqs" | "sns" | "lambda", _, id, kind]) =
            fields[..]
        else {
            return Err(format!("{text:?} is neither ID:KIND nor arn:minio:sqs::ID:KIND"));
        };
        let known = TargetKind::ALL.into_iter().find(|known| known.name() == kind);
        let unknown = || format!("{kind:?} is not a kind of target; use webhook, kafka or nats");
        let kind = known.ok_or_else(unknown)?;
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
        if id.is_empty() || id.len() > ID_BYTES_MAX || !id.bytes().all(is_plain) {
            return Err(format!(
                "the ID {id:?} must have 1 to {ID_BYTES_MAX} letters, digits, '_', '-' or '.'"
            ));
        }
        Ok(Self { kind, id: id.to_owned() })
    }
}

impl fmt::Display for TargetName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.id, self.kind.name())
    }
}

/// A target's settings by their keys. `Debug` shows only the keys.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TargetSettings(pub BTreeMap<String, String>);

impl fmt::Debug for TargetSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl TargetSettings {
    pub(crate) fn text(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    pub(crate) fn switch(&self, key: &str) -> Option<bool> {
        match &*self.text(key).to_ascii_lowercase() {
            "on" | "true" | "1" | "t" | "enabled" => Some(true),
            "off" | "false" | "0" | "f" | "disabled" => Some(false),
            _ => None,
        }
    }

    pub(crate) fn is_on(&self, key: &str) -> bool {
        self.switch(key) == Some(true)
    }

    /// Whether a connection without TLS is refused. A broker that has a CA or a client certificate
    /// is meant to be reached with TLS, unless `tls` is off.
    pub(crate) fn requires_tls(&self) -> bool {
        let scheme = self.text("endpoint").trim().split(':').next().unwrap_or_default();
        let files = ["cert_authority", "client_cert", "client_tls_cert"];
        let is_implied = scheme.is_empty() && files.iter().any(|key| !self.text(key).is_empty());
        scheme.eq_ignore_ascii_case("https")
            || self.switch("tls").unwrap_or(is_implied)
            || self.is_on("tls_handshake_first")
    }

    /// Whether the server's certificate is accepted without verification.
    #[must_use]
    pub fn skips_verification(&self) -> bool {
        self.is_on(SKIP_VERIFY.0)
    }

    /// Whether these are MinIO's placeholder for a target: switched off, and without an address.
    #[must_use]
    pub fn is_placeholder(&self, kind: TargetKind) -> bool {
        self.switch("enable") == Some(false)
            && kind.keys().all(|row| row.1 != KeyRole::Address || self.text(row.0).is_empty())
    }

    pub(crate) fn event_format(&self) -> EventFormat {
        if self.text("format") == "aws" { EventFormat::Aws } else { EventFormat::Minio }
    }

    /// Whether the rules of a bucket may name the target.
    #[must_use]
    pub fn allows_bucket(&self, bucket: &str) -> bool {
        let buckets = self.text("buckets");
        buckets.is_empty() || buckets.split(',').any(|allowed| allowed.trim() == bucket)
    }

    /// The values that must never be shown.
    pub fn secrets(&self, kind: TargetKind) -> impl Iterator<Item = &str> {
        let keys = kind.keys().filter(|row| row.1 == KeyRole::Secret);
        keys.map(|row| self.text(row.0)).filter(|value| !value.is_empty())
    }

    /// The hosts and ports that a target has.
    pub(crate) fn servers(&self, kind: TargetKind) -> Result<Vec<(String, u16)>, String> {
        let (key, form, port) = match kind {
            TargetKind::Webhook => ("endpoint", "an http:// or https:// URL", 80),
            TargetKind::Kafka => ("brokers", "HOST:PORT", 9092),
            TargetKind::Nats => ("address", "HOST:PORT", 4222),
        };
        let server = |text: &str| {
            let url: Uri = text.trim().parse().ok()?;
            let port = match (kind, url.scheme_str()) {
                (TargetKind::Webhook, Some("https")) => 443,
                (TargetKind::Webhook, Some("http")) | (TargetKind::Nats, Some("nats")) => port,
                (TargetKind::Kafka | TargetKind::Nats, None) => port,
                _ => return None,
            };
            let authority = url.authority().filter(|it| !it.as_str().contains('@'))?;
            let has_port = authority.as_str() != authority.host();
            let port = if has_port { authority.port_u16()? } else { port };
            let host = authority.host().trim_matches(['[', ']']);
            (!host.is_empty()).then(|| (host.to_owned(), port))
        };
        let servers = self.text(key).split(|it| it == ',' && kind != TargetKind::Webhook);
        let servers: Option<Vec<_>> = servers.map(server).collect();
        servers.ok_or_else(|| format!("{key} must be {form}"))
    }

    /// Checks everything that needs no I/O.
    pub(crate) fn check(&self, kind: TargetKind, guard: &OutboundGuard) -> Result<(), String> {
        for &(key, role, help) in kind.keys() {
            let is_set = !self.text(key).is_empty();
            match role {
                KeyRole::Address | KeyRole::Required if !is_set => {
                    return Err(format!("{key} is missing: {help}"));
                }
                KeyRole::Switch if is_set && self.switch(key).is_none() => {
                    return Err(format!("{key} must be on or off"));
                }
                KeyRole::Unsupported if is_set && self.switch(key) != Some(false) => {
                    return Err(format!("{key} is not supported: {help}"));
                }
                _ if self.text(key).contains(char::is_control) => {
                    return Err(format!("{key} must not contain control characters"));
                }
                _ => {}
            }
        }
        if !matches!(self.text("format"), "" | "minio" | "aws") {
            return Err("format must be minio or aws".to_owned());
        }
        if !matches!(self.text("sasl_mechanism"), "" | "plain" | "sha256" | "sha512") {
            return Err("sasl_mechanism must be plain, sha256 or sha512".to_owned());
        }
        if self.text("subject").contains([' ', '*', '>']) {
            return Err("subject must not contain spaces or wildcards".to_owned());
        }
        if HeaderValue::from_str(self.text("auth_token")).is_err() {
            return Err("auth_token is not a valid header value".to_owned());
        }
        let servers = self.servers(kind)?;
        let mut addresses = servers.iter().filter_map(|(host, _)| host.parse().ok());
        addresses.try_for_each(|address| guard.check(address))
    }

    /// These settings after a change through the admin API. An empty value removes a setting.
    ///
    /// # Errors
    /// When the result is invalid, or a change names a file. Also when the address or `tls`
    /// changes, or `tls_skip_verify` is turned on, unless `changes` sets each stored secret again.
    pub fn changed(
        &self,
        kind: TargetKind,
        changes: &Self,
        guard: &OutboundGuard,
    ) -> Result<Self, String> {
        let changes = Self(normalize(changes.0.clone()));
        let mut changed = self.clone();
        for (key, value) in &changes.0 {
            match kind.role(key) {
                None => {
                    let known: Vec<&str> = kind.help().map(|(key, ..)| key).collect();
                    return Err(format!("unknown setting {key:?}; use {}", known.join(", ")));
                }
                Some(KeyRole::File) if !value.is_empty() => {
                    return Err(format!(
                        "{key} names a file, so it can only be set with MINIO_NOTIFY_* variables"
                    ));
                }
                Some(_) if value.is_empty() => changed.0.remove(key),
                Some(_) => changed.0.insert(key.clone(), value.clone()),
            };
        }
        let places = kind.keys().filter(|row| row.1 == KeyRole::Address || row.0 == "tls");
        let moved = places.map(|row| row.0).find(|key| self.text(key) != changed.text(key));
        let is_exposed = kind != TargetKind::Webhook
            && changed.skips_verification()
            && !self.skips_verification();
        let moved = moved.or(is_exposed.then_some(SKIP_VERIFY.0));
        let is_secret = |key: &&String| kind.role(key) == Some(KeyRole::Secret);
        let kept = self.0.keys().filter(is_secret).find(|key| !changes.0.contains_key(*key));
        if let (Some(moved), Some(kept)) = (moved, kept) {
            return Err(format!(
                "a change of {moved} needs {kept} again; leave it empty to remove it"
            ));
        }
        changed.check(kind, guard)?;
        Ok(changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> TargetSettings {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        TargetSettings(pairs.map(|(key, value)| (key.into(), value.into())).collect())
    }

    #[test]
    fn invalid_changes_are_refused_with_their_reason() {
        let stored = settings("endpoint=https://jobs.example/a auth_token=secret");
        let change =
            |text| stored.changed(TargetKind::Webhook, &settings(text), &OutboundGuard::default());
        assert_eq!(change("format=aws").expect("valid").text("auth_token"), "secret");
        assert!(change("endpoint=http://[::1]:80/a,b auth_token=").is_ok());
        for (text, reason) in [
            ("endpoint=https://other.example/", "needs auth_token again"),
            ("endpoint=http://169.254.169.254/ auth_token=", "link-local"),
            ("endpoint=http://a:99999/ auth_token=", "must be an http"),
            ("endpoint=file:///a auth_token=", "must be an http"),
            ("endpoint= auth_token=", "endpoint is missing"),
            ("client_key=/a", "names a file"),
            ("tls_skip_verify=on", "always verified"),
            ("enable=maybe", "on or off"),
            ("topic=a", "unknown setting"),
        ] {
            let error = change(text).expect_err(text);
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
