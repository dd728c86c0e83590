//! Writes an input to three drives in MinIO's format, with valid checksums, and reads them.
//!
//! The fields are the kind of input, the object's stored bytes, and the metadata of two versions.

use std::{fs, io::Write as _, path::Path};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use highway::{HighwayHash as _, HighwayHasher, Key};
use holdfast_minio_drives::{MinioDrives, MinioIdentities, MinioVersion};
use reed_solomon_erasure::galois_8::ReedSolomon;
use rmpv::Value;
use xxhash_rust::xxh64::xxh64;

use crate::input::{fields, join};

const HASH_KEY: [u64; 4] =
    [0xcd8a_238e_fa34_e74b, 0x5285_96bb_e683_3e26, 0x1444_9fa3_5d93_0f04, 0xa036_de22_139d_e097];
const BLOCK_BYTES: usize = 512;

/// The size of the compressed object before compression.
const PLAIN_BYTES: usize = 600;

pub(crate) fn parse(input: &[u8]) -> bool {
    let [kind, data, first, second] = fields(input);
    let path = match kind {
        b"1.2" | b"1.3" | b"file" | b"s2" | b"format" => "bucket/key",
        b"pools" => ".minio.sys/pool.bin",
        b"settings" => ".minio.sys/buckets/bucket/.metadata.bin",
        b"user" => ".minio.sys/config/iam/users/ann/identity.json",
        b"key" => ".minio.sys/config/iam/service-accounts/key/identity.json",
        _ => return false,
    };
    let top = tempfile::tempdir().expect("a temporary directory");
    let valid = version(data.len(), kind == b"s2");
    // Half of the inputs lack the first drive, so that its shard must be reconstructed.
    for (slot, shard) in shards(data).iter().enumerate().skip(input.len() % 2) {
        let file = match kind {
            b"file" => first.to_vec(),
            b"1.2" => xl_meta(2, first, shard),
            b"1.3" if slot == 0 => xl_meta(3, &version_list(&[second]), shard),
            b"1.3" => xl_meta(3, &version_list(&[first, second]), shard),
            _ => xl_meta(3, &version_list(&[&valid]), shard),
        };
        let drive = top.path().join(slot.to_string());
        let format = if kind == b"format" && slot == 2 { data.to_vec() } else { format(slot) };
        write(&drive.join(".minio.sys"), "format.json", &format);
        write(&drive.join(path), "xl.meta", &file);
    }
    let Ok(drives) = MinioDrives::open(&[top.path().to_owned()]) else { return false };
    match kind {
        b"pools" => drives.pool_doubt.is_none(),
        b"settings" => drives.bucket_settings("bucket").is_ok(),
        b"user" | b"key" => MinioIdentities::read(&drives, "password").is_ok(),
        _ => {
            let found = drives.key("bucket", "key");
            found.versions.iter().filter(|it| !read(it)).count() + found.problems.len() == 0
        }
    }
}

/// A body has the size that its version states, and a range has the same bytes as the body.
fn read(version: &MinioVersion) -> bool {
    let size = version.size().min(2 << 20);
    let read_from = |start| version.read(start..size).collect::<Result<Vec<_>, _>>();
    let tail = read_from(size / 2).map(|chunks| chunks.concat());
    let Ok(body) = read_from(0).map(|chunks| chunks.concat()) else { return false };
    assert_eq!(body.len() as u64, size);
    assert_eq!(tail.as_deref(), Ok(&body[body.len() / 2..]));
    // Like an import, check the parity only after all stored bytes were read.
    if version.compressed_parts().into_iter().flatten().all(|chunk| chunk.is_ok()) {
        let _ = version.check_parity();
    }
    true
}

fn write(directory: &Path, name: &str, bytes: &[u8]) {
    fs::create_dir_all(directory).expect("it is writable");
    fs::write(directory.join(name), bytes).expect("it is writable");
}

