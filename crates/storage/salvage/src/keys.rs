//! Unwraps the keys of encrypted objects.

use std::collections::BTreeMap;

use holdfast_crypt::{
    Envelope, Key, Mode, ObjectName,
    key_ring::{KeyVersionId, RingDocument, VersionState, key_name},
};
use holdfast_types::RegisterKey;

use crate::{body::read_document, drives::SourceDrives, error::SalvageError};

/// The keys that the operator has supplied.
pub struct SalvageKeys<'a> {
    /// Unwraps a key of the ring. The arguments are the root key's ID, the key's name and the
    /// wrapped key.
    pub unwrap: &'a dyn Fn(&str, &str, &[u8]) -> Result<Key, String>,
    /// The output of `adminctl kms export`.
    pub exported_ring: Option<Vec<u8>>,
    /// The keys to try on each SSE-C object.
    pub customer_keys: Vec<Key>,
}

/// The supplied keys and the key rings on the drives.
pub(crate) struct KeyFinder<'a> {
    supplied: &'a SalvageKeys<'a>,
    /// The exported ring, and then the stored ones from the newest down.
    rings: Vec<RingDocument>,
    unwrapped: BTreeMap<KeyVersionId, Result<Key, String>>,
}

impl<'a> KeyFinder<'a> {
    pub fn new(drives: &SourceDrives, supplied: &'a SalvageKeys<'a>) -> Result<Self, SalvageError> {
        let exported = supplied.exported_ring.as_deref().map(RingDocument::from_bytes).transpose();
        let mut rings = Vec::from_iter(exported.map_err(|error| {
            let fix = "pass the output of `adminctl kms export`";
            SalvageError::new(format!("cannot read --key-ring: {error}"), fix)
        })?);
        let stored = read_document(drives, "key-ring");
        rings.extend(stored.iter().filter_map(|bytes| RingDocument::from_bytes(bytes).ok()));
        Ok(Self { supplied, rings, unwrapped: BTreeMap::new() })
    }

    /// Unwraps the key in an object's envelope. The error says which key is missing.
    pub fn object_key(&mut self, key: &RegisterKey, envelope: &Envelope) -> Result<Key, String> {
        let object = ObjectName { bucket: key.bucket.0, key: &key.name };
        if envelope.mode() == Mode::Customer {
            let mut keys = self.supplied.customer_keys.iter();
            let opened = keys.find_map(|key| envelope.open(key, object).ok());
            return opened.ok_or_else(|| "it uses SSE-C; pass its key with --sse-c-keys".into());
        }
        let id = KeyVersionId(envelope.key_version);
        if !self.unwrapped.contains_key(&id) {
            self.unwrapped.insert(id, self.ring_key(key_name(&envelope.key_id), id));
        }
        envelope.open(&self.unwrapped[&id].clone()?, object).map_err(|error| error.to_string())
    }

    fn ring_key(&self, name: &str, id: KeyVersionId) -> Result<Key, String> {
        let mut failure = None;
        for ring in &self.rings {
            let Some(version) = ring.version(name, id) else { continue };
            if version.state == VersionState::Removed {
                failure.get_or_insert("it was removed; pass an older export as --key-ring".into());
                break;
            }
            match (self.supplied.unwrap)(ring.root_of(version), name, &version.wrapped) {
                Ok(key) => return Ok(key),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        let missing = "no readable key ring has it; pass an export as --key-ring";
        Err(format!("cannot use key {name}: {}", failure.as_deref().unwrap_or(missing)))
    }
}
