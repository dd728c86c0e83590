//! A small example directory, and helpers that build changes to it.

use holdfast_iam::directory::{
    Change, Directory, KeyUpdate, NewKey, Parent, SealingKeys, Secret, UserOrGroup,
};
use holdfast_types::{
    ClusterLevel,
    seam::{Random as _, SeededRandom},
};

pub const NOW: u64 = 1_700_000_000_000_000;
pub const SECOND: u64 = 1_000_000;
pub const ROOT: &str = "admin";

/// Allows one bucket.
pub const PICTURES: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow",
    "Action":"s3:GetObject","Resource":"arn:aws:s3:::pictures/*"}]}"#;

/// Denies another bucket.
pub const NO_BOOKS: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Deny",
    "Action":"s3:*","Resource":"arn:aws:s3:::books/*"}]}"#;

pub fn keys() -> SealingKeys {
    SealingKeys::of_secret(b"a cluster secret of 32 bytes ...")
}

pub fn random(seed: u64) -> impl FnMut(&mut [u8]) {
    let random = SeededRandom::new(seed);
    move |bytes| bytes.fill_with(|| random.next_u64() as u8)
}

pub fn to_bytes(directory: &Directory) -> Vec<u8> {
    directory.to_bytes(&keys(), ClusterLevel::NEWEST, &mut random(1))
}

pub fn put_user(user: &str, secret: Option<&str>, is_enabled: Option<bool>) -> Change {
    Change::PutUser { user: user.into(), secret: secret.map(Secret::new), is_enabled }
}

pub fn add_members(group: &str, users: &[&str]) -> Change {
    Change::AddMembers { group: group.into(), users: strings(users) }
}

pub fn put_policy(policy: &str, text: &str) -> Change {
    Change::PutPolicy { policy: policy.into(), text: text.into() }
}

pub fn attach(holder: UserOrGroup, policies: &[&str]) -> Change {
    Change::Attach { holder, policies: strings(policies) }
}

pub fn key(parent: Parent, access_key: &str, policy: Option<&str>) -> NewKey {
    NewKey {
        parent,
        access_key: access_key.into(),
        secret: Secret::new(format!("secret of {access_key}")),
        policy: policy.map(str::to_owned),
        name: String::new(),
        description: String::new(),
        expires_micros: 0,
        is_enabled: true,
    }
}

pub fn update(access_key: &str, update: KeyUpdate) -> Change {
    Change::UpdateKey { access_key: access_key.into(), update }
}

pub fn user(name: &str) -> UserOrGroup {
    UserOrGroup::User(name.into())
}

pub fn group(name: &str) -> UserOrGroup {
    UserOrGroup::Group(name.into())
}

pub fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.to_owned()).collect()
}

/// The user `alice` can read pictures through a policy, and everything through a group. The user
/// `bob` is disabled. Both users and root have access keys.
pub fn cluster() -> Directory {
    let mut directory = Directory::new(&[ROOT]);
    let ending = NewKey { expires_micros: NOW + SECOND, ..key(Parent::Root, "ending", None) };
    for change in [
        put_policy("pictures", PICTURES),
        put_policy("no-books", NO_BOOKS),
        put_policy("spare", PICTURES),
        put_user("alice", Some("alice's secret"), None),
        put_user("bob", Some("bob's secret"), Some(false)),
        put_user("carol", Some("carol's secret"), None),
        add_members("team", &["alice", "bob"]),
        add_members("idle", &[]),
        attach(user("alice"), &["pictures"]),
        attach(group("team"), &["readonly"]),
        attach(group("idle"), &["no-books"]),
        Change::AddKey(key(Parent::user("alice"), "alice-free", None)),
        Change::AddKey(key(Parent::user("alice"), "alice-limited", Some(PICTURES))),
        Change::AddKey(key(Parent::user("bob"), "bob-key", None)),
        Change::AddKey(key(Parent::Root, "root-key", Some(NO_BOOKS))),
        Change::AddKey(ending),
    ] {
        directory.change(change, NOW).expect("a change that is in order");
    }
    directory
}

/// Describes an access key's caller and policies, as in `alice: pictures readonly`. A key of root
/// has `*`, and a key with its own policy has `!`.
pub fn caller(directory: &Directory, access_key: &str, now: u64) -> Option<String> {
    let caller = directory.caller(access_key, now)?;
    let mut policies: Vec<&str> = caller.policies.iter().map(|named| named.name).collect();
    policies.sort_unstable();
    policies.dedup();
    let root = if caller.is_root_child { "*" } else { "" };
    let limit = if caller.limit.is_some() { "!" } else { "" };
    Some(format!("{}{root}{limit}: {}", caller.user, policies.join(" ")))
}
