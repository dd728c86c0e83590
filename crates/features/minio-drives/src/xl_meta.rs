//! Parses `xl.meta`, one drive's list of the versions of a key. This module does no I/O.

use std::{collections::BTreeMap, ops::RangeInclusive};

use rmpv::ValueRef;
use xxhash_rust::xxh64::xxh64;

use crate::{
    MinioError,
    msgpack::{bytes, entries, field, items, pairs, take, take_binary},
};

pub(crate) const METADATA_FILE: &str = "xl.meta";

/// Stands for the slash at the end of a key.
pub(crate) const DIRECTORY_SUFFIX: &str = "__XLDIR__";

/// MinIO has used blocks of 1 MiB and of 10 MiB. One block is held in memory.
const BLOCK_BYTES_MAX: u64 = 16 << 20;

/// An erasure set has at most 16 drives.
const SHARDS_MAX: u64 = 16;

/// A single PUT to MinIO can have 5 TiB, and an upload 10,000 parts.
const PART_BYTES_MAX: u64 = 8 << 40;
const PARTS_MAX: usize = 10_000;

/// What drives must agree on for their shards to belong together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct XlIdentity {
    pub(crate) modified_nanos: u64,
    pub(crate) id: u128,
    /// `None` for a delete marker.
    pub(crate) coding: Option<XlCoding>,
}

/// How the bytes of a version are stored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct XlCoding {
    pub(crate) data_dir: u128,
    pub(crate) data_shards: usize,
    pub(crate) parity_shards: usize,
    pub(crate) block_bytes: u64,
    pub(crate) is_compressed: bool,
    pub(crate) parts: Vec<XlPart>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct XlPart {
    pub(crate) number: u64,
    pub(crate) stored_bytes: u64,
    /// The part's size before compression.
    pub(crate) plain_bytes: u64,
}

/// A version as one drive has it.
#[derive(Debug)]
pub(crate) struct XlVersion {
    pub(crate) identity: XlIdentity,
    pub(crate) metadata: BTreeMap<String, Vec<u8>>,
    /// Why it cannot be imported even if all drives agree.
    pub(crate) obstacle: Option<MinioError>,
    /// The index of this drive's shard, counted from 0.
    pub(crate) shard_index: usize,
    /// Where the shard starts in `xl.meta`, if it is stored there.
    pub(crate) inline_offset: Option<u64>,
}

/// `slot` is the position of the file's drive in its set.
pub(crate) fn parse(file: &[u8], slot: usize) -> Result<Vec<XlVersion>, MinioError> {
    let rest = file.strip_prefix(b"XL2 ").ok_or_else(|| MinioError::malformed("file header"))?;
    let Some((&[1, 0, minor @ (2 | 3), 0], mut rest)) = rest.split_first_chunk::<4>() else {
        return Err(other_release());
    };
    let mut block = take_binary(&mut rest)?;
    if take(&mut rest)?.as_u64() != Some(xxh64(block, 0) & u64::from(u32::MAX)) {
        return Err(MinioError::Unreadable("checksum mismatch".to_owned()));
    }
    let inline = inline_offsets(file, rest);
    if minor == 2 {
        let map = take(&mut block)?;
        let ValueRef::Array(list) = field(&map, "Versions") else {
            return Err(MinioError::malformed("Versions"));
        };
        // This format appends new versions, so the last of those with equal times is the newest.
        let versions = list.iter().rev().map(|entry| parse_version(entry, &inline, slot));
        return versions.filter_map(Result::transpose).collect();
    }
    // The headers of versions differ between releases, and only repeat what follows them.
    let _header_version = take(&mut block)?;
    if !matches!(take(&mut block)?.as_u64(), Some(1..=3)) {
        return Err(other_release());
    }
    let count = take(&mut block)?.as_u64().ok_or_else(|| MinioError::malformed("count"))?;
    let mut versions = Vec::new();
    for _ in 0..count {
        let _header = take_binary(&mut block)?;
        versions.extend(parse_version(&take(&mut take_binary(&mut block)?)?, &inline, slot)?);
    }
    Ok(versions)
}

fn other_release() -> MinioError {
    MinioError::Unsupported("it is in the format of an unsupported MinIO release".to_owned())
}

/// The offset in `file` of each inline shard, by name. `section` is the part of the file with those
/// shards, which the file's checksum does not cover. Damage there loses only the shards, not the
/// metadata.
fn inline_offsets(file: &[u8], section: &[u8]) -> BTreeMap<Vec<u8>, u64> {
    let map = take(&mut section.get(1..).unwrap_or_default()).unwrap_or(ValueRef::Nil);
    let offsets = entries(&map).iter().filter_map(|(name, shard)| {
        let ValueRef::Binary(shard) = shard else { return None };
        Some((bytes(name).to_vec(), (shard.as_ptr().addr() - file.as_ptr().addr()) as u64))
    });
    offsets.collect()
}

