//! The paths of pushes.

use holdfast_hub_format::{RefKind, RepoKind, Repository, is_hex};
use http::Method;

use crate::route::decode_parts;

/// The length of the ID that groups the staged pieces of one transfer.
pub(super) const SESSION_DIGITS: usize = 32;

pub(crate) enum PushRoute {
    CreateRepository,
    DeleteRepository,
    MoveRepository,
    ValidateCard,
    Repository(Repository, PushOperation),
}

/// Revisions are decoded, but not validated. Sessions and hashes are hexadecimal.
pub(crate) enum PushOperation {
    Preupload { branch: String },
    Commit { branch: String },
    CreateBranch { name: String },
    CreateTag { revision: String },
    DeleteName { name: String, kind: RefKind },
    Settings,
    Squash { branch: String },
    XetToken { branch: String },
    XetChunks { session: String, hash: String },
    Xorb { session: String, hash: String },
    Shard { session: String },
    LfsBatch,
    LfsPart { session: String, sha256: String, number: u32 },
    LfsEnd { session: String, sha256: String, size: u64 },
}

impl PushRoute {
    /// Parses what follows the hub's root.
    pub(crate) fn parse(method: &Method, path: &str) -> Option<Self> {
        let parts = decode_parts(path)?;
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        match (method.as_str(), parts.as_slice()) {
            ("POST", ["api", "repos", "create"]) => Some(Self::CreateRepository),
            ("DELETE", ["api", "repos", "delete"]) => Some(Self::DeleteRepository),
            ("POST", ["api", "repos", "move"]) => Some(Self::MoveRepository),
            ("POST", ["api", "validate-yaml"]) => Some(Self::ValidateCard),
            ("POST", [name @ .., "info", "lfs", "objects", "batch"]) => {
                let repository = Repository::parse(name.join("/").strip_suffix(".git")?)?;
                Some(Self::Repository(repository, PushOperation::LfsBatch))
            }
            // A repository's name has two parts, or one if it has no organization.
            (method, ["api", kind, rest @ ..]) => [2, 1].into_iter().find_map(|length| {
                let (name, rest) = rest.split_at_checked(length)?;
                let operation = PushOperation::parse(method, rest)?;
                let repository = Repository::new(RepoKind::from_plural(kind)?, &name.join("/"))?;
                Some(Self::Repository(repository, operation))
            }),
            _ => None,
        }
    }
}

impl PushOperation {
    fn parse(method: &str, parts: &[&str]) -> Option<Self> {
        let hex = |text: &str, digits| is_hex(text, digits).then(|| text.to_owned());
        // The name of a branch may follow the ID.
        let session = || hex(parts[1], parts[1].len().clamp(SESSION_DIGITS, 256));
        Some(match (method, parts) {
            ("POST", &["preupload", branch]) => Self::Preupload { branch: branch.into() },
            ("POST", &["commit", branch]) => Self::Commit { branch: branch.into() },
            ("POST", &["branch", name]) => Self::CreateBranch { name: name.into() },
            ("POST", &["tag", revision]) => Self::CreateTag { revision: revision.into() },
            ("DELETE", &[kind, name]) => {
                Self::DeleteName { name: name.into(), kind: RefKind::parse(kind)? }
            }
            ("PUT", ["settings"]) => Self::Settings,
            ("POST", &["super-squash", branch]) => Self::Squash { branch: branch.into() },
            ("GET", &["xet-write-token", branch]) => Self::XetToken { branch: branch.into() },
            ("GET", ["xet-write", _, "v1", "chunks", _, hash]) => {
                Self::XetChunks { session: session()?, hash: hex(hash, 64)? }
            }
            ("POST", ["xet-write", _, "v1", "xorbs", "default", hash]) => {
                Self::Xorb { session: session()?, hash: hex(hash, 64)? }
            }
            ("POST", ["xet-write", _, "v1", "shards"] | ["xet-write", _, "shards"]) => {
                Self::Shard { session: session()? }
            }
            ("PUT", ["lfs", _, hash, "part", number]) => Self::LfsPart {
                session: session()?,
                sha256: hex(hash, 64)?,
                number: number.parse().ok()?,
            },
            ("POST", ["lfs", _, hash, "size", size]) => Self::LfsEnd {
                session: session()?,
                sha256: hex(hash, 64)?,
                size: size.parse().ok()?,
            },
            _ => return None,
        })
    }
}
