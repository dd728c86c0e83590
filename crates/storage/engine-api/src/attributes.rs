//! [`ObjectAttributes`]: the metadata that a client gives an object.

use std::{
    collections::{BTreeMap, HashMap},
    fmt::Write,
};

use holdfast_types::ObjectLock;
use sha2::{Digest, Sha256};

// Tags, the ACL and the owner are stored among the headers, under these names, because all
// releases read them there.
const TAGS: &str = "x-amz-tagging";
const ACL: &str = "x-amz-acl";
const OWNER: &str = "x-amz-object-writer";

/// An object's tags, by key.
pub type Tags = BTreeMap<String, String>;

/// A canned ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acl {
    /// Only policies grant access.
    #[default]
    Private,
    /// Everybody may read.
    PublicRead,
    /// Everybody may read and write.
    PublicReadWrite,
    /// Every authenticated user may read.
    AuthenticatedRead,
}

impl Acl {
    /// The ACL with this S3 name. ACLs that only concern AWS accounts or services map to `Private`.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            ""
            | "private"
            | "bucket-owner-read"
            | "bucket-owner-full-control"
            | "aws-exec-read"
            | "log-delivery-write" => Self::Private,
            "public-read" => Self::PublicRead,
            "public-read-write" => Self::PublicReadWrite,
            "authenticated-read" => Self::AuthenticatedRead,
            _ => return None,
        })
    }

    /// The name in `x-amz-acl`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Private => "private",
            Self::PublicRead => "public-read",
            Self::PublicReadWrite => "public-read-write",
            Self::AuthenticatedRead => "authenticated-read",
        }
    }

    /// Whether the ACL grants access to someone other than the owner.
    #[must_use]
    pub const fn is_public(self) -> bool {
        !matches!(self, Self::Private)
    }
}

/// When the attributes of a version were last changed, in microseconds since the Unix epoch. A time
/// of 0 stands for the time of the version itself. If two clusters have different values for an
/// attribute, replication keeps the one that was changed later.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct AttributeTimes {
    /// When the tags were last changed.
    #[prost(uint64, tag = "1")]
    pub tags: u64,
    /// When the ACL was last changed.
    #[prost(uint64, tag = "2")]
    pub acl: u64,
    /// When the retention was last changed.
    #[prost(uint64, tag = "3")]
    pub retention: u64,
    /// When the legal hold was last changed.
    #[prost(uint64, tag = "4")]
    pub legal_hold: u64,
}

/// The metadata that a client gives an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectAttributes {
    /// Standard headers by lower-case name: `content-type`, `cache-control`, `content-disposition`,
    /// `content-encoding`, `content-language`, `expires` and `x-amz-website-redirect-location`.
    pub headers: HashMap<String, String>,
    /// User metadata by lower-case name without `x-amz-meta-`.
    pub user: HashMap<String, String>,
    /// The tags.
    pub tags: Tags,
    /// The ACL.
    pub acl: Acl,
    /// The user who owns the object, if that is not the bucket's owner.
    pub owner: Option<String>,
    /// The retention and legal hold.
    pub lock: ObjectLock,
    /// Whether this version is a replica whose retention is the default of the receiving bucket.
    pub has_replica_retention: bool,
}

impl ObjectAttributes {
    /// Reads the stored form: [`Self::stored_headers`], and the user metadata.
    #[must_use]
    pub fn from_stored(
        mut headers: HashMap<String, String>,
        user: HashMap<String, String>,
        lock: ObjectLock,
    ) -> Self {
        let tags = headers.remove(TAGS).map(|text| decode_tags(&text)).unwrap_or_default();
        let acl = headers.remove(ACL).and_then(|name| Acl::named(&name)).unwrap_or_default();
        let owner = headers.remove(OWNER);
        Self { headers, user, tags, acl, owner, lock, has_replica_retention: false }
    }

    /// A hash by which two clusters compare the attributes of a version. It leaves out the owner
    /// and a replica's default retention, because the clusters may have different users and
    /// defaults.
    #[must_use]
    pub fn digest(&self) -> String {
        let retention = self.lock.retention.filter(|_| !self.has_replica_retention);
        let lock = ObjectLock { retention, ..self.lock };
        let mut hash = Sha256::new_with_prefix(lock.prepend_to(&[]));
        for map in [&stored_headers(&self.headers, &self.tags, self.acl, None), &self.user] {
            hash.update(encode_tags(&map.clone().into_iter().collect()));
            hash.update("\n");
        }
        hex::encode(&hash.finalize()[..16])
    }

    /// The headers as they are stored, which includes the tags, the ACL and the owner.
    #[must_use]
    pub fn stored_headers(&self) -> HashMap<String, String> {
        stored_headers(&self.headers, &self.tags, self.acl, self.owner.as_deref())
    }
}

pub(crate) fn stored_headers(
    headers: &HashMap<String, String>,
    tags: &Tags,
    acl: Acl,
    owner: Option<&str>,
) -> HashMap<String, String> {
    let mut stored = headers.clone();
    stored.extend((!tags.is_empty()).then(|| (TAGS.to_owned(), encode_tags(tags))));
    stored.extend(acl.is_public().then(|| (ACL.to_owned(), acl.name().to_owned())));
    stored.extend(owner.map(|owner| (OWNER.to_owned(), owner.to_owned())));
    stored
}

/// Formats tags as a URL query, as in the `x-amz-tagging` header.
#[must_use]
pub fn encode_tags(tags: &Tags) -> String {
    let pairs = tags.iter().map(|(key, value)| format!("{}={}", escape(key), escape(value)));
    pairs.collect::<Vec<_>>().join("&")
}

fn decode_tags(text: &str) -> Tags {
    let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (unescape(key), unescape(value))).collect()
}

fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            escaped.push(byte.into());
        } else {
            write!(escaped, "%{byte:02X}").expect("writing to a string cannot fail");
        }
    }
    escaped
}

fn unescape(text: &str) -> String {
    let mut pieces = text.split('%');
    let mut bytes = Vec::from(pieces.next().unwrap_or_default());
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2).unwrap_or(("", piece));
        bytes.extend(u8::from_str_radix(digits, 16));
        bytes.extend(rest.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The headers are those that release 61df99c stores and reads.
    #[test]
    fn typed_fields_keep_the_released_stored_form() {
        let stored = [
            ("content-type", "text/plain"),
            ("x-amz-tagging", "a%20b=%2F%2B%3D&empty=&k=%C3%A9-_."),
            ("x-amz-acl", "public-read"),
            ("x-amz-object-writer", "17 alice"),
        ];
        let stored = HashMap::from(stored.map(|(name, value)| (name.into(), value.into())));
        let tags = [("a b", "/+="), ("empty", ""), ("k", "\u{e9}-_.")];
        let expected = ObjectAttributes {
            headers: [("content-type".into(), "text/plain".into())].into(),
            tags: tags.map(|(key, value)| (key.into(), value.into())).into(),
            acl: Acl::PublicRead,
            owner: Some("17 alice".to_owned()),
            ..ObjectAttributes::default()
        };
        let read = ObjectAttributes::from_stored(stored.clone(), HashMap::new(), expected.lock);
        assert_eq!(read, expected);
        assert_eq!(expected.stored_headers(), stored);
        assert!(ObjectAttributes::default().stored_headers().is_empty());
    }
}
