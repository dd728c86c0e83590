//! Malformed stored bytes with a valid checksum, tokens and archives must not make a parser panic
//! or allocate much more than their length. Valid inputs are mutated with a fixed seed. Set
//! `HOLDFAST_FUZZ_ROUNDS=1000000` for a long run, and `HOLDFAST_FUZZ_ONLY=token` to limit that to
//! one parser.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_iam::directory::{
    Change, Directory, NewKey, Parent, SealingKeys, Secret, UserOrGroup, change_log,
    export_import::{Import, export},
    sessions::{SessionRequest, issue, open},
};
use holdfast_types::{
    ClusterLevel,
    codec::{Reader, Writer},
    mutant::{CountingAllocator, fuzz_parser, peak_allocated_bytes},
};
use serde_json::{Value, json};
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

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
    let mut logged = cluster();
    change_log::restart(&mut logged, 1);
    let directories = [Directory::new(&["admin"]), cluster(), logged];
    let stored = directories.map(|directory| {
        let mut bytes =
            directory.to_bytes(&keys(), ClusterLevel::NEWEST, &mut |nonce| nonce.fill(7));
        bytes.truncate(bytes.len() - 16);
        bytes
    });
    fuzz_parser("directory", ROUNDS, &stored, |bytes| {
        let sum = xxh3_128(bytes).to_be_bytes();
        let read = Directory::read(&[bytes, &sum].concat(), &keys(), &["admin"]);
        // Whatever was read can be used and written again.
        read.map(|read| {
            read.caller("alice-key", NOW).map(|caller| caller.policies.iter().count());
            let again = read.to_bytes(&keys(), ClusterLevel::NEWEST, &mut |nonce| nonce.fill(7));
            assert!(Directory::read(&again, &keys(), &["admin"]).is_ok());
        })
        .is_ok()
    });
}

