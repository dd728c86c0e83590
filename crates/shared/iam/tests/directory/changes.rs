//! One test case for each change and each error.

use holdfast_iam::directory::{
    Change, ChangeError, Directory, KeyUpdate, NewKey, Parent, Secret, UserOrGroup,
    export_import::export,
    limits::{DOCUMENT_BYTES_MAX, KEYS_OF_A_USER_BYTES_MAX},
};

use crate::support::*;

/// A change to `cluster()` and its expected result: the policies that it attached or detached, or
/// the error message.
type Row = (Change, Result<&'static str, &'static str>);

/// Applies each change to a new directory. A leading `-` in an `Ok` means that the change removes
/// permissions.
fn check(rows: Vec<Row>) {
    for (change, expected) in rows {
        let mut directory = cluster();
        let before = export(&directory);
        let reported = format!("{change:?}");
        let done = directory.change(change, NOW + 1);
        let done = done.map(|changed| {
            let takes = if changed.removes_permissions { "-" } else { "" };
            format!("{takes}{}", changed.policies.join(" "))
        });
        if done.is_err() {
            assert!(export(&directory) == before, "{reported} was refused, and changed something");
        }
        let done = done.map_err(|error| error.to_string());
        let expected = expected.map(str::to_owned).map_err(str::to_owned);
        assert_eq!(done, expected, "{reported}");
    }
}

#[test]
fn users() {
    let secret = Some("another secret");
    let remove = |user: &str| Change::RemoveUser { user: user.into() };
    let enable = |user: &str, is_enabled| Change::EnableUser { user: user.into(), is_enabled };
    check(vec![
        (put_user("dave", secret, None), Ok("")),
        (put_user("dave", None, None), Err("invalid secret key: a new user needs a secret key")),
        (
            put_user("dave", Some("short"), None),
            Err("invalid secret key: it must have 8 to 128 characters"),
        ),
        (
            put_user("da", secret, None),
            Err("invalid user name or access key `da`: it must have 3 to 128 characters"),
        ),
        (put_user("alice", secret, None), Ok("-")),
        (
            put_user("alice", Some("short"), None),
            Err("invalid secret key: it must have 8 to 128 characters"),
        ),
        (put_user("alice", None, Some(false)), Ok("-")),
        (put_user("bob", None, Some(true)), Ok("")),
        (
            put_user("alice-free", secret, None),
            Err("a user or access key named `alice-free` already exists; choose another name"),
        ),
        (
            put_user(ROOT, secret, None),
            Err("`admin` is the root user's access key; choose another name"),
        ),
        (enable("bob", true), Ok("")),
        (enable("alice", false), Ok("-")),
        (enable("alice-free", true), Err("user `alice-free` does not exist")),
        (remove("alice"), Ok("-")),
        (remove("alice-free"), Err("user `alice-free` does not exist")),
        (remove("dave"), Err("user `dave` does not exist")),
    ]);
}

#[test]
fn groups() {
    let remove = |group: &str| Change::RemoveGroup { group: group.into() };
    let enable = |group: &str, is_enabled| Change::EnableGroup { group: group.into(), is_enabled };
    let leave = |group: &str, users: &[&str]| Change::RemoveMembers {
        group: group.into(),
        users: strings(users),
    };
    check(vec![
        (add_members("team", &["carol", "alice"]), Ok("")),
        (add_members("idle", &["carol"]), Ok("-")),
        (add_members("new", &["carol"]), Ok("")),
        (add_members("new", &["carol", "dave"]), Err("user `dave` does not exist")),
        (
            add_members("a,b", &[]),
            Err(
                "invalid name `a,b`: it cannot contain ',', '/' or control characters, or start or \
                 end with a space",
            ),
        ),
        (leave("team", &["alice", "carol"]), Ok("-")),
        (leave("team", &["alice", "dave"]), Err("user `dave` does not exist")),
        (leave("none", &["alice"]), Err("group `none` does not exist")),
        (enable("team", false), Ok("-")),
        (enable("team", true), Ok("")),
        (enable("idle", true), Ok("-")),
        (enable("none", true), Err("group `none` does not exist")),
        (remove("idle"), Ok("")),
        (remove("team"), Err("remove group `team`: it still has members (2); remove them first")),
        (remove("none"), Err("group `none` does not exist")),
    ]);
}

