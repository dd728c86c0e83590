//! Merges the registers of all drives in key order. The merge looks ahead by only one register on
//! each drive.

use std::iter::Peekable;

use bytes::Bytes;
use holdfast_drive::{
    lsm::key_range::prefix_end,
    offline::{OfflineRegister, OfflineRegisters},
};
use holdfast_types::{BucketId, Entry, RegisterKey, SetIndex, VersionId};

use crate::drives::{SourceDrive, SourceDrives};

/// The encoded keys that start with `start`.
pub(crate) struct PrefixRange {
    pub start: Vec<u8>,
    pub end: Vec<u8>,
}

impl PrefixRange {
    pub fn new(start: Vec<u8>) -> Self {
        Self { end: prefix_end(&start).expect("no keyspace is 0xff"), start }
    }

    /// The objects of a bucket whose keys start with `prefix`.
    pub fn of_objects(bucket: BucketId, prefix: &[u8]) -> Self {
        let mut start = RegisterKey::object(bucket, prefix.to_vec()).encode();
        // Drop the two bytes that terminate the encoded name, so that longer names match.
        start.truncate(start.len() - 2);
        Self::new(start)
    }
}

/// One register with its state on each drive that has a record of it.
pub(crate) struct RegisterCopies<'a> {
    pub key: RegisterKey,
    pub version: VersionId,
    pub copies: Vec<(&'a SourceDrive, OfflineRegister)>,
}

impl RegisterCopies<'_> {
    /// The entries on all drives, each with its drive's set.
    pub fn entries(&self) -> impl Iterator<Item = (SetIndex, &Entry)> {
        self.copies.iter().flat_map(|(drive, copy)| {
            copy.record.state.entries.iter().map(|held| (drive.set, &held.entry))
        })
    }
}

/// The registers of a range.
pub(crate) struct MergedRegisters<'a> {
    cursors: Vec<(&'a SourceDrive, Peekable<OfflineRegisters<'a>>)>,
}

impl<'a> MergedRegisters<'a> {
    pub fn new(drives: &'a SourceDrives, PrefixRange { start, end }: &PrefixRange) -> Self {
        let open = |drive: &'a SourceDrive| {
            let search = !drives.covers(drive.set, start, end);
            (drive, drive.reader.registers(start, end, search).peekable())
        };
        Self { cursors: drives.all.iter().map(open).collect() }
    }

    fn next_key(&mut self) -> Option<Bytes> {
        self.cursors.iter_mut().filter_map(|(_, cursor)| Some(&cursor.peek()?.key)).min().cloned()
    }
}

impl<'a> Iterator for MergedRegisters<'a> {
    type Item = RegisterCopies<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let encoded = self.next_key()?;
            let copies = self.cursors.iter_mut().filter_map(|(drive, cursor)| {
                Some((*drive, cursor.next_if(|copy| copy.key == encoded)?))
            });
            let copies = copies.collect();
            if let Ok((key, version)) = RegisterKey::decode_register(&encoded) {
                return Some(RegisterCopies { key, version, copies });
            }
            for (drive, _) in copies {
                drive.has_malformed_keys.set(true);
            }
        }
    }
}
