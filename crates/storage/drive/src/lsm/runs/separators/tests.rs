//! Tests of separators, in memory and in the file.

use std::collections::BTreeSet;

use holdfast_types::{
    BucketId, RegisterKey, VersionId,
    seam::{Random, SeededRandom},
};

use super::*;

fn name(random: &SeededRandom) -> Vec<u8> {
    // Names contain zeros and 0xff, which matter for escaping, and are often prefixes of each
    // other.
    let byte = || [0, 1, 0x61, 0x62, 0xff][(random.next_u64() % 5) as usize];
    (0..random.next_u64() % 7).map(|_| byte()).collect()
}

fn keys(random: &SeededRandom, count: usize) -> Vec<Vec<u8>> {
    let bucket = || BucketId(u128::from(random.next_u64() % 3));
    let version = || VersionId(u128::from(random.next_u64() % 2));
    let key = |_| RegisterKey::object(bucket(), name(random)).encode_register(version());
    let mut keys: BTreeSet<Vec<u8>> = (0..count).map(key).collect();
    keys.extend((0..count / 4).map(|_| [&[0x81][..], &name(random)].concat()));
    keys.into_iter().collect()
}

/// A separator is above the previous block's last key, and at most its own block's first key. It is
/// usually shorter than that key, and the separator of a register decodes as a register key.
#[test]
fn a_separator_is_between_two_blocks() {
    let keys = keys(&SeededRandom::new(3), 4_000);
    let mut shorter = 0;
    for two in keys.windows(2) {
        let separator = separator_key(&two[0], &two[1]);
        assert!(two[0] < separator && separator <= two[1], "{two:?}: {separator:?}");
        let is_register = two[1][0] == 1;
        assert!(!is_register || RegisterKey::decode(&mut Reader::new(&separator)).is_ok());
        shorter += usize::from(separator.len() < two[1].len());
    }
    assert!(shorter > keys.len() / 2, "{shorter} of {}", keys.len());
}

/// Separators find the same block as a sorted list, and read back unchanged from pieces of any
/// length. The test uses counts around the size of a group, and looks up each key and its
/// neighbours.
#[test]
fn separators_find_their_blocks() {
    let random = SeededRandom::new(5);
    for count in [1, 2, 15, 16, 17, 100, 400] {
        let keys = keys(&random, count);
        let mut writer = SeparatorsWriter::default();
        keys.iter().enumerate().for_each(|(n, key)| {
            writer.push(100 + n as u32, key, Ballot::ZERO);
        });
        let mut file = Vec::new();
        let written: Result<(), ()> = writer.write(b"the last", |piece| {
            file.extend_from_slice(piece);
            Ok(())
        });
        written.unwrap();
        for piece in [1, 7, 100, SEPARATOR_BYTES_MAX + 1, 100_000] {
            let mut reader = SeparatorsReader::new(keys.len() as u64);
            file.chunks(piece).for_each(|piece| reader.take(piece).unwrap());
            let read = reader.finish(writer.separators.end).unwrap();
            assert_eq!(
                (&read.bytes, &read.groups),
                (&writer.separators.bytes, &writer.separators.groups)
            );
        }
        let separators = &writer.separators;
        for (n, key) in keys.iter().enumerate() {
            assert_eq!(separators.key(n).as_deref(), Some(&key[..]));
            let before: u64 = (0..n as u64).map(|n| 100 + n).sum();
            let at = BlockAt { offset: before, len: 100 + n as u32 };
            assert_eq!(separators.block_at(n), Some(at));
            let above = [&key[..], &[0]].concat();
            for near in [key.clone(), above, key[..key.len() - 1].to_vec()] {
                assert_eq!(separators.upto(&near), keys.partition_point(|key| *key <= near));
            }
        }
        assert_eq!((separators.key(keys.len()), separators.upto(&[])), (None, 0));
        assert_eq!(separators.block_at(keys.len()), None);
    }
}

/// Separators are rejected if they are truncated, or if the block count or the end offset is wrong.
#[test]
fn truncated_separators_are_rejected() {
    let mut writer = SeparatorsWriter::default();
    (0..20_u8).for_each(|n| writer.push(50, &[0x81, n], Ballot::ZERO));
    let mut file = Vec::new();
    let written: Result<(), ()> = writer.write(&[0x81, 99], |piece| {
        file.extend_from_slice(piece);
        Ok(())
    });
    written.unwrap();
    let read = |bytes: &[u8], count, end| {
        let mut reader = SeparatorsReader::new(count);
        reader.take(bytes).and_then(|()| reader.finish(end))
    };
    assert!(read(&file, 20, 1_000).is_ok());
    assert!((0..file.len()).all(|cut| read(&file[..cut], 20, 1_000).is_err()));
    assert!(read(&file, 19, 950).is_err() && read(&file, 21, 1_000).is_err());
    assert!(read(&file, 20, 1_001).is_err());
}

/// Separators whose keys do not ascend are rejected, even if the two keys arrive in separate
/// pieces.
#[test]
fn separators_must_ascend() {
    let keys: [&[u8]; 5] = [b"a", b"alike begin", b"alike beginning", b"alike begun", b"b"];
    for (one, two) in keys.iter().flat_map(|one| keys.map(|two| (*one, two))) {
        let mut reader = SeparatorsReader::new(2);
        let taken = [(0, one), (50, two)].map(|(offset, key)| {
            let mut separator = Writer::new();
            [offset, 50].into_iter().for_each(|number| separator.varint(number));
            separator.blob(key);
            Ballot::ZERO.encode(&mut separator);
            reader.take(&separator.into_bytes()).is_ok()
        });
        assert_eq!(taken, [true, one < two], "{one:?}, {two:?}");
    }
}