fn format(slot: usize) -> Vec<u8> {
    format!(r#"{{"format":"xl","id":"a","xl":{{"this":"{slot}","sets":[["0","1","2"]]}}}}"#).into()
}

/// Two data shards and a parity shard, with a checksum before each block.
fn shards(data: &[u8]) -> [Vec<u8>; 3] {
    let code = ReedSolomon::new(2, 1).expect("a valid code");
    let mut shards: [Vec<u8>; 3] = Default::default();
    for block in data.chunks(BLOCK_BYTES) {
        let length = block.len().div_ceil(2);
        let mut padded = block.to_vec();
        padded.resize(3 * length, 0);
        code.encode(Vec::from_iter(padded.chunks_mut(length))).expect("equal lengths");
        for (shard, piece) in shards.iter_mut().zip(padded.chunks(length)) {
            let hash = HighwayHasher::new(Key(HASH_KEY)).hash256(piece).map(u64::to_le_bytes);
            shard.extend([hash.as_flattened(), piece].concat());
        }
    }
    shards
}

fn pack(value: impl Into<Value>) -> Vec<u8> {
    let mut bytes = Vec::new();
    rmpv::encode::write_value(&mut bytes, &value.into()).expect("it is in memory");
    bytes
}

fn map<const COUNT: usize>(entries: [(&str, Value); COUNT]) -> Value {
    Value::Map(entries.map(|(name, value)| (name.into(), value)).into())
}

fn xl_meta(minor: u8, block: &[u8], shard: &[u8]) -> Vec<u8> {
    let checksum = pack(xxh64(block, 0) as u32);
    let inline = pack(map([("null", shard.into())]));
    [b"XL2 ".to_vec(), vec![1, 0, minor, 0], pack(block), checksum, vec![1], inline].concat()
}

fn version_list(versions: &[&[u8]]) -> Vec<u8> {
    let entries = versions.iter().map(|version| [pack(&b""[..]), pack(*version)].concat());
    [vec![3, 3, versions.len() as u8], Vec::from_iter(entries).concat()].concat()
}

fn version(stored_bytes: usize, is_compressed: bool) -> Vec<u8> {
    let list = |numbers: &[usize]| Value::Array(numbers.iter().map(|it| (*it).into()).collect());
    let note = if is_compressed { "x-minio-internal-compression" } else { "transition-status" };
    let object = map([
        ("ID", Value::Binary(vec![0; 16])),
        ("DDir", Value::Binary(vec![1; 16])),
        ("EcAlgo", 1.into()),
        ("CSumAlgo", 1.into()),
        ("EcM", 2.into()),
        ("EcN", 1.into()),
        ("EcBSize", BLOCK_BYTES.into()),
        ("EcDist", list(&[1, 2, 3])),
        ("PartNums", list(&[1])),
        ("PartSizes", list(&[stored_bytes])),
        ("PartASizes", list(&[PLAIN_BYTES])),
        ("Size", stored_bytes.into()),
        ("MTime", (1_u64 << 60).into()),
        ("MetaSys", map([(note, "anything".into())])),
        ("MetaUsr", map([("etag", "1".into())])),
    ]);
    pack(map([("Type", 1.into()), ("V2Obj", object)]))
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let plain = b"abc".repeat(PLAIN_BYTES / 3);
    let mut s2 = Vec::new();
    let mut writer = minlz::Writer::new(&mut s2);
    writer.write_all(&plain).and_then(|()| writer.flush()).expect("it is in memory");
    drop(writer);
    let object = version(PLAIN_BYTES, false);
    let marker = map([("ID", Value::Binary(vec![2; 16])), ("MTime", 1.into())]);
    let marker = pack(map([("Type", 2.into()), ("DelObj", marker)]));
    let document = |value| [vec![1, 0, 1, 0], pack(value)].concat();
    let pool = map([("cl", "/a".into()), ("dec", map([("cmp", false.into())]))]);
    let settings = map([("Created", Value::Ext(5, vec![0; 12])), ("QuotaConfigJSON", "{}".into())]);
    let claims = BASE64_URL_SAFE_NO_PAD.encode(r#"{"sessionPolicy":"e30="}"#);
    let key = serde_json::json!({"credentials": {
        "secretKey": "s", "status": "on", "parentUser": "a", "sessionToken": format!(".{claims}."),
    }});
    vec![
        join(&[b"1.3", &plain, &object, &marker]),
        join(&[b"1.3", &s2, &marker, &version(s2.len(), true)]),
        join(&[b"1.2", b"abc", &[b"\x81\xa8Versions\x91".to_vec(), version(3, false)].concat()]),
        join(&[b"file", b"", &xl_meta(3, &version_list(&[&version(2, false)]), &shards(b"aa")[0])]),
        join(&[b"s2", &s2]),
        join(&[b"format", &format(2)]),
        join(&[b"pools", &document(map([("pls", Value::Array(vec![pool]))]))]),
        join(&[b"settings", &document(settings)]),
        join(&[b"user", key.to_string().as_bytes()]),
        join(&[b"key", key.to_string().as_bytes()]),
    ]
}
