//! Which model a caller wants, and who the caller is.

use std::{fmt, str::FromStr};

use holdfast_hub_format::{Repository, RevisionTarget};

/// How long the credentials that the cache gets are valid. A longer fill gets new ones.
pub(crate) const SIGNATURE_SECONDS: u64 = 12 * 3_600;

/// A model, which is parsed from `ORG/NAME[@REVISION]` or `s3://BUCKET/PREFIX`.
#[derive(Clone, Debug)]
pub enum ModelSource {
    /// A revision in the hub.
    Hub {
        /// The name that loaders use, which may be an alias.
        repository: Repository,
        /// A tag, a commit or a plain directory.
        revision: String,
    },
    /// The objects below a prefix.
    Prefix {
        /// The bucket.
        bucket: String,
        /// Empty, or ends with `/`.
        prefix: String,
    },
}

/// What the store authorizes. It has secrets, so it does not implement `Debug`.
#[derive(Clone)]
pub enum ModelCredentials {
    /// For a public bucket.
    Anonymous,
    /// An `HF_TOKEN`, which works only for the hub.
    Token(String),
    /// An access key. With a session token, it works only for a prefix.
    Key {
        /// The access key.
        access_key: String,
        /// The secret key.
        secret_key: String,
        /// Set for temporary credentials (STS).
        session_token: Option<String>,
    },
}

impl FromStr for ModelSource {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some(path) = text.strip_prefix("s3://") else {
            let target = RevisionTarget::parse(text).map_err(|why| {
                format!("{text} is neither s3://BUCKET/PREFIX nor a model: {why}")
            })?;
            let revision = target.revision.unwrap_or_else(|| "main".to_owned());
            return Ok(Self::Hub { repository: target.repository, revision });
        };
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        if !bucket.starts_with(|first: char| first.is_ascii_alphanumeric()) {
            return Err(format!("{text} names no bucket; write s3://BUCKET/PREFIX"));
        }
        // Without the slash, `v1` would also select the objects of `v10`.
        let slash = if prefix.is_empty() || prefix.ends_with('/') { "" } else { "/" };
        Ok(Self::Prefix { bucket: bucket.to_owned(), prefix: format!("{prefix}{slash}") })
    }
}

impl fmt::Display for ModelSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hub { repository, revision } => write!(f, "{}@{revision}", repository.url_path()),
            Self::Prefix { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}
