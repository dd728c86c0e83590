//! Settings that must be the same on all nodes. In a handshake, both sides compare
//! fingerprints of their values, and report the settings that differ.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use holdfast_proto::v1;
use parking_lot::Mutex;

use crate::wire::auth::CallKey;

/// The name under which a handshake compares the [`SeparationCount`].
pub(crate) const SEPARATIONS: &str = "separations";

/// The number of times that this process's cluster was *separated*: restored from a backup, or
/// moved to new addresses. The count is unknown at first. If a process and its peer both know their
/// counts and these differ, the process opens no session (INV-BACKUP-3). Clones share the count.
#[derive(Clone, Default, Debug)]
pub struct SeparationCount(Arc<Mutex<Option<u32>>>);

impl SeparationCount {
    /// Raises the count, which never falls.
    pub fn raise(&self, count: u32) {
        let mut known = self.0.lock();
        *known = Some(count).max(*known);
    }

    pub(crate) fn get(&self) -> Option<u32> {
        *self.0.lock()
    }
}

/// Settings by their names.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SharedSettings(pub BTreeMap<&'static str, String>);

impl std::fmt::Debug for SharedSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl SharedSettings {
    /// The fingerprints for a peer.
    pub(crate) fn fingerprints(&self, key: &CallKey) -> Vec<v1::SettingFingerprint> {
        let one = |(name, value): (&&str, &String)| v1::SettingFingerprint {
            name: (*name).to_owned(),
            fingerprint: Bytes::copy_from_slice(&key.fingerprint(name, value)),
        };
        self.0.iter().map(one).collect()
    }

    /// The names of the settings whose values differ at the peer. A setting that only one side
    /// knows, for example because the releases differ, is ignored.
    pub(crate) fn differing_settings(
        &self,
        key: &CallKey,
        peer: &[v1::SettingFingerprint],
    ) -> Vec<&'static str> {
        let differs = |(name, value): &(&&'static str, &String)| {
            let theirs = peer.iter().find(|theirs| theirs.name == **name);
            theirs.is_some_and(|theirs| theirs.fingerprint != key.fingerprint(name, value)[..])
        };
        self.0.iter().filter(differs).map(|(name, _)| *name).collect()
    }
}

/// A sentence for an operator about the settings that differ at `peer`; `None` if there are none.
pub(crate) fn describe_difference(peer: &str, names: &[&str]) -> Option<String> {
    (!names.is_empty()).then(|| {
        format!(
            "{peer} was started with a different {} than this node; use the same value on all \
             nodes and gateways, then restart those that you changed",
            names.join(" and ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(of: &[(&'static str, &str)]) -> SharedSettings {
        SharedSettings(of.iter().map(|(name, value)| (*name, (*value).to_owned())).collect())
    }

    /// Settings that differ are reported, and those that only one of the two nodes knows are not.
    #[test]
    fn only_what_both_know_can_differ() {
        let key = CallKey::of_secret(b"sixteen bytes or more");
        let ours = settings(&[("A", "1"), ("B", "2"), ("C", "3")]);
        let theirs = settings(&[("A", "1"), ("B", "3"), ("D", "4")]).fingerprints(&key);
        assert_eq!(ours.differing_settings(&key, &theirs), ["B"]);
        assert_eq!(format!("{ours:?}"), r#"{"A", "B", "C"}"#, "values are never printed");
    }
}
