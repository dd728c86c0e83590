//! The stored format: round trips, corruption, key rotation and large directories.

use std::time::Instant;

use holdfast_iam::directory::{
    Change, Directory, DirectoryError, SealingKey, SealingKeys, Secret,
    export_import::{
        ExportFiles, ExportedGroup, ExportedKey, ExportedUser, Import, Mapping, export,
    },
};
use holdfast_types::ClusterLevel;
use xxhash_rust::xxh3::xxh3_128;

use crate::support::*;

fn read(bytes: &[u8], keys: &SealingKeys) -> Result<Directory, DirectoryError> {
    Directory::read(bytes, keys, &[ROOT])
}

/// Recomputes the checksum at the end of `bytes`.
fn summed(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.truncate(bytes.len() - 16);
    let sum = xxh3_128(&bytes);
    bytes.extend(sum.to_be_bytes());
    bytes
}

/// A directory survives a round trip, and its secrets are not stored in plain text. Changing one
/// secret does not encrypt the others again.
#[test]
fn written_and_read() {
    let directory = cluster();
    let bytes = to_bytes(&directory);
    let mut again = read(&bytes, &keys()).expect("read");
    assert!(export(&again) == export(&directory));
    let (before, after) = (directory.key("alice-limited"), again.key("alice-limited"));
    assert_eq!(format!("{before:?}"), format!("{after:?}"));
    assert_eq!(
        again.to_bytes(&keys(), ClusterLevel::NEWEST, &mut |_| panic!("no secret is new")),
        bytes
    );

    again.change(put_user("bob", Some("bob's new secret"), None), NOW).expect("changed");
    let mut drawn = 0;
    again.to_bytes(&keys(), ClusterLevel::NEWEST, &mut |nonce| drawn += nonce.len());
    assert_eq!(drawn, 12);
    for secret in ["alice's secret", "secret of root-key"] {
        let is_there = bytes.windows(secret.len()).any(|at| at == secret.as_bytes());
        assert!(!is_there, "{secret} is stored in clear");
    }
}

/// Every flipped bit and every truncation is detected.
#[test]
fn damaged_bytes() {
    let bytes = to_bytes(&cluster());
    for at in 0..bytes.len() {
        for bit in 0..8 {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << bit;
            let expected = if at < 7 { DirectoryError::Foreign } else { DirectoryError::Damaged };
            assert_eq!(read(&damaged, &keys()).err(), Some(expected), "byte {at}, bit {bit}");
        }
        let error = read(&bytes[..at], &keys()).err();
        let is_reported = matches!(error, Some(DirectoryError::Foreign | DirectoryError::Damaged));
        assert!(is_reported, "cut at {at}: {error:?}");
    }
}

/// A newer format version is refused with the advice to upgrade.
#[test]
fn newer_forms() {
    let mut bytes = to_bytes(&cluster());
    bytes[7] = 6;
    let error = read(&summed(bytes), &keys()).expect_err("it is newer");
    assert_eq!(error, DirectoryError::Newer { version: 6 });
    assert!(error.to_string().contains("upgrade this node"), "{error}");
}

/// The cluster secret can be rotated in steps, with nodes one step apart reading each other's
/// writes. A wrong secret is distinguished from corruption.
#[test]
fn other_cluster_secrets() {
    let [old, new] = [b"old secret", b"new secret"].map(|secret| SealingKey::of_secret(secret));
    let keys = |current: &SealingKey, earlier: &[&SealingKey]| SealingKeys {
        current: current.clone(),
        earlier: earlier.iter().map(|&key| key.clone()).collect(),
    };
    let steps = [keys(&old, &[]), keys(&old, &[&new]), keys(&new, &[&old]), keys(&new, &[])];
    let directory = cluster();
    let written =
        steps.each_ref().map(|step| directory.to_bytes(step, ClusterLevel::NEWEST, &mut random(1)));
    for (writer, reader) in [(0, 0), (0, 1), (1, 0), (1, 2), (2, 1), (2, 2), (2, 3), (3, 3)] {
        let read = read(&written[writer], &steps[reader]);
        assert!(export(&read.expect("read")) == export(&directory), "{writer} to {reader}");
    }
    for (writer, reader) in [(0, 3), (3, 0), (2, 0)] {
        let error = read(&written[writer], &steps[reader]).expect_err("another secret");
        assert_eq!(error, DirectoryError::OtherSecret);
    }
    // A node that has both keys encrypts everything with the new one when it writes.
    let again = read(&written[0], &steps[2]).expect("read").to_bytes(
        &steps[2],
        ClusterLevel::NEWEST,
        &mut random(2),
    );
    assert!(export(&read(&again, &steps[3]).expect("read")) == export(&directory));
}

