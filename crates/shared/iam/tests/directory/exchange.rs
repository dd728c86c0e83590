//! Import and export of MinIO's IAM archives.

use std::collections::BTreeMap;

use holdfast_iam::{
    Dialect,
    directory::{
        Change, Directory, KeyUpdate, Parent,
        export_import::{EntryOutcome, ExportFiles, Import, ImportUpdate, ImportedKind, export},
    },
};

use crate::support::*;

/// The export of a cluster whose root user was `old-root`.
const ARCHIVE: [(&str, &str); 8] = [
    (
        "iam-assets/policies.json",
        r#"{
            "pictures": {"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:GetObject"],
                "Resource":["arn:aws:s3:::pictures/*"]}]},
            "readwrite": {"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:*"],
                "Resource":["arn:aws:s3:::*"]}]},
            "readonly": {"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:GetObject"],
                "Resource":["arn:aws:s3:::public/*"]}]},
            "consoleAdmin": {"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["admin:*"]},
                {"Effect":"Allow","Action":["kms:*"]},
                {"Effect":"Allow","Action":["s3:*"],"Resource":["arn:aws:s3:::*"]}]},
            "later": {"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:InventedLater"],
                "Resource":["arn:aws:s3:::*"]}]},
            "broken": 7
        }"#,
    ),
    (
        "iam-assets/users.json",
        r#"{"anna":{"secretKey":"anna's secret","status":"enabled"},
            "emma":{"secretKey":"emma's secret","status":"disabled"},
            "carol":{"secretKey":"another carol","status":"enabled"},
            "alice":{"secretKey":"alice's secret","status":"enabled"},
            "a/b":{"secretKey":"a path's secret","status":"enabled"},
            "admin":{"secretKey":"a user there","status":"enabled"},
            "strange":{"secretKey":"strange secret","status":"asleep"}}"#,
    ),
    (
        "iam-assets/groups.json",
        r#"{"readers":{"version":1,"status":"disabled","members":["anna","carol"],
                "updatedAt":"2024-05-06T07:08:09.123456789Z"},
            "team":{"version":1,"status":"enabled","members":["anna"]},
            "none":{"version":1,"status":"enabled","members":null}}"#,
    ),
    (
        "iam-assets/svcaccts.json",
        r#"{"anna-key":{"parent":"anna","accessKey":"anna-key","secretKey":"secret of anna-key","groups":null,
                "claims":{"sa-policy":"inherited-policy"},"sessionPolicy":null,"status":"on","name":"n",
                "description":"d","expiration":"1970-01-01T00:00:00Z"},
            "limited":{"parent":"old-root","accessKey":"limited","secretKey":"secret of limited",
                "claims":{"sa-policy":"embedded-policy"},"status":"off","expiration":"2033-01-01T00:00:00Z",
                "sessionPolicy":{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:*"]}]}},
            "lost-its-limit":{"parent":"anna","secretKey":"secret of lost","sessionPolicy":null,
                "claims":{"sa-policy":"embedded-policy"}},
            "odd-limit":{"parent":"anna","secretKey":"secret of odd","sessionPolicy":"a text"},
            "of-a-user-there":{"parent":"admin","secretKey":"secret of admin","claims":null},
            "of-carol":{"parent":"carol","secretKey":"secret of carol","claims":null},
            "of-ldap":{"parent":"uid=x,dc=example","secretKey":"secret of ldap","claims":null},
            "expired":{"parent":"anna","secretKey":"secret of expired","expiration":"2001-01-01T00:00:00Z"}}"#,
    ),
    (
        "iam-assets/user_mappings.json",
        r#"{"anna":{"version":1,"policy":"readonly,later"},"emma":{"version":1,"policy":"readwrite,broken"},
            "carol":{"version":1,"policy":"readwrite"},"alice":{"version":1,"policy":"pictures"}}"#,
    ),
    (
        "iam-assets/group_mappings.json",
        r#"{"readers":{"version":1,"policy":"consoleAdmin"},"team":{"version":1,"policy":"readwrite"}}"#,
    ),
    (
        "iam-assets/stsuser_mappings.json",
        r#"{"uid=x,dc=example":{"version":1,"policy":"readwrite"}}"#,
    ),
    ("iam-assets/later.json", "not even JSON"),
];