/// Mutates whole pages, and entries that then get a valid checksum.
#[test]
fn log_pages() {
    const HEADER_BYTES: usize = 33;
    let mut before = cluster();
    change_log::restart(&mut before, 1);
    let stored = before.to_bytes(&keys(), ClusterLevel::NEWEST, &mut |nonce| nonce.fill(7));
    let before = Arc::new(Directory::read(&stored, &keys(), &["admin"]).expect("read"));
    let mut removed = Directory::clone(&before);
    removed.change(Change::RemoveUser { user: "alice".into() }, NOW).expect("removed");
    let pages = [cluster(), removed].map(|after| {
        change_log::append(&before, &after, &[], &keys(), ClusterLevel::NEWEST, &mut |it| {
            it.fill(7);
        })
        .expect("logged")
    });
    let read = |page: &[u8]| {
        let mut read = before.clone();
        let is_read = change_log::apply(&mut read, Some(page), Some(&keys())).is_ok();
        read.caller("alice-key", NOW).map(|caller| caller.policies.iter().count());
        drop(export(&read));
        is_read
    };
    fuzz_parser("log page", ROUNDS, &pages, read);
    let entry = |page: &Vec<u8>| Reader::new(&page[HEADER_BYTES..]).blob().expect("one").to_vec();
    fuzz_parser("log entry", ROUNDS, &pages.each_ref().map(entry), |entry| {
        let mut page = Writer::from(pages[0][..HEADER_BYTES].to_vec());
        page.blob(entry);
        page.raw(&xxh3_64_with_seed(entry, 1).to_be_bytes());
        read(&page.into_bytes())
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
        issue(holdfast_iam::Dialect::Aws, &directory, &keys(), &request, &mut |bytes| bytes.fill(7))
            .expect("issued")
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

/// Imports the files of an archive, and checks that this needs memory in proportion to their size.
fn import_with_little_memory(files: &[(&str, Value)]) -> Directory {
    let mut directory = cluster();
    let mut import = Import::default();
    let mut size = 0;
    for (name, content) in files {
        let text = content.to_string();
        size += text.len();
        import.files.read(&format!("iam-assets/{name}.json"), text.as_bytes()).expect("valid");
    }
    let peak = peak_allocated_bytes(|| drop(directory.import(&import, NOW).expect("imported")));
    assert!(peak < 100 * size, "{peak} bytes of memory for files of {size} bytes");
    directory
}

fn thousand(prefix: &str) -> Vec<String> {
    (0..1000).map(|number| format!("{prefix}{number}")).collect()
}

fn users_file(names: &[String]) -> Value {
    names.iter().map(|name| (name.clone(), json!({ "secretKey": "a secret" }))).collect()
}

#[test]
fn an_import_does_not_copy_a_statement_for_each_action() {
    let statement = json!({
        "Effect": "Allow", "Action": thousand("s3:Get"), "Resource": thousand("arn:aws:s3:::b"),
    });
    let own = json!({ "Version": "2012-10-17", "Statement": statement });
    // The policy is compared with the stored one, which has the same name and dialect.
    import_with_little_memory(&[("policies", json!({ "own": own })), ("dialects", json!({}))]);
}

#[test]
fn an_import_does_not_copy_the_denials_of_a_group_for_each_member() {
    let members = thousand("user");
    let policies = thousand("policy");
    let malformed = policies.iter().map(|name| (name.clone(), json!({ "Effect": "Deny" })));
    let directory = import_with_little_memory(&[
        ("policies", malformed.collect()),
        ("users", users_file(&members)),
        ("groups", json!({ "all": { "members": members } })),
        ("group_mappings", json!({ "all": { "policy": policies.join(",") } })),
    ]);
    assert!(members.iter().all(|name| directory.user(name).is_some_and(|it| !it.is_enabled)));
}

#[test]
fn an_import_does_not_report_an_overlong_name_for_each_member() {
    let members = thousand("user");
    let long = "n".repeat(50_000);
    for (group, status, policy) in [(&*long, "disabled", "deny"), ("all", "enabled", &*long)] {
        let directory = import_with_little_memory(&[
            ("policies", json!({ policy: { "Effect": "Deny" } })),
            ("users", users_file(&members)),
            ("groups", json!({ group: { "status": status, "members": members } })),
            ("group_mappings", json!({ group: { "policy": policy } })),
        ]);
        assert!(directory.user("user0").is_some_and(|user| !user.is_enabled));
    }
}

/// Imports `count` small keys of one SSO user, and the key `newest`, whose token has `claims`.
fn import_sso_keys(count: usize, claims: &Value, mapping: &str) -> Directory {
    let key = |claims| json!({ "parent": "hash", "secretKey": "a secret", "claims": claims });
    let older = json!({ "sub": "sam" });
    let mut keys: Value = (0..count).map(|number| (format!("key{number}"), key(&older))).collect();
    keys["newest"] = key(claims);
    let buckets = &thousand("arn:aws:s3:::bucket")[..200];
    let statement = json!({ "Effect": "Allow", "Action": "s3:ListBucket", "Resource": buckets });
    import_with_little_memory(&[
        ("policies", json!({ "p": { "Version": "2012-10-17", "Statement": statement } })),
        ("svcaccts", keys),
        ("stsuser_mappings", json!({ "hash": { "policy": mapping } })),
    ])
}

#[test]
fn an_import_does_not_copy_a_policy_each_time_that_a_mapping_names_it() {
    let claims = json!({ "iss": "https://sso", "sub": "sam" });
    assert!(import_sso_keys(0, &claims, &"p,".repeat(1000)).key("newest").is_some());
}

#[test]
fn an_import_does_not_copy_the_claims_of_an_sso_user_for_each_key() {
    let claims = json!({ "iss": "https://sso", "sub": "sam", "email": "e".repeat(50_000) });
    let owner = Parent::Federated("sso/sam".into());
    assert_eq!(import_sso_keys(500, &claims, "p").keys_of(&owner).len(), 501);
}

#[test]
fn an_import_withholds_the_keys_of_an_sso_user_with_an_overlong_name() {
    let claims = json!({ "iss": "i".repeat(50_000), "sub": "sam" });
    assert!(import_sso_keys(500, &claims, "p").key("newest").is_none());
}
