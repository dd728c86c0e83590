//! Seeded property tests of the formats, and fuzzing of everything that parses stored bytes.

use std::ops::Range;

use bytes::Bytes;
use holdfast_crypt::{
    CryptError, Envelope, Key, Mode, ObjectName,
    key_ring::{KeyVersionId, RingDocument, WrappedVersion, is_key_name},
    segments::{HEADER_BYTES, stored_len, stored_range},
    stream::{self, Decryptor, Encryptor},
};
use prost::Message;
use rand::{Rng, RngCore, SeedableRng, rngs::StdRng};

/// The plaintext in the first segment, and in each later one.
const FIRST: u64 = 65_480;
const LATER: u64 = 65_520;

const OBJECT: ObjectName<'_> = ObjectName { bucket: 7, key: b"photos/cat" };

fn key(byte: u8) -> Key {
    Key::from_slice(&[byte; 32]).unwrap()
}

fn random_bytes(random: &mut StdRng, size: u64) -> Vec<u8> {
    let mut bytes = vec![0; size as usize];
    random.fill_bytes(&mut bytes);
    bytes
}

/// Offsets at and next to the edges of the first segments.
fn edges() -> Vec<u64> {
    let around = [FIRST, FIRST + LATER, FIRST + 2 * LATER].map(|edge| [edge - 1, edge, edge + 1]);
    [0, 1].into_iter().chain(around.into_iter().flatten()).collect()
}

/// `bytes` in pieces of random lengths, some of them empty.
fn pieces<'a>(random: &mut StdRng, mut bytes: &'a [u8]) -> Vec<&'a [u8]> {
    let mut pieces = Vec::new();
    while !bytes.is_empty() {
        let longest = [1, 100, 70_000, 200_000][random.random_range(0..4)];
        let (piece, rest) = bytes.split_at(random.random_range(0..=longest).min(bytes.len()));
        pieces.push(piece);
        bytes = rest;
    }
    pieces
}

/// The header and the stored bytes.
fn encrypt(random: &mut StdRng, plain: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let hint = random.random::<bool>().then(|| random.random_range(0..300_000));
    let mut encryptor = Encryptor::new(&key(1), b"part", hint);
    let header = encryptor.header().to_vec();
    let mut stored = Vec::new();
    for mut piece in pieces(random, plain) {
        while let Some(segment) = encryptor.push(&mut piece) {
            stored.extend_from_slice(&segment);
        }
    }
    stored.extend_from_slice(&encryptor.finish());
    (header, stored)
}

fn decrypt(random: &mut StdRng, message: (&[u8], &[u8]), size: u64, range: Range<u64>) -> Vec<u8> {
    let (header, stored) = message;
    let needed = stored_range(size, &range);
    let mut decryptor = Decryptor::new(&key(1), b"part", header, size, range).unwrap();
    let mut plain = Vec::new();
    for mut piece in pieces(random, &stored[needed.start as usize..needed.end as usize]) {
        while let Some(bytes) = decryptor.push(&mut piece).unwrap() {
            plain.extend_from_slice(&bytes);
        }
        assert!(piece.is_empty(), "no stored byte is read in vain");
    }
    assert!(decryptor.is_done());
    plain
}

#[test]
fn every_range_around_segment_edges_decrypts() {
    let mut random = StdRng::seed_from_u64(1);
    for size in edges() {
        let plain = random_bytes(&mut random, size);
        let (header, stored) = encrypt(&mut random, &plain);
        assert_eq!(stored.len() as u64, size + 16 * (size + 40).div_ceil(65_520));
        assert_eq!(stored.len() as u64, stored_len(size));
        let mut offsets = edges();
        offsets.extend([random.random_range(0..=size), random.random_range(0..=size)]);
        for (&start, &end) in offsets.iter().flat_map(|a| offsets.iter().map(move |b| (a, b))) {
            if start <= end && end <= size {
                let read = decrypt(&mut random, (&header, &stored), size, start..end);
                assert!(read == plain[start as usize..end as usize], "{start}..{end} of {size}");
            }
        }
        let message = [header, stored].concat();
        assert!(stream::decrypt(&key(1), b"part", &message).unwrap() == plain, "{size}");
    }
}

