//! How much of a key a drive's reply contains.
//!
//! A key may have thousands of versions, but the latest one can be determined from the key's
//! *front* alone: `null`, and the versions from the newest down to the first that the drive knows
//! to be settled and *live* (not a tombstone).
//!
//! ```text
//! null | newest ... open, tombstone, settled and live | older versions: KeyView::more
//! ```
//!
//! A reply says nothing about the versions after its end (INV-VERSION-3). Its `highest` and
//! `promise` still cover all registers of the key. The higher of the two is the drive's *bound*,
//! below which it accepts nothing more (INV-VERSION-4).

use holdfast_types::{Ballot, Entry, EntryId, EntryKind, PartList, VersionId};

use crate::state::{KeyState, KeyView, RegisterState, Registers, entries_mut};

/// The registers that a Read or a Prepare asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub enum KeyExtent {
    /// The front.
    #[default]
    Front,
    /// The front, extended to the first settled and live version that is older than this version.
    Through(VersionId),
    /// One register.
    Only(VersionId),
}

impl KeyExtent {
    /// The front, extended through `version` unless that is `null`.
    pub(crate) const fn through(version: VersionId) -> Self {
        if version.is_null() { Self::Front } else { Self::Through(version) }
    }

    /// Whether a reply can end with this register. Replies list registers in the order of their
    /// IDs.
    #[must_use]
    pub fn ends_at(self, version: VersionId, register: &RegisterState) -> bool {
        let through = match self {
            Self::Front => VersionId::NULL,
            Self::Through(through) => through,
            Self::Only(only) => return version >= only,
        };
        let head = register.head().filter(|head| head.settled);
        version > through && head.is_some_and(|head| head.entry.kind != EntryKind::Tombstone)
    }
}

impl KeyState {
    /// Builds a drive's reply from this state, which must contain all registers of the key.
    #[must_use]
    pub fn answer(
        &self,
        extent: KeyExtent,
        floor: Ballot,
        counts: bool,
        remembers: bool,
    ) -> KeyView {
        let mut registers = Registers::new();
        let mut held = self.registers.iter();
        for (version, register) in held.by_ref() {
            if !matches!(extent, KeyExtent::Only(only) if only != *version) {
                registers.insert(*version, register.clone());
            }
            if extent.ends_at(*version, register) {
                break;
            }
        }
        KeyView {
            registers,
            more: !matches!(extent, KeyExtent::Only(_)) && held.next().is_some(),
            highest: self.highest(),
            promise: self.promise.max(floor),
            memory: self.memory.clone(),
            remembers,
            purge_floor: None,
            counts,
        }
    }
}

impl KeyView {
    /// Leaves out the metadata and the parts of an entry that the reader has already.
    pub fn omit_known(&mut self, known: EntryId) {
        if let Some(entry) = self.entry_mut(known) {
            entry.metadata.clear();
            entry.parts = PartList::EMPTY;
        }
    }

    /// The inverse of [`Self::omit_known`].
    pub fn restore_known(&mut self, known: &Entry) {
        if let Some(entry) = self.entry_mut(known.id()) {
            entry.clone_from(known);
        }
    }

    fn entry_mut(&mut self, id: EntryId) -> Option<&mut Entry> {
        entries_mut(&mut self.registers).map(|held| &mut held.entry).find(|entry| entry.id() == id)
    }

    /// Whether the reply is complete from the key's first register through `version`.
    #[must_use]
    pub fn covers(&self, version: VersionId) -> bool {
        !self.more || version <= self.end()
    }

    /// The last version that the reply shows.
    pub(crate) fn end(&self) -> VersionId {
        self.registers.last().map_or(VersionId::NULL, |(version, _)| *version)
    }
}
