//! Malformed stored bytes with a valid checksum, tokens and archives must not make a parser panic
//! or allocate much more than their length. Valid inputs are mutated with a fixed seed. Set
//! `HOLDFAST_FUZZ_ROUNDS=1000000` for a long run, and `HOLDFAST_FUZZ_ONLY=token` to limit that to
//! one parser.

use std::collections::BTreeMap;

use holdfast_iam::directory::{
    Change, Directory, NewKey, Parent, SealingKeys, Secret, UserOrGroup,
    export_import::{Import, export},
    sessions::{SessionRequest, issue, open},
};
use holdfast_types::mutant::{CountingAllocator, fuzz_parser};
use xxhash_rust::xxh3::xxh3_128;

const NOW: u64 = 1_700_000_000_000_000;
const ROUNDS: usize = 5_000;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn keys() -> SealingKeys {
    SealingKeys::of_secret(b"a cluster secret")
}

fn cluster() -> Directory {
    const POLICY: &str = r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:*",
        "Resource":"*","Condition":{"StringLike":{"aws:username":["a*","b*"]}}}}"#;
    let mut directory = Directory::new(&["admin"]);
    let key = NewKey {
        parent: Parent::user("alice"),
        access_key: "alice-key".into(),
        secret: Secret::new("a key's secret"),
        policy: Some(POLICY.into()),
        name: "name".into(),
        description: "description".into(),
        expires_micros: 0,
        is_enabled: true,
    };
    for change in [
        Change::PutPolicy { policy: "own".into(), text: POLICY.into() },
        Change::PutUser {
            user: "alice".into(),
            secret: Some(Secret::new("alice's secret")),
            is_enabled: None,
        },
        Change::AddMembers { group: "team".into(), users: vec!["alice".into()] },
        Change::Attach { holder: UserOrGroup::Group("team".into()), policies: vec!["own".into()] },
        Change::AddKey(key),
        Change::EndSessions { parent: Parent::Root, before_micros: NOW },
    ] {
        directory.change(change, NOW).expect("changed");
    }
    directory
}

#[test]
fn stored_directories() {
    let directories = [Directory::new(&["admin"]), cluster()];
    let stored = directories.map(|directory| {
        let mut bytes = directory.to_bytes(&keys(), &mut |nonce| nonce.fill(7));
        bytes.truncate(bytes.len() - 16);
        bytes
    });
    fuzz_parser("directory", ROUNDS, &stored, |bytes| {
        let sum = xxh3_128(bytes).to_be_bytes();
        let read = Directory::read(&[bytes, &sum].concat(), &keys(), &["admin"]);
        // Whatever was read can be used and written again.
        read.map(|read| {
            read.caller("alice-key", NOW).map(|caller| caller.policies.iter().count());
            let again = read.to_bytes(&keys(), &mut |nonce| nonce.fill(7));
            assert!(Directory::read(&again, &keys(), &["admin"]).is_ok());
        })
        .is_ok()
    });
}

#[test]
fn tokens() {
    let directory = cluster();
    let request = |parent, policy: Option<&str>| SessionRequest {
        parent,
        policy: policy.map(str::to_owned),
        policies: vec!["own".into()],
        claims: BTreeMap::from([("jwt:sub".into(), "x".into())]),
        issued_micros: NOW,
        expires_micros: NOW + 3_600_000_000,
    };
    let policy = directory.policy("own").map(|named| named.policy.text());
    let requests = [request(Parent::Root, None), request(Parent::Federated("x/y".into()), policy)];
    let sessions = requests.map(|request| {
        issue(&directory, &keys(), &request, &mut |bytes| bytes.fill(7)).expect("issued")
    });
    let tokens = sessions.each_ref().map(|session| session.token.reveal().as_bytes().to_vec());
    fuzz_parser("token", ROUNDS, &tokens, |bytes| {
        let Ok(token) = std::str::from_utf8(bytes) else { return false };
        let is_of = |key: &str| open(&keys(), token, key, NOW).is_ok();
        let is_right = sessions.iter().any(|session| is_of(&session.access_key));
        assert!(!is_right || tokens.iter().any(|right| right == bytes), "{token} was forged");
        is_right
    });
}

#[test]
fn archives() {
    let (empty, right) = (Directory::new(&["admin"]), export(&cluster()));
    for (path, text) in right.write() {
        fuzz_parser(&path, ROUNDS, &[text.into_bytes()], |bytes| {
            let mut files = right.clone();
            let is_read = files.read(&path, bytes).is_ok();
            let import = Import { files, roots: vec!["alice".into()] };
            is_read && empty.clone().import(&import, NOW).is_ok()
        });
    }
}
