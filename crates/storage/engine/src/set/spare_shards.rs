//! Sends a chosen write's shards to restarted drives that refused its ballot
//! (`docs/internals/protocol/writes.md`).
//!
//! Otherwise these shards would be missing for about a second, until the healer restores them from
//! the other shards. If a node stops in that second, too few shards may be left, and the object is
//! unreadable until the node is back.

use holdfast_drive_api::{DriveRequest, Install, Scope, ShardSource};
use holdfast_register::{HolderMask, Settlement};
use holdfast_types::{Entry, RegisterKey, ShardIndex};

use crate::drives::messages::ShardRequests;

use super::staged::Staged;

/// The shards of a chosen entry that their drives may still need. Unlike [`Staged`], this does not
/// keep the body in memory.
pub(super) struct SpareShards {
    entry: Entry,
    sources: Vec<(u8, ShardSource)>,
}

impl SpareShards {
    /// The shards for `drives`, or `None` if `entry` is not the entry of `staged` or has no data.
    pub(super) fn of(staged: &Staged, entry: &Entry, drives: HolderMask) -> Option<Self> {
        if entry.operation != staged.draft.operation || !entry.geometry.has_data() {
            return None;
        }
        let sources = staged.own(drives).iter().map(|shard| (shard, staged.source(shard)));
        Some(Self { entry: entry.clone(), sources: sources.collect() })
    }

    /// Takes out the shards of `drives`, as Install requests.
    pub(super) fn take_installs(
        &mut self,
        drives: HolderMask,
        (scope, key): (Scope, &RegisterKey),
        chosen: Settlement,
    ) -> ShardRequests {
        assert_eq!(chosen.operation, self.entry.operation, "only a chosen entry is installed");
        let install = |(shard, source)| {
            let install = Install {
                scope,
                key: key.clone(),
                version: chosen.version,
                entry: self.entry.clone(),
                shard: ShardIndex(shard),
                source,
                holders: chosen.holders,
                recheck: None,
            };
            (shard, DriveRequest::Install(Box::new(install)))
        };
        self.sources.extract_if(.., |(shard, _)| drives.has(*shard)).map(install).collect()
    }
}
