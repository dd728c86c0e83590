//! The stored form of changes for replication (`docs/internals/format/feed.md`). This module does
//! no I/O.

use bytes::Bytes;
use holdfast_engine_api::{
    meta::ListedMeta,
    replication::{ChangeQueue, ReplicationNote, StoredChange, VersionChange, order_of},
};
use holdfast_types::{Entry, EntryKind, RegisterKey, VersionId, codec::CodecError};
use prost::Message;

/// The queues of a destination, in the order in which a change can pass through them.
pub(super) const QUEUES: [ChangeQueue; 3] =
    [ChangeQueue::Deletes, ChangeQueue::Small, ChangeQueue::Large];

/// The metadata of a record. Concatenating two encoded values gives the metadata of a record with
/// the changes of both.
#[derive(Clone, PartialEq, Eq, Message)]
struct StoredChanges {
    #[prost(message, repeated, tag = "1")]
    changes: Vec<StoredChange>,
}

pub(super) fn encode_changes(changes: &[VersionChange]) -> Vec<u8> {
    StoredChanges { changes: changes.iter().cloned().map(Into::into).collect() }.encode_to_vec()
}

pub(super) fn decode_changes(metadata: Bytes) -> Result<Vec<VersionChange>, CodecError> {
    let stored = StoredChanges::decode(metadata).map_err(|_| CodecError::Unknown("feed record"))?;
    stored.changes.into_iter().map(VersionChange::try_from).collect()
}

/// The encoded change of an entry, with the name of each queue that gets it.
pub(in crate::feed) fn changes_of(
    (key, register): (&RegisterKey, VersionId),
    entry: &Entry,
    note: &[u8],
) -> Result<Vec<(String, Vec<u8>)>, CodecError> {
    let note = ReplicationNote::decode(note).map_err(|_| CodecError::Unknown("event note"))?;
    let mut change =
        VersionChange { key: key.name.clone(), ..VersionChange::try_from(note.change)? };
    if change.removed.is_none() {
        let meta = ListedMeta::from_bytes(&entry.metadata)?;
        change.version = meta.version_id(register);
        change.size = meta.size;
        change.order = order_of(register, entry);
        change.is_delete_marker = entry.kind == EntryKind::DeleteMarker;
    }
    let queue = change.queue();
    let encoded = encode_changes(&[change]);
    Ok(note.destinations.iter().map(|id| (queue.target(id), encoded.clone())).collect())
}

#[cfg(test)]
mod tests {
    use holdfast_engine_api::replication::ChangeKind;
    use proptest::{prelude::*, sample::Index, test_runner::TestRunner};

    use super::*;

    #[test]
    fn records_round_trip_and_damaged_ones_are_read_or_refused() {
        let removed = Some(Box::default());
        let removal =
            VersionChange { kind: ChangeKind::Removed, removed, ..VersionChange::default() };
        let changes =
            [VersionChange { key: "k".into(), size: 7, ..VersionChange::default() }, removal];
        let stored = [encode_changes(&changes[..1]), encode_changes(&changes[1..])].concat();
        assert_eq!(decode_changes(stored.clone().into()).unwrap(), changes);
        let check = |(at, byte): (Index, u8)| {
            let mut damaged = stored.clone();
            *at.get_mut(&mut damaged) = byte;
            if let Ok(read) = decode_changes(damaged.into()) {
                prop_assert_eq!(decode_changes(encode_changes(&read).into()), Ok(read));
            }
            Ok(())
        };
        TestRunner::deterministic().run(&any::<(Index, u8)>(), check).unwrap();
    }
}