/// Tink's Python package encrypted this message.
#[test]
fn a_message_from_tink_decrypts() {
    let message = hex::decode(include_str!("tink_message.txt").trim()).unwrap();
    assert_eq!(stream::decrypt(&key(1), b"part", &message).unwrap(), b"written by Tink");
}

/// INV-CRYPT-1.
#[test]
fn the_same_plaintext_never_has_the_same_ciphertext() {
    let [one, other] = [(); 2].map(|()| stream::encrypt(&key(1), b"", &[0; 64]));
    assert_ne!(one[1..33], other[1..33], "salts");
    assert_ne!(one[33..HEADER_BYTES], other[33..HEADER_BYTES], "nonce prefixes");
    assert_ne!(one[HEADER_BYTES..][..64], other[HEADER_BYTES..][..64]);
}

/// INV-CRYPT-2.
#[test]
fn changed_truncated_and_reordered_streams_are_rejected() {
    const SEGMENT: usize = 64 << 10;
    let mut random = StdRng::seed_from_u64(2);
    let plain = random_bytes(&mut random, FIRST + 3 * LATER);
    let message = stream::encrypt(&key(1), b"part", &plain);
    let open = |message: &[u8]| stream::decrypt(&key(1), b"part", message).map(drop);
    assert_eq!(open(&message), Ok(()));
    for at in (0..HEADER_BYTES).chain((0..50).map(|_| random.random_range(0..message.len()))) {
        let mut changed = message.clone();
        changed[at] ^= 1;
        assert!(open(&changed).is_err(), "byte {at}");
    }
    for segments in 1..4 {
        assert_eq!(open(&message[..segments * SEGMENT]), Err(CryptError::Authentication));
    }
    let segment = |index: usize| &message[index * SEGMENT..][..SEGMENT];
    for order in [&[0, 2, 1, 3][..], &[0, 1, 3], &[0, 1, 1, 3], &[0, 1, 2, 3, 3]] {
        let reordered: Vec<&[u8]> = order.iter().map(|index| segment(*index)).collect();
        assert_eq!(open(&reordered.concat()), Err(CryptError::Authentication), "{order:?}");
    }
    assert!(stream::decrypt(&key(2), b"part", &message).is_err());
    assert!(stream::decrypt(&key(1), b"other part", &message).is_err());
}

fn envelope() -> Envelope {
    let context = "e30=".to_owned();
    let empty = Envelope { mode: Mode::Kms.into(), context, ..Envelope::default() };
    empty.wrap(&key(1), OBJECT, &key(9))
}

#[test]
fn an_envelope_opens_only_for_its_key_object_mode_and_context() {
    let envelope = envelope();
    assert_eq!(envelope.open(&key(1), OBJECT).unwrap().expose(), key(9).expose());
    assert!(envelope.open(&key(2), OBJECT).is_err());
    assert!(envelope.open(&key(1), ObjectName { bucket: 8, ..OBJECT }).is_err());
    assert!(envelope.open(&key(1), ObjectName { key: b"photos/dog", ..OBJECT }).is_err());
    let other_mode = Envelope { mode: Mode::S3.into(), ..envelope.clone() };
    assert!(other_mode.open(&key(1), OBJECT).is_err());
    let shifted = Envelope { context: "30=".to_owned(), ..envelope };
    assert!(shifted.open(&key(1), OBJECT).is_err());
    assert!(shifted.open(&key(1), ObjectName { key: b"photos/cate", ..OBJECT }).is_err());
}

#[test]
fn keyed_etags_repeat_only_for_the_same_key_and_body() {
    let etag = key(1).keyed_etag("md5");
    assert_eq!((etag.len(), &etag), (32, &key(1).keyed_etag("md5")));
    assert_ne!(etag, key(2).keyed_etag("md5"));
    assert_ne!(etag, key(1).keyed_etag("other"));
    assert_eq!(format!("{:?}", key(1)), "Key(..)");
}