/// Returns `None` for an entry that only reminds MinIO to delete something in a tier.
fn parse_version(
    entry: &ValueRef<'_>,
    inline: &BTreeMap<Vec<u8>, u64>,
    slot: usize,
) -> Result<Option<XlVersion>, MinioError> {
    let (map, is_object) = match field(entry, "Type").as_u64() {
        Some(1) => (field(entry, "V2Obj"), true),
        Some(2) => (field(entry, "DelObj"), false),
        _ => return Err(other_release()),
    };
    let internal = pairs(field(map, "MetaSys"));
    let find = |word: &str| {
        let entry = internal.iter().find(|(name, _)| name.to_ascii_lowercase().contains(word));
        entry.map(|(_, value)| value.as_slice())
    };
    if !is_object && find("free-version").is_some() {
        return Ok(None);
    }
    let id = uuid(map, "ID")?;
    let coding = is_object.then(|| parse_coding(map, find("compression").is_some())).transpose()?;
    let shard_index = coding.as_ref().map_or(Ok(0), |coding| shard_index(map, coding, slot))?;
    let unsupported = |why: &str| Some(MinioError::Unsupported(why.to_owned()));
    let obstacle = if find("purgestatus").is_some_and(|status| !status.is_empty()) {
        Some(MinioError::Leftover("its deletion was waiting to be replicated".to_owned()))
    } else if find("server-side-encryption").is_some() {
        unsupported("it is encrypted")
    } else if find("transition-status").is_some_and(|status| status == b"complete") {
        unsupported("its data is in a remote tier")
    } else {
        None
    };
    // The first builds with inline shards named them after the data directory.
    let offset_of = |name: u128| inline.get(format_id(name).as_bytes()).copied();
    let data_dir = coding.as_ref().map(|coding| coding.data_dir).filter(|dir| *dir != 0);
    let inline_offset = offset_of(id).or_else(|| offset_of(data_dir?));
    Ok(Some(XlVersion {
        identity: XlIdentity { modified_nanos: number(map, "MTime", 0..=u64::MAX)?, id, coding },
        metadata: pairs(field(map, "MetaUsr")),
        obstacle,
        shard_index,
        inline_offset,
    }))
}

fn parse_coding(map: &ValueRef<'_>, is_compressed: bool) -> Result<XlCoding, MinioError> {
    if ["EcAlgo", "CSumAlgo"].iter().any(|name| field(map, name).as_u64() != Some(1)) {
        return Err(other_release());
    }
    let item = |name: &str, at: usize| {
        let value = items(field(map, name)).get(at).and_then(ValueRef::as_u64);
        value.filter(|value| *value <= PART_BYTES_MAX).ok_or_else(|| MinioError::malformed(name))
    };
    let mut parts = Vec::new();
    for at in 0..items(field(map, "PartNums")).len().min(PARTS_MAX) {
        let stored_bytes = item("PartSizes", at)?;
        let plain_bytes = if is_compressed { item("PartASizes", at)? } else { stored_bytes };
        parts.push(XlPart { number: item("PartNums", at)?, stored_bytes, plain_bytes });
    }
    let total: u64 = parts.iter().map(|part| part.stored_bytes).sum();
    number(map, "Size", total..=total)?;
    Ok(XlCoding {
        data_dir: uuid(map, "DDir")?,
        data_shards: number(map, "EcM", 1..=SHARDS_MAX)? as usize,
        parity_shards: number(map, "EcN", 0..=SHARDS_MAX)? as usize,
        block_bytes: number(map, "EcBSize", 1..=BLOCK_BYTES_MAX)?,
        is_compressed,
        parts,
    })
}

/// Finds the index of the drive's shard in `EcDist`. `EcIndex` cannot be used, because a copy of an
/// object onto itself overwrites that field with the drive's position in its set.
fn shard_index(map: &ValueRef<'_>, coding: &XlCoding, slot: usize) -> Result<usize, MinioError> {
    let valid = 1..=(coding.data_shards + coding.parity_shards) as u64;
    match items(field(map, "EcDist")).get(slot).and_then(ValueRef::as_u64) {
        Some(number) if valid.contains(&number) => Ok(number as usize - 1),
        _ => Err(MinioError::malformed("EcDist")),
    }
}

fn number(map: &ValueRef<'_>, name: &str, valid: RangeInclusive<u64>) -> Result<u64, MinioError> {
    let value = field(map, name).as_u64().filter(|value| valid.contains(value));
    value.ok_or_else(|| MinioError::malformed(name))
}

fn uuid(map: &ValueRef<'_>, name: &str) -> Result<u128, MinioError> {
    let raw = bytes(field(map, name)).try_into();
    raw.map(u128::from_be_bytes).map_err(|_| MinioError::malformed(name))
}

/// A UUID with hyphens, or `null` for zero.
pub(crate) fn format_id(id: u128) -> String {
    if id == 0 {
        return "null".to_owned();
    }
    let hex = format!("{id:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
