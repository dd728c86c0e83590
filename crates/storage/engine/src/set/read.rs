//! Linearizable reads of a key (`docs/internals/protocol/registers.md`). A read queries as few
//! drives as possible, local ones first, and more only if their replies are not conclusive.
//!
//! ```text
//!  query R drives, and others if one is late --conclusive--> return
//!       | open
//!  wait briefly for the writer, query all ----conclusive--> return
//!       | open
//!  resolve --> return
//! ```

use std::{collections::BTreeSet, time::Duration};

use holdfast_drive_api::InlineShard;
use holdfast_engine_api::StoreError;
use holdfast_register::{Candidate, Drives, HolderMask, QuorumRead, ReadResult, ResolveMode};
use holdfast_types::{Backoff, Entry, EntryKind, Keyspace, OperationId};

use crate::{
    body::is_inline_geometry,
    drives::{
        health::{ReplyKind, Wait},
        preference,
        read_query::ReadQuery,
    },
};

use super::{
    Set,
    coordinator::{Pause, QuorumCoordinator},
    resolve::Resolving,
};

/// The pauses between attempts to resolve an entry add up to about 2.5 s.
const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(1_280));
const RETRIES_MAX: u32 = 7;

/// The most open tombstones that one read resolves before it reaches the latest version.
const TOMBSTONES_MAX: u32 = 1_000;

/// A key's value, and those of its inline shards that came with the replies.
pub(crate) struct FoundValue {
    pub(crate) candidate: Candidate,
    pub(crate) inline: Vec<InlineShard>,
}

/// Which drives a read queries, and how long it waits for them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadThoroughness {
    /// R drives, or k if recent objects needed that many inline shards. Others are queried if one
    /// is late.
    Quick,
    /// All drives, with the full deadline of a call.
    Thorough,
}

/// One read of a key.
pub(super) struct KeyLookup<'a> {
    pub(super) set: &'a Set,
    pub(super) query: &'a ReadQuery,
    pub(super) has_versions: bool,
    pub(super) known: Option<&'a Entry>,
}