#[test]
fn policies() {
    let remove = |policy: &str| Change::RemovePolicy { policy: policy.into() };
    let built_in = "change policy `readonly`: it is built in; create a policy \
                    with another name";
    check(vec![
        (put_policy("new", PICTURES), Ok("")),
        (put_policy("new", NO_BOOKS), Ok("-")),
        (put_policy("spare", NO_BOOKS), Ok("-")),
        (put_policy("readonly", PICTURES), Err(built_in)),
        (
            put_policy("new", "{"),
            Err("invalid policy: Invalid policy syntax. (EOF while parsing an object at \
                 line 1 column 1)"),
        ),
        (put_policy("", PICTURES), Err("invalid name ``: it must have 1 to 128 characters")),
        (remove("spare"), Ok("-")),
        (
            remove("pictures"),
            Err("remove policy `pictures`: it is attached to user `alice`; \
                 detach it first"),
        ),
        (
            remove("no-books"),
            Err("remove policy `no-books`: it is attached to group `idle`; \
                 detach it first"),
        ),
        (remove("readonly"), Err(built_in)),
        (remove("none"), Err("policy `none` does not exist")),
    ]);
}

#[test]
fn attachments() {
    let detach = |holder: UserOrGroup, policies: &[&str]| Change::Detach {
        holder,
        policies: strings(policies),
    };
    let set = |holder: UserOrGroup, policies: &[&str]| Change::SetPolicies {
        holder,
        policies: strings(policies),
    };
    let (alice, team) = (|| user("alice"), || group("team"));
    check(vec![
        (attach(alice(), &["pictures", "readwrite"]), Ok("readwrite")),
        (attach(alice(), &["no-books"]), Ok("-no-books")),
        (
            attach(alice(), &["pictures"]),
            Err("the policies of user `alice` are already as requested; nothing changed"),
        ),
        (attach(alice(), &["spare", "none"]), Err("policy `none` does not exist")),
        (attach(user("alice-free"), &["spare"]), Err("user `alice-free` does not exist")),
        (attach(team(), &["spare"]), Ok("spare")),
        (attach(group("none"), &["spare"]), Err("group `none` does not exist")),
        (detach(alice(), &["pictures", "spare"]), Ok("-pictures")),
        (
            detach(alice(), &["spare"]),
            Err("the policies of user `alice` are already as requested; nothing changed"),
        ),
        (detach(team(), &["readonly"]), Ok("-readonly")),
        (set(alice(), &["readwrite"]), Ok("-pictures readwrite")),
        (set(alice(), &["pictures"]), Ok("-")),
        (set(alice(), &[]), Ok("-pictures")),
        (set(user("dave"), &[]), Err("user `dave` does not exist")),
    ]);
}

