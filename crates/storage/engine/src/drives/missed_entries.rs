//! The registers in which a read found that some drive lacks the entry. *Read repair*
//! (`repair::redundancy::read_repair`) checks and heals them.

use std::collections::BTreeSet;

use holdfast_register::{Answer, Candidate};
use holdfast_types::{EntryKind, RegisterKey, VersionId};
use parking_lot::Mutex;

/// The most registers that wait for read repair. Further ones are dropped, because read repair
/// starts a comparison once it has confirmed one lost entry. The comparison finds all other lost
/// entries.
const WAITING_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct MissedEntries(Mutex<BTreeSet<(RegisterKey, VersionId)>>);

impl MissedEntries {
    pub(crate) fn note(&self, key: &RegisterKey, version: VersionId) {
        let mut waiting = self.0.lock();
        if waiting.len() < WAITING_MAX {
            waiting.insert((key.clone(), version));
        }
    }

    /// Adds the register if a drive lacks the settled entry although it is recorded as a holder. No
    /// repair record exists for such a drive.
    pub(crate) fn check_replies(&self, key: &RegisterKey, found: &Candidate, replies: &[Answer]) {
        if !found.flagged || found.entry.kind == EntryKind::Tombstone {
            return;
        }
        let mut lacking = 0_u16;
        let mut named = 0;
        for (shard, reply) in replies.iter().enumerate() {
            let Answer::View(view) = reply else { continue };
            let register = view.registers.get(&found.version);
            match register.and_then(|it| it.of_operation(found.entry.operation)) {
                Some(held) => named |= held.holders.0,
                None if view.counts => lacking |= 1 << shard,
                None => {}
            }
        }
        if lacking & named != 0 {
            self.note(key, found.version);
        }
    }

    pub(crate) fn take(&self) -> BTreeSet<(RegisterKey, VersionId)> {
        std::mem::take(&mut self.0.lock())
    }
}