/// An encrypted secret is bound to its user. Swapping two users' secrets is detected even with a
/// valid checksum.
#[test]
fn exchanged_secrets() {
    let mut directory = Directory::new(&[ROOT]);
    for user in ["anna", "emma"] {
        directory.change(put_user(user, Some("eight bytes"), None), NOW).expect("changed");
    }
    let mut bytes = to_bytes(&directory);
    let at = |name: &str| {
        let found = bytes.windows(4).position(|at| at == name.as_bytes());
        // The secret follows the name and a length byte.
        found.expect("the name is there") + 5
    };
    let (anna, emma, length) = (at("anna"), at("emma"), 12 + 11 + 16);
    assert_eq!(usize::from(bytes[anna - 1]), length);
    let of_anna = bytes[anna..anna + length].to_vec();
    bytes.copy_within(emma..emma + length, anna);
    bytes[emma..emma + length].copy_from_slice(&of_anna);
    let error = read(&summed(bytes), &keys()).expect_err("exchanged");
    assert_eq!(error.to_string(), "read users: cannot decrypt the secret key of `anna`");
}

/// Storing, reading and changing a directory is fast with 10,000 users, each with a policy, a group
/// and a key. Times are checked only in optimised builds, as the best of several runs and with a
/// tenfold margin for busy machines.
#[test]
fn ten_thousand_users() {
    let times = if cfg!(debug_assertions) { 1 } else { 9 };
    let timed = |name: &str, micros_max: u128, work: &dyn Fn()| {
        let once = || {
            let begin = Instant::now();
            work();
            begin.elapsed()
        };
        let took = std::iter::repeat_with(once).take(times).min().expect("at least once");
        println!("{name}: {took:?}");
        assert!(cfg!(debug_assertions) || took.as_micros() < micros_max * 10, "{name}: {took:?}");
    };
    let import = Import { files: many(10_000), roots: Vec::new() };
    let mut directory = Directory::new(&[ROOT]);
    directory.import(&import, NOW).expect("imported");
    assert_eq!((directory.users().len(), directory.keys().len()), (10_000, 10_000));
    let bytes = to_bytes(&directory);
    println!("stored: {} bytes", bytes.len());
    assert!(bytes.len() < 4_000_000, "{} bytes", bytes.len());

    let directory = read(&bytes, &keys()).expect("read");
    let change = |change: Change| drop(directory.clone().change(change, NOW).expect("changed"));
    timed("read", 100_000, &|| drop(read(&bytes, &keys())));
    timed("change a user", 10_000, &|| change(put_user("user-0007", None, Some(false))));
    timed("remove a user", 10_000, &|| change(Change::RemoveUser { user: "user-0007".into() }));
    timed("write", 10_000, &|| drop(to_bytes(&directory)));
    let names: Vec<String> = numbered(10_000, "AKIA000000000000").collect();
    timed("10,000 callers", 2_000, &|| {
        for access_key in &names {
            std::hint::black_box(directory.caller(access_key, NOW));
        }
    });
    timed("one caller 10,000 times", 2_000, &|| {
        for _ in &names {
            std::hint::black_box(directory.caller(&names[7], NOW));
        }
    });
}

/// The export of a cluster with `count` users.
fn many(count: usize) -> ExportFiles {
    let mut files = ExportFiles::default();
    let team = ExportedGroup { members: numbered(count, "user-").collect(), ..Default::default() };
    files.groups.insert("team".into(), team);
    for (user, access_key) in numbered(count, "user-").zip(numbered(count, "AKIA000000000000")) {
        let secret_key = Secret::new(format!("{access_key:x<40}"));
        let of_user = ExportedUser { secret_key: secret_key.clone(), ..Default::default() };
        let mapping = Mapping { policy: "readwrite".into(), ..Default::default() };
        let key = ExportedKey { parent: user.clone(), secret_key, ..Default::default() };
        files.users.insert(user.clone(), of_user);
        files.user_policies.insert(user, mapping);
        files.keys.insert(access_key, key);
    }
    files
}

fn numbered(count: usize, name: &str) -> impl Iterator<Item = String> {
    (0..count).map(move |at| format!("{name}{at:04}"))
}