impl KeyLookup<'_> {
    pub(super) async fn run(self) -> Result<Option<FoundValue>, StoreError> {
        match self.ask(ReadThoroughness::Quick, &BTreeSet::new()).await {
            Ok((ReadResult::Found(found), inline)) => {
                return Ok(found.map(|c| with_inline(c, inline)));
            }
            Ok((ReadResult::Open(_), _)) => {
                tokio::time::sleep(self.set.drives.knobs.young_writer).await;
            }
            Err(StoreError::BelowQuorum { .. } | StoreError::Overloaded { .. }) => {}
            Err(error) => return Err(error),
        }
        Box::pin(self.run_thoroughly()).await
    }

    /// Retries for a while if an open entry cannot be resolved. That happens briefly while its
    /// writer replaces the shards of an offline node, or while other writers outbid the reader.
    async fn run_thoroughly(self) -> Result<Option<FoundValue>, StoreError> {
        let drives = &self.set.drives;
        let mut failures = 0;
        let mut tombstones = 0;
        let mut resolved = BTreeSet::new();
        loop {
            let (open, inline) = match self.ask(ReadThoroughness::Thorough, &resolved).await? {
                (ReadResult::Found(found), inline) => {
                    return Ok(found.map(|c| with_inline(c, inline)));
                }
                (ReadResult::Open(open), inline) => (open, inline),
            };
            let ReadQuery { scope, route, .. } = self.query;
            let operation = open.entry.operation;
            tracing::debug!(set = %self.set.index(), %operation, "resolving");
            let resolving = Resolving {
                set: self.set,
                scope: *scope,
                route,
                target: self.query.target(),
                reach: ResolveMode::Open,
                resolved_tombstones: &resolved,
            };
            match resolving.run().await {
                Err(
                    StoreError::BelowQuorum { .. }
                    | StoreError::Overloaded { .. }
                    | StoreError::Full { .. },
                ) if failures < RETRIES_MAX && drives.is_writable() => {
                    failures += 1;
                    tokio::time::sleep(RETRY_PAUSES.pause(failures)).await;
                }
                Err(changed @ StoreError::BucketChanged { .. }) => return Err(changed),
                // A thin entry is chosen and may have been acknowledged, so it has to stay readable
                // even if it cannot be resolved.
                Err(_) if open.is_thin(drives.quorum) => {
                    return Ok(Some(with_inline(open, inline)));
                }
                // This version was deleted, so read again: an older one may be the latest.
                Ok(Some(found))
                    if found.entry.kind == EntryKind::Tombstone && self.is_about_versions() =>
                {
                    resolved.insert(found.entry.operation);
                    tombstones += 1;
                    if tombstones > TOMBSTONES_MAX {
                        let message = "the key's versions are deleted faster than they are read";
                        return Err(StoreError::Overloaded { message: message.to_owned() });
                    }
                }
                value => return Ok(value?.map(|found| with_inline(found, Vec::new()))),
            }
        }
    }

    fn is_about_versions(&self) -> bool {
        self.query.version.is_none() && self.query.route.key.space == Keyspace::Object
    }

    async fn ask(
        &self,
        manner: ReadThoroughness,
        resolved_tombstones: &BTreeSet<OperationId>,
    ) -> Result<(ReadResult, Vec<InlineShard>), StoreError> {
        let ReadQuery { scope, route, inline, .. } = self.query;
        let drives = &self.set.drives;
        let (order, timeout): (Vec<u8>, Duration) = match manner {
            ReadThoroughness::Quick => {
                (preference::for_key(drives, route), drives.deadline(Wait::Spare(ReplyKind::Look)))
            }
            ReadThoroughness::Thorough => {
                (drives.asked(route).collect(), drives.deadline(Wait::Transport))
            }
        };
        let up = order.iter().fold(HolderMask::default(), |mask, shard| mask.with(*shard));
        let seen = Drives { quorum: drives.quorum, up };
        let machine = QuorumRead::new(seen, self.query.target(), &order);
        let machine = machine.among_versions(self.has_versions);
        let mut coordinator = QuorumCoordinator::new(self.set, *scope, route, machine);
        coordinator.read.wants_inline = *inline;
        coordinator.read.timeout = Some(timeout);
        coordinator.read.known = self.known.cloned().map(Box::new);
        coordinator.read.resolved_tombstones.clone_from(resolved_tombstones);
        let is_get =
            *inline && manner == ReadThoroughness::Quick && route.key.space == Keyspace::Object;
        let is_wide = is_get && self.known.is_none() && drives.size_hint.expects_medium();
        let first = coordinator.machine.start_with(match manner {
            // Query all at once and use any R replies, because a hung drive has a long deadline.
            ReadThoroughness::Thorough => drives.n(),
            ReadThoroughness::Quick if is_wide => drives.quorum.data(),
            ReadThoroughness::Quick => 0,
        });
        let Pause::Done(outcome) = coordinator.run(first).await else {
            unreachable!("reads have no condition")
        };
        // The client was authorized only for the bucket stamp that the read began with.
        coordinator.check_bucket()?;
        if is_get && let Ok(ReadResult::Found(found)) = &outcome {
            let medium = found.as_ref().map(|found| &found.entry).filter(|entry| {
                entry.data_shards() > drives.quorum.read() && is_inline_geometry(&entry.geometry)
            });
            drives.size_hint.record(medium.is_some());
            if let Some(entry) = medium {
                coordinator.collect_inline(entry, timeout).await;
            }
        }
        if let Ok(ReadResult::Found(Some(found))) = &outcome {
            drives.missed_entries.check_replies(&route.key, found, coordinator.machine.answers());
        }
        match outcome {
            Ok(seen) => Ok((seen, std::mem::take(&mut coordinator.read.inline))),
            Err(failure) => Err(coordinator.explain(failure)),
        }
    }
}

fn with_inline(candidate: Candidate, mut inline: Vec<InlineShard>) -> FoundValue {
    inline.retain(|shard| shard.operation == candidate.entry.operation);
    FoundValue { candidate, inline }
}
