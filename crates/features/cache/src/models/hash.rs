//! The hash that the store promises for a file's bytes.

use holdfast_hashes::Md5;
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};

use crate::content::NamedContent;

/// A larger file of a commit has a SHA-256.
const GIT_BLOB_BYTES_MAX: u64 = 10 << 20;

/// A hash in hexadecimal.
#[derive(Clone)]
pub(crate) enum ExpectedHash {
    Sha256(String),
    /// From the object's metadata, which an edited object keeps.
    NotedSha256(String),
    GitBlob(String),
    Md5(String),
}

pub(super) enum RunningHash {
    Sha(Context),
    Md5(Md5),
}

impl ExpectedHash {
    /// `None` if the ETag is not a hash of the bytes, as after a multipart upload.
    pub(crate) fn of_etag(etag: &str, is_from_hub: bool, content: NamedContent) -> Option<Self> {
        let is_hex = etag.bytes().all(|byte| byte.is_ascii_hexdigit());
        let digits = is_hex.then(|| etag.to_ascii_lowercase())?;
        match (digits.len(), is_from_hub) {
            (64, true) => Some(Self::Sha256(digits)),
            (40, true) if content.size <= GIT_BLOB_BYTES_MAX => Some(Self::GitBlob(digits)),
            (32, false) if !content.is_encrypted => Some(Self::Md5(digits)),
            _ => None,
        }
    }

    /// The hash that the hub notes on the objects that it writes.
    pub(crate) fn of_metadata(hub_hash: &str, content: NamedContent) -> Option<Self> {
        match Self::of_etag(hub_hash, true, content)? {
            Self::Sha256(digits) => Some(Self::NotedSha256(digits)),
            other => Some(other),
        }
    }

    /// Whether a mismatch proves that the bytes are wrong. Other ETags can look like the shorter
    /// hashes, such as those of the hub's plain directories.
    pub(crate) const fn is_certain(&self) -> bool {
        matches!(self, Self::Sha256(_))
    }

    pub(crate) fn digits(&self) -> &str {
        let (Self::Sha256(digits)
        | Self::NotedSha256(digits)
        | Self::GitBlob(digits)
        | Self::Md5(digits)) = self;
        digits
    }

    pub(super) fn start(&self, size: u64) -> RunningHash {
        match self {
            Self::Sha256(_) | Self::NotedSha256(_) => RunningHash::Sha(Context::new(&SHA256)),
            Self::GitBlob(_) => {
                let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
                context.update(format!("blob {size}\0").as_bytes());
                RunningHash::Sha(context)
            }
            Self::Md5(_) => RunningHash::Md5(Md5::new()),
        }
    }
}

impl RunningHash {
    pub(super) fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Sha(context) => context.update(bytes),
            Self::Md5(hash) => hash.update(bytes),
        }
    }

    pub(super) fn digits(&self) -> String {
        match self {
            Self::Sha(context) => hex::encode(context.clone().finish()),
            Self::Md5(hash) => hex::encode(hash.clone().finish()),
        }
    }
}