#[test]
fn access_keys() {
    let add = |key| Change::AddKey(key);
    let new = || key(Parent::user("alice"), "new-key", None);
    let remove = |access_key: &str| Change::RemoveKey { access_key: access_key.into() };
    let with = |name: &str, description: &str| {
        Change::AddKey(NewKey { name: name.into(), description: description.into(), ..new() })
    };
    check(vec![
        (add(new()), Ok("")),
        (add(key(Parent::Root, "new-key", Some(PICTURES))), Ok("")),
        (add(key(Parent::user("dave"), "new-key", None)), Err("user `dave` does not exist")),
        (
            add(key(Parent::user("alice-free"), "new-key", None)),
            Err("user `alice-free` does not exist"),
        ),
        (add(key(Parent::Federated("x".into()), "new-key", None)), Err("user `x` does not exist")),
        (
            add(key(Parent::Root, "bob", None)),
            Err("a user or access key named `bob` already exists; choose another name"),
        ),
        (
            add(key(Parent::Root, ROOT, None)),
            Err("`admin` is the root user's access key; choose another name"),
        ),
        (
            add(key(Parent::Root, "ASIAHFX", None)),
            Err("invalid user name or access key `ASIAHFX`: the prefix ASIAHF is reserved for \
                 temporary credentials"),
        ),
        (
            add(NewKey { secret: Secret::new("short"), ..new() }),
            Err("invalid secret key: it must have 8 to 128 characters"),
        ),
        (
            add(NewKey { expires_micros: NOW + 1, ..new() }),
            Err("set expiry of access key `new-key`: the time is in the past; choose a later one"),
        ),
        (add(NewKey { expires_micros: NOW + 2, ..new() }), Ok("")),
        (
            add(key(Parent::Root, "new-key", Some("[]"))),
            Err("invalid policy: Invalid policy syntax. (a policy must be a JSON object)"),
        ),
        (with(&"é".repeat(32), &"x".repeat(256)), Ok("")),
        (
            with("33 characters are one too many...", ""),
            Err("invalid name `33 characters are one too many...`: the name of an access key can \
                 have at most 32 characters"),
        ),
        (
            with("n", &"x".repeat(257)),
            Err("invalid name `n`: the description of an access key can have at most 256 bytes"),
        ),
        (remove("alice-free"), Ok("-")),
        (remove("alice"), Err("access key `alice` does not exist")),
    ]);
}

/// An update changes only the fields that it specifies.
#[test]
fn updates_of_access_keys() {
    let mut directory = cluster();
    let mut change = |new| directory.change(update("alice-limited", new), NOW + 1).map(drop);
    let short = || Some(Secret::new("short"));
    let refused = KeyUpdate { name: Some("x".into()), secret: short(), ..KeyUpdate::default() };
    assert!(matches!(change(refused), Err(ChangeError::InvalidSecretKey { .. })));
    let name = KeyUpdate { name: Some("backup".into()), ..KeyUpdate::default() };
    change(name).expect("changed");
    let limit = KeyUpdate { policy: Some(String::new()), ..KeyUpdate::default() };
    change(limit).expect("changed");
    let rest = KeyUpdate {
        secret: Some(Secret::new("a new secret")),
        description: Some("at night".into()),
        expires_micros: Some(NOW + SECOND),
        is_enabled: Some(true),
        ..KeyUpdate::default()
    };
    change(rest).expect("changed");

    let known = directory.key("alice-limited").expect("known");
    assert_eq!((&*known.name, &*known.description), ("backup", "at night"));
    assert_eq!((known.created_micros, known.updated_micros), (NOW, NOW + 1));
    let caller = directory.caller("alice-limited", NOW + 1).expect("it may sign");
    assert_eq!((caller.secret, caller.limit.is_none()), ("a new secret", true));
    assert!(directory.caller("alice-limited", NOW + SECOND).is_none());
    let unknown = directory.change(update("alice", KeyUpdate::default()), NOW);
    assert_eq!(unknown, Err(ChangeError::NoSuchKey { access_key: "alice".into() }));
}

/// Checks which keys can sign, and with which policies, before and after each kind of revocation.
#[test]
fn who_may_sign() {
    let directory = cluster();
    let is = |directory: &Directory, access_key, expected: Option<&str>| {
        assert_eq!(caller(directory, access_key, NOW).as_deref(), expected, "{access_key}");
    };
    is(&directory, "alice", Some("alice: pictures readonly"));
    is(&directory, "alice-free", Some("alice: pictures readonly"));
    is(&directory, "alice-limited", Some("alice!: pictures readonly"));
    is(&directory, "carol", Some("carol: "));
    is(&directory, "root-key", Some("admin*!: "));
    is(&directory, "ending", Some("admin*: "));
    assert_eq!(caller(&directory, "ending", NOW + SECOND), None);
    for nobody in ["bob", "bob-key", "team", "Alice", "", ROOT] {
        is(&directory, nobody, None);
    }

    let after = |change| {
        let mut directory = directory.clone();
        directory.change(change, NOW).expect("changed");
        directory
    };
    let disabled = after(put_user("alice", None, Some(false)));
    let removed = after(Change::RemoveUser { user: "alice".into() });
    for access_key in ["alice", "alice-free", "alice-limited"] {
        is(&disabled, access_key, None);
        is(&removed, access_key, None);
    }
    let no_group = after(Change::EnableGroup { group: "team".into(), is_enabled: false });
    is(&no_group, "alice-free", Some("alice: pictures"));
    let again = after(put_user("bob", None, Some(true)));
    is(&again, "bob-key", Some("bob: readonly"));

    // Root is later renamed to an existing user's name.
    let bytes = to_bytes(&directory);
    let renamed = Directory::read(&bytes, &keys(), &["alice", ROOT]).expect("read");
    is(&renamed, "alice", None);
    is(&renamed, "root-key", Some("alice*!: "));
}

