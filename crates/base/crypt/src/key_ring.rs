//! The key ring's document: named keys with their versions, wrapped by a root key. The same
//! JSON is stored in the cluster and exported for backups.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::{error::CryptError, key::random};

/// The format of a ring whose versions are all active and wrapped by its root key.
const FORMAT: u32 = 1;

/// The format of a ring with a version that is not active, or that has a root key of its own.
const RECOVERY_FORMAT: u32 = 2;

/// The limit on the versions of all keys together, because every node reads the whole ring and
/// unwraps its versions.
const VERSIONS_MAX: usize = 10_000;

/// The maximum length of a key's name.
pub const NAME_BYTES_MAX: usize = 128;

/// A key ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingDocument {
    format: u32,
    /// The ID of the root key that wraps every version without a root key of its own.
    pub root: String,
    /// The ID of the root key from before a *rewrap*, which wraps the versions with a new root key.
    /// The ID is kept until the write of the rewrapped ring is known to be durable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_root: Option<String>,
    /// The keys by name.
    pub keys: BTreeMap<String, RingKey>,
}

/// A named key. No version is ever erased.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingKey {
    /// The version for new objects. `None` while the key is being created, and after its removal.
    pub current: Option<KeyVersionId>,
    /// The key's versions, in the order in which they were added.
    pub versions: Vec<WrappedVersion>,
}

/// One version of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedVersion {
    /// Identifies this version in envelopes.
    pub id: KeyVersionId,
    /// When it was created, in microseconds since the Unix epoch.
    pub created_micros: u64,
    /// The key as the root key wrapped it.
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    pub wrapped: Vec<u8>,
    /// The root key that wraps this version, if the ring changed to another root key without
    /// rewrapping it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<String>,
    /// The uses that this version allows.
    #[serde(default, skip_serializing_if = "VersionState::is_active")]
    pub state: VersionState,
    /// Whether it was once stored without the protection of a root key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exposed: bool,
}

/// The uses that a version allows.
///
/// ```text
/// Active         --reset-------------> Lost
/// Lost           --rewrap or import--> Active
/// Active or Lost --remove------------> Removed
/// Removed        --restore-----------> Active
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VersionState {
    /// It decrypts objects, and can be the current version.
    #[default]
    Active,
    /// Its root key was declared lost. It decrypts objects if that root key is found.
    Lost,
    /// It decrypts nothing.
    Removed,
}

/// Identifies a version. It is random, so that rings with different histories merge without
/// conflict. JSON has it in hexadecimal, because many tools round large numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct KeyVersionId(pub u64);

impl RingDocument {
    /// A ring without keys.
    #[must_use]
    pub fn new(root: &str) -> Self {
        Self { format: FORMAT, root: root.to_owned(), previous_root: None, keys: BTreeMap::new() }
    }