const RING: &str = concat!(
    r#"{"format":1,"root":"key:00","keys":{"a":{"current":"ffffffffffffffff","versions":["#,
    r#"{"id":"ffffffffffffffff","created_micros":5,"wrapped":"AQID"}]}}}"#,
);

#[test]
fn the_key_ring_has_a_fixed_format_and_refuses_inconsistent_documents() {
    let id = KeyVersionId(u64::MAX);
    let mut ring = RingDocument::new("key:00");
    for _ in 0..2 {
        ring.add("a", WrappedVersion::new(id, 5, vec![1, 2, 3]));
    }
    assert_eq!(ring.current("a"), None);
    ring.keys.get_mut("a").unwrap().current = Some(id);
    assert_eq!(ring.to_bytes().unwrap(), RING.as_bytes());
    assert_eq!(RingDocument::from_bytes(RING.as_bytes()).unwrap(), ring);
    for (good, bad) in [(":1,", ":3,"), (r#""a""#, r#""../a""#), ("ffff", "0000"), ("AQID", "?")] {
        assert!(RingDocument::from_bytes(RING.replacen(good, bad, 1).as_bytes()).is_err(), "{bad}");
    }
    ring.add("b", WrappedVersion::new(id, 5, Vec::new()));
    assert!(ring.to_bytes().is_err(), "two versions with one ID");
    assert!(is_key_name("my-key_1.a") && !is_key_name("") && !is_key_name(&"a".repeat(129)));
}

#[test]
fn a_ring_with_lost_versions_has_a_format_that_older_releases_refuse() {
    let mut ring = RingDocument::from_bytes(RING.as_bytes()).unwrap();
    ring.reset("key:01");
    let stored = String::from_utf8(ring.to_bytes().unwrap()).unwrap();
    assert!(stored.starts_with(r#"{"format":2,"root":"key:01""#), "{stored}");
    assert!(stored.contains(r#""wrapped":"AQID","root":"key:00","state":"lost""#), "{stored}");
    assert_eq!(RingDocument::from_bytes(stored.as_bytes()).unwrap().keys, ring.keys);
    ring.keys.get_mut("a").unwrap().current = Some(KeyVersionId(u64::MAX));
    assert!(ring.to_bytes().is_err(), "a lost version cannot be the current one");
}

fn mutate(random: &mut StdRng, valid: &[u8]) -> Vec<u8> {
    let mut bytes = valid.to_vec();
    for _ in 0..random.random_range(1..4) {
        let at = random.random_range(0..=bytes.len());
        match random.random_range(0..4) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, random.random()),
            2 if at < bytes.len() => drop(bytes.remove(at)),
            _ => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte = random.random()),
        }
    }
    bytes
}

#[test]
fn damaged_input_never_panics_and_never_yields_other_secrets() {
    let mut random = StdRng::seed_from_u64(3);
    let message = stream::encrypt(&key(1), b"", b"a short message");
    let envelope = envelope().encode_to_vec();
    for _ in 0..10_000 {
        let damaged = mutate(&mut random, &message);
        assert_eq!(stream::decrypt(&key(1), b"", &damaged).is_ok(), damaged == message);
        let header = mutate(&mut random, &message[..HEADER_BYTES]);
        let size = random.random::<u64>() >> random.random_range(0..64);
        if let Ok(mut decryptor) = Decryptor::new(&key(1), b"", &header, size, size / 2..size) {
            assert!(!matches!(decryptor.push(&mut &[0; 100][..]), Ok(Some(_))));
        }
        if let Ok(envelope) = Envelope::decode(Bytes::from(mutate(&mut random, &envelope)))
            && let Ok(opened) = envelope.open(&key(1), OBJECT)
        {
            assert_eq!(opened.expose(), key(9).expose());
        }
        if let Ok(ring) = RingDocument::from_bytes(&mutate(&mut random, RING.as_bytes())) {
            assert_eq!(RingDocument::from_bytes(&ring.to_bytes().unwrap()), Ok(ring));
        }
    }
}