/// One user's keys cannot fill the directory, and root's cannot make it too large to store. Both
/// add keys with long policies until they are refused.
#[test]
fn bounds() {
    let blank = " ".repeat(200_000);
    let long = PICTURES.replace("Allow", &format!("Allow\",{blank}\"Sid\":\"Long"));
    let mut directory = cluster();
    let mut fill = |parent: Parent, name: &str| {
        let keys = (0..).map(|at| key(parent.clone(), &format!("{name}{at}"), Some(&long)));
        let mut results = keys.map(|key| directory.change(Change::AddKey(key), NOW));
        results.find_map(Result::err)
    };
    let too_many = ChangeError::TooManyKeys { user: "alice".into() };
    assert_eq!(fill(Parent::user("alice"), "of-alice-"), Some(too_many));
    assert_eq!(fill(Parent::Root, "of-root-"), Some(ChangeError::Full));
    let of_alice = directory.keys_of(&Parent::user("alice")).len();
    assert_eq!(of_alice, 2 + KEYS_OF_A_USER_BYTES_MAX / long.len());
    let bytes = to_bytes(&directory).len();
    assert!(bytes < DOCUMENT_BYTES_MAX && bytes > DOCUMENT_BYTES_MAX * 9 / 10, "{bytes}");
}

/// A share that an earlier release filled to the last byte must not block other changes.
#[test]
fn a_key_takes_as_much_room_as_in_earlier_releases() {
    let mut directory = cluster();
    directory.change(put_user("dave", Some("dave's secret"), None), NOW).expect("a new user");
    let record_bytes = 88 + "key-00".len() + "secret of key-00".len() + "dave".len();
    let policy_bytes = KEYS_OF_A_USER_BYTES_MAX / 32 - record_bytes;
    let policy = " ".repeat(policy_bytes - PICTURES.len()) + PICTURES;
    for at in 0..32 {
        let key = key(Parent::user("dave"), &format!("key-{at:02}"), Some(&policy));
        directory.change(Change::AddKey(key), NOW).expect("it fits");
    }
    let one_more = Change::AddKey(key(Parent::user("dave"), "key-32", None));
    let too_many = ChangeError::TooManyKeys { user: "dave".into() };
    assert_eq!(directory.change(one_more, NOW).err(), Some(too_many));
    directory.change(put_user("dave", None, Some(false)), NOW).expect("it takes no room");
}

/// The `Debug` output of types that contain a secret does not show it.
#[test]
fn nothing_prints_secrets() {
    let directory = cluster();
    let (keys, caller) = (keys(), directory.caller("alice", NOW));
    let (alice, key_of_alice) = (directory.user("alice"), directory.key("alice-free"));
    let new = key(Parent::Root, "new-key", None);
    let files = export(&directory);
    let printed = format!(
        "{directory:?} {keys:?} {caller:?} {alice:?} {key_of_alice:?} {new:?} {files:?} {:?} {:?}",
        put_user("alice", Some("alice's secret"), None),
        KeyUpdate { secret: Some(Secret::new("alice's secret")), ..KeyUpdate::default() },
    );
    assert!(printed.contains("alice-free") && printed.contains("Secret(..)"));
    for secret in ["s secret", "secret of", "cluster secret"] {
        assert!(!printed.contains(secret), "{secret}");
    }
}