fn files<'a>(archive: impl IntoIterator<Item = (&'a str, &'a str)>) -> ExportFiles {
    let mut files = ExportFiles::default();
    for (path, text) in archive {
        files.read(path, text.as_bytes()).expect(path);
    }
    files
}

fn taken_in(directory: &mut Directory) -> BTreeMap<(ImportedKind, String), Vec<EntryOutcome>> {
    let import = Import { files: files(ARCHIVE), roots: strings(&["old-root"]) };
    let mut report: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for entry in directory.import(&import, NOW).expect("there is room") {
        report.entry((entry.kind, entry.name)).or_default().push(entry.outcome);
    }
    report
}

/// Imported users keep their keys and permissions, and gain none. The archive has every kind of
/// problem, and some of its names are already taken in the cluster.
#[test]
fn an_archive_of_minio() {
    let mut directory = cluster();
    let report = taken_in(&mut directory);
    let is = |kind, name: &str, expected: &[&str]| {
        let outcomes = report.get(&(kind, name.to_owned())).expect(name).iter();
        let reported = outcomes.map(|outcome| match outcome {
            EntryOutcome::Added => "added",
            EntryOutcome::Updated | EntryOutcome::Removed => "changed",
            EntryOutcome::Skipped(_) | EntryOutcome::LeftOut(_) => "skipped",
            EntryOutcome::Withheld(_) => "withheld",
            EntryOutcome::Narrowed(_) => "narrowed",
            EntryOutcome::Failed(_) => "failed",
        });
        assert_eq!(reported.collect::<Vec<_>>(), expected, "{name}: {report:#?}");
    };
    use ImportedKind::*;
    for (kind, name, expected) in [
        // The policy of that name here has the same text, but AWS's meaning.
        (Policy, "pictures-imported", "added"),
        (Policy, "readwrite", "skipped"),
        (Policy, "consoleAdmin", "skipped"),
        (Policy, "readonly-imported", "added"),
        (Policy, "later", "added"),
        (Policy, "broken", "failed"),
        (User, "emma", "added"),
        (User, "alice", "skipped"),
        (User, "carol", "failed"),
        (User, "a/b", "failed"),
        (User, "admin", "failed"),
        (User, "strange", "failed"),
        (Group, "team", "skipped"),
        (Group, "none", "added"),
        (UserPolicies, "anna", "added"),
        (UserPolicies, "alice", "added"),
        (UserPolicies, "emma", "failed"),
        (UserPolicies, "carol", "failed"),
        (GroupPolicies, "readers", "added"),
        (GroupPolicies, "team", "failed"),
        (FederatedPolicies, "uid=x,dc=example", "added"),
        (AccessKey, "anna-key", "added"),
        (AccessKey, "lost-its-limit", "failed"),
        (AccessKey, "odd-limit", "failed"),
        (AccessKey, "of-a-user-there", "failed"),
        (AccessKey, "of-carol", "failed"),
        (AccessKey, "of-ldap", "added"),
        (AccessKey, "expired", "failed"),
    ] {
        is(kind, name, &[expected]);
    }
    is(Group, "readers", &["failed", "added"]);
    // Its statement has no Resource, so it allows nothing here.
    is(AccessKey, "limited", &["added", "failed"]);
    assert_eq!(report.len(), 31);

    // This user's group is disabled.
    is(User, "anna", &["added", "withheld"]);
    assert_eq!(caller(&directory, "anna-key", NOW), None);
    directory.change(put_user("anna", None, Some(true)), NOW).expect("enabled");
    let anna = caller(&directory, "anna-key", NOW);
    assert_eq!(anna.as_deref(), Some("anna: later readonly-imported"));
    assert_eq!(directory.members()["readers"], ["anna"]);
    assert_eq!(caller(&directory, "carol", NOW).as_deref(), Some("carol: "));
    let limited = directory.key("limited").expect("added");
    assert_eq!((&limited.parent, limited.is_enabled), (&Parent::Root, false));
    assert_eq!(limited.expires_micros, 1_988_150_400_000_000);
    assert!(limited.policy.is_some());
}