    /// Reads a stored or exported ring.
    ///
    /// # Errors
    /// [`CryptError::KeyRing`] says what is wrong with it.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CryptError> {
        let invalid = |error: serde_json::Error| CryptError::KeyRing(error.to_string());
        let ring: Self = serde_json::from_slice(bytes).map_err(invalid)?;
        ring.check()?;
        Ok(ring)
    }

    /// The stored form.
    ///
    /// # Errors
    /// When [`Self::from_bytes`] would refuse it.
    pub fn to_bytes(&self) -> Result<Vec<u8>, CryptError> {
        self.check()?;
        let is_regular = self.versions().all(|(_, version)| version.is_regular());
        let format = if is_regular { FORMAT } else { RECOVERY_FORMAT };
        let stored = Self { format, ..self.clone() };
        Ok(serde_json::to_vec(&stored).expect("the keys of its maps are strings"))
    }

    /// The ID of the root key that wraps a version.
    #[must_use]
    pub fn root_of<'a>(&'a self, version: &'a WrappedVersion) -> &'a str {
        version.root.as_deref().unwrap_or(&self.root)
    }

    /// The IDs of the root keys, other than the ring's `root`, that wrap a version which is not
    /// removed.
    #[must_use]
    pub fn other_roots(&self) -> BTreeSet<&str> {
        let kept = self.versions().filter(|(_, version)| version.state != VersionState::Removed);
        kept.map(|(_, version)| self.root_of(version)).filter(|root| *root != self.root).collect()
    }

    /// Starts over with another root key. All active versions become [`VersionState::Lost`].
    pub fn reset(&mut self, root: &str) {
        let old_root = std::mem::replace(&mut self.root, root.to_owned());
        self.previous_root = None;
        for key in self.keys.values_mut() {
            key.current = None;
            for version in &mut key.versions {
                version.root.get_or_insert_with(|| old_root.clone());
                if version.state.is_active() {
                    version.state = VersionState::Lost;
                }
            }
        }
    }

    /// Every version, with the name of its key.
    pub fn versions(&self) -> impl Iterator<Item = (&str, &WrappedVersion)> {
        self.keys.iter().flat_map(|(name, key)| key.versions.iter().map(|v| (name.as_str(), v)))
    }

    /// One version of a key.
    #[must_use]
    pub fn version(&self, name: &str, id: KeyVersionId) -> Option<&WrappedVersion> {
        self.keys.get(name)?.versions.iter().find(|version| version.id == id)
    }

    /// The version of a key that new objects use.
    #[must_use]
    pub fn current(&self, name: &str) -> Option<KeyVersionId> {
        self.keys.get(name)?.current
    }

    /// Adds a version to the key `name`, unless the key already has it. The current version does
    /// not change.
    pub fn add(&mut self, name: &str, version: WrappedVersion) {
        if self.version(name, version.id).is_none() {
            self.keys.entry(name.to_owned()).or_default().versions.push(version);
        }
    }

    fn check(&self) -> Result<(), CryptError> {
        let invalid = |message: String| Err(CryptError::KeyRing(message));
        if ![FORMAT, RECOVERY_FORMAT].contains(&self.format) {
            return invalid(format!("format {} needs a newer release", self.format));
        }
        for (name, key) in &self.keys {
            if !is_key_name(name) {
                return invalid("a key has an invalid name".to_owned());
            }
            let is_active = |id| key.active().any(|version| version.id == id);
            let lacks_current = key.current.is_some_and(|id| !is_active(id));
            if lacks_current || key.versions.is_empty() {
                return invalid(format!("key {name} lacks its current version"));
            }
        }
        let mut ids = BTreeSet::new();
        if !self.versions().all(|(_, version)| ids.insert(version.id)) {
            return invalid("two versions have the same ID".to_owned());
        }
        if ids.len() > VERSIONS_MAX {
            return invalid(format!("it can hold at most {VERSIONS_MAX} key versions"));
        }
        Ok(())
    }
}

impl RingKey {
    /// Its active versions, in the order in which they were added. An imported version can be older
    /// than those before it.
    pub fn active(&self) -> impl DoubleEndedIterator<Item = &WrappedVersion> {
        self.versions.iter().filter(|version| version.state.is_active())
    }
}

impl WrappedVersion {
    /// An active version that the ring's root key wraps.
    #[must_use]
    pub const fn new(id: KeyVersionId, created_micros: u64, wrapped: Vec<u8>) -> Self {
        Self {
            id,
            created_micros,
            wrapped,
            root: None,
            state: VersionState::Active,
            exposed: false,
        }
    }

    /// Whether it is active and wrapped by the ring's root key.
    #[must_use]
    pub const fn is_regular(&self) -> bool {
        self.state.is_active() && self.root.is_none()
    }
}

impl VersionState {
    /// Whether it is [`Self::Active`].
    #[must_use]
    pub const fn is_active(&self) -> bool {
        matches!(self, Self::Active)
    }
}

impl KeyVersionId {
    /// The ID of a new version.
    #[must_use]
    pub fn generate() -> Self {
        Self(u64::from_be_bytes(random()))
    }
}

impl From<KeyVersionId> for String {
    fn from(id: KeyVersionId) -> Self {
        format!("{:016x}", id.0)
    }
}

impl TryFrom<String> for KeyVersionId {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Self)
    }
}

/// Whether a key can have this name: up to [`NAME_BYTES_MAX`] ASCII letters, digits, `-`, `_` and
/// `.`, starting with a letter or digit.
///
/// Such a name is safe in an ARN, a header and the path of a KMS request.
#[must_use]
pub fn is_key_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// The name in a key ID that a client sent: `NAME` or `arn:aws:kms:NAME`.
#[must_use]
pub fn key_name(key_id: &str) -> &str {
    key_id.strip_prefix("arn:aws:kms:").unwrap_or(key_id)
}

fn to_base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(bytes))
}

fn from_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    STANDARD.decode(String::deserialize(deserializer)?).map_err(D::Error::custom)
}