/// A file that is not in MinIO's format is refused, and the error does not quote its secrets.
#[test]
fn files_of_others() {
    let error = ExportFiles::default().read("iam-assets/users.json", br#"{"anna": "her secret"}"#);
    let error = error.expect_err("a user is an object").to_string();
    let expected = "iam-assets/users.json is not in MinIO's export format at line 1";
    assert!(error.starts_with(expected) && !error.contains("her secret"), "{error}");
}

/// Importing the same archive again changes nothing, so an import can be retried after a fix.
#[test]
fn the_same_archive_again() {
    let mut directory = cluster();
    taken_in(&mut directory);
    let before = export(&directory);
    let report = taken_in(&mut directory);
    let is_added = report.values().flatten().any(|outcome| *outcome == EntryOutcome::Added);
    assert!(!is_added, "{report:#?}");
    assert!(export(&directory) == before);
}

/// A repeated import changes and removes what it has brought, and nothing that was here before.
#[test]
fn a_repeated_import_follows_the_source_and_spares_older_entries() {
    let mut directory = cluster();
    let mut pass = |users: &str, prunes: bool| {
        let import = Import { files: files([("iam-assets/users.json", users)]), roots: Vec::new() };
        let update = ImportUpdate { since_micros: NOW + 1, prunes };
        let report = directory.import_again(&import, update, NOW + 2).expect("there is room");
        let outcomes = report.into_iter().filter_map(|entry| match entry.outcome {
            EntryOutcome::Skipped(_) | EntryOutcome::LeftOut(_) => None,
            EntryOutcome::Failed(_) => Some(format!("{} Failed", entry.name)),
            outcome => Some(format!("{} {outcome:?}", entry.name)),
        });
        let mut outcomes: Vec<String> = outcomes.collect();
        outcomes.dedup();
        outcomes
    };
    let user = |name: &str, secret: &str| {
        format!(r#"{{"{name}":{{"secretKey":"{secret}","status":"enabled"}}}}"#)
    };
    assert_eq!(pass(&user("anna", "first secret"), false), ["anna Added"]);
    assert!(pass(&user("anna", "first secret"), false).is_empty());
    assert_eq!(pass(&user("anna", "second secret"), false), ["anna Updated"]);
    assert_eq!(pass("{}", false), ["anna Failed"]);
    assert_eq!(pass(&user("carol", "another carol"), true), ["carol Failed", "anna Removed"]);
    assert!(export(&directory) == export(&cluster()));
}

/// An export is complete: after it is imported into an empty cluster with another root name, both
/// clusters export the same data except for that name.
#[test]
fn out_and_in_again() {
    let mut directory = cluster();
    let disable = Change::EnableGroup { group: "idle".into(), is_enabled: false };
    directory.change(disable, NOW).expect("changed");
    let written = export(&directory).write();
    let read = files(written.iter().map(|(path, text)| (&**path, &**text)));
    assert!(read == export(&directory));

    let mut other = Directory::new(&["new-root"]);
    let report = other.import(&Import { files: read, roots: strings(&[ROOT]) }, NOW);
    let report = report.expect("there is room");
    assert!(report.iter().all(|entry| entry.outcome == EntryOutcome::Added), "{report:#?}");
    for access_key in ["alice", "alice-limited", "bob", "bob-key", "root-key", "ending", "carol"] {
        let there = caller(&directory, access_key, NOW);
        let here = caller(&other, access_key, NOW);
        assert_eq!(here, there.map(|text| text.replace(ROOT, "new-root")));
    }
    let text = |directory: &Directory| format!("{:?}", export(directory).write());
    assert_eq!(text(&other).replace("new-root", ROOT), text(&directory));
}

/// Goal: a policy keeps its dialect when the directory is stored, exported and imported. Method: a
/// named policy and an access key's policy in each dialect.
#[test]
fn dialects_survive_storage_and_export() {
    let mut directory = cluster();
    let update = KeyUpdate { policy: Some(PICTURES.into()), ..KeyUpdate::default() };
    for change in [
        Change::PutPolicy { policy: "of-minio".into(), text: PICTURES.into() },
        Change::UpdateKey { access_key: "alice-free".into(), update },
    ] {
        directory.change_as(Dialect::Minio, change, NOW).expect("changed");
    }
    let stored = Directory::read(&to_bytes(&directory), &keys(), &[ROOT]).expect("read");
    assert_eq!(stored.policy("of-minio").expect("stored").policy.text(), PICTURES);
    let written = export(&stored).write();
    let files = files(written.iter().map(|(path, text)| (&**path, &**text)));
    let mut imported = Directory::new(&[ROOT]);
    imported.import(&Import { files, roots: Vec::new() }, NOW).expect("imported");
    for directory in [stored, imported] {
        let of_policy = |name| directory.policy(name).map(|named| named.policy.dialect());
        let of_key = |name| Some(directory.key(name)?.policy.as_ref()?.dialect());
        let expected = [Some(Dialect::Minio), Some(Dialect::Aws)];
        assert_eq!(["of-minio", "pictures"].map(of_policy), expected);
        assert_eq!(["alice-free", "alice-limited"].map(of_key), expected);
    }
}

/// Goal: the import names each policy whose meaning it cannot keep, and no other. Method: a
/// condition key that Holdfast does not know, in a named policy and in a key's, and one of MinIO's.
#[test]
fn import_names_policies_that_change_meaning() {
    let policy = |key: &str| {
        serde_json::json!({"Version": "2012-10-17", "Statement": [{"Effect": "Allow",
            "Action": "s3:*", "Resource": "*", "Condition": {"StringEquals": {key: "x"}}}]})
    };
    let policies =
        serde_json::json!({"odd": policy("s3tables:namespace"), "fine": policy("ldap:username")});
    let keys = serde_json::json!({"odd-key":
        {"parent": ROOT, "secretKey": "secret of odd", "sessionPolicy": policy("s3:later")}});
    let files = files([
        ("iam-assets/policies.json", &*policies.to_string()),
        ("iam-assets/svcaccts.json", &*keys.to_string()),
    ]);
    let report = cluster().import(&Import { files, roots: Vec::new() }, NOW).expect("imported");
    let failed = report.iter().filter_map(|entry| match &entry.outcome {
        EntryOutcome::Failed(why) => Some((entry.name.as_str(), why)),
        _ => None,
    });
    let failed: BTreeMap<_, _> = failed.collect();
    assert_eq!(failed.keys().copied().collect::<Vec<_>>(), ["odd", "odd-key"]);
    assert!(failed["odd"].contains("s3tables:namespace"), "{failed:?}");
}

/// MinIO's own import gives every unrestricted key a blank policy, which MinIO then ignores.
#[test]
fn only_a_blank_policy_leaves_a_key_unrestricted() {
    use EntryOutcome::{Added, Failed, Withheld};
    let import = |policy: &str| {
        let keys = format!(
            r#"{{"app-key":{{"parent":"old-root","secretKey":"secret of app",
                "claims":{{"sa-policy":"embedded-policy"}},"sessionPolicy":{policy}}}}}"#
        );
        let files = files([("iam-assets/svcaccts.json", keys.as_str())]);
        let mut directory = cluster();
        let report = directory.import(&Import { files, roots: strings(&["old-root"]) }, NOW);
        let outcomes: Vec<_> = report.expect("room").into_iter().map(|it| it.outcome).collect();
        (outcomes, directory.key("app-key").map(|key| key.policy.is_some()))
    };
    for blank in [r#"{"Version":"","Statement":null}"#, "{}"] {
        assert_eq!(import(blank), (vec![Added], Some(false)), "{blank}");
    }
    for other in [r#"{"Version":"2012-10-17","Statement":null}"#, r#"{"ID":"x"}"#, "null"] {
        let (outcomes, is_limited) = import(other);
        assert!(matches!((&outcomes[..], is_limited), ([Failed(_)], None)), "{other}");
    }
    // MinIO's releases disagree on this one, so it allows nothing and is reported.
    let (outcomes, is_limited) = import(r#"{"Version":"","Statement":[]}"#);
    assert!(matches!(outcomes[..], [Added, Withheld(_)]), "{outcomes:?}");
    assert_eq!(is_limited, Some(true));
}
