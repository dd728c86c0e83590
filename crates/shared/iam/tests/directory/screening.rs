//! An import withholds the access that MinIO refused.

use holdfast_iam::directory::{
    Directory, ExternalUser,
    export_import::{EntryOutcome, ExportFiles, Import, ImportUpdate},
};
use serde_json::{Value, json};

use crate::support::*;

/// The name `no/books` is not valid here.
fn archive(contents: &Value) -> ExportFiles {
    let mut files = ExportFiles::default();
    let policies = format!(r#"{{"no/books": {NO_BOOKS}, "denial": {NO_BOOKS}}}"#);
    files.read("iam-assets/policies.json", policies.as_bytes()).expect("valid");
    for (name, file) in contents.as_object().expect("an object") {
        files.read(&format!("iam-assets/{name}.json"), file.to_string().as_bytes()).expect(name);
    }
    files
}

/// Returns the names of the withheld entries, and checks that a second pass changes nothing.
fn import_twice(directory: &mut Directory, files: ExportFiles) -> Vec<String> {
    let import = Import { files, roots: strings(&["hash"]) };
    let update = ImportUpdate { since_micros: NOW + 1, prunes: false };
    directory.import_again(&import, update, NOW + 1).expect("imported");
    let report = directory.import_again(&import, update, NOW + SECOND).expect("imported");
    let withheld = report.into_iter().filter_map(|entry| match entry.outcome {
        EntryOutcome::Withheld(_) => Some(entry.name),
        EntryOutcome::Skipped(_) | EntryOutcome::LeftOut(_) | EntryOutcome::Failed(_) => None,
        EntryOutcome::Narrowed(_) => None,
        _ => panic!("the second pass has changed {entry:?}"),
    });
    withheld.collect()
}

#[test]
fn a_lost_deny_disables_users_and_blocks_ldap_groups() {
    let user = json!({"secretKey": "a secret key"});
    let files = archive(&json!({
        "users": {"ann": user, "ben": user, "cyd": user},
        "groups": {"all": {"members": ["ann", "ben", "cyd"]}, "team": {"members": ["ben"]}},
        "user_mappings": {"ann": {"policy": "no/books"}, "cyd": {"policy": "spare,denial"}},
        "group_mappings": {
            "all": {"policy": "readwrite"},
            "team": {"policy": "denial"},
            "cn=g,dc=org": {"policy": "no/books"},
        },
        "svcaccts": {
            "key": {"parent": "cn=u,dc=org", "groups": ["cn=g,dc=org"], "secretKey": "a secret"},
        },
    }));
    let mut directory = cluster();
    assert_eq!(import_twice(&mut directory, files), ["cyd", "ann", "ben", "cn=g,dc=org"]);
    assert_eq!(["ann", "ben"].map(|name| caller(&directory, name, NOW)), [None, None]);
    assert_eq!(caller(&directory, "cyd", NOW).as_deref(), Some("cyd: denial readwrite"));
    assert_eq!(caller(&directory, "key", NOW).as_deref(), Some("cn=u,dc=org: import-blocked"));
}

#[test]
fn a_stale_spelling_grants_nothing_and_a_doubtful_one_still_denies() {
    let mut files = archive(&json!({
        "stsuser_mappings": {
            "cn=U,dc=org": {"policy": "readonly"},
            "cn=u,dc=org": {"policy": "readwrite"},
        },
        "group_mappings": {"CN=g,dc=org": {"policy": "readwrite,denial"}},
        "svcaccts": {
            "key": {"parent": "cn=U,dc=org", "groups": ["cn=g,dc=org"], "secretKey": "a secret"},
            "old": {"parent": "CN=U,dc=org", "secretKey": "a secret"},
        },
    }));
    files.ldap.spellings.insert("cn=u,dc=org".into(), "cn=U,dc=org".into());
    let mut directory = cluster();
    assert_eq!(import_twice(&mut directory, files), ["cn=u,dc=org", "CN=g,dc=org", "old"]);
    assert_eq!(caller(&directory, "key", NOW).as_deref(), Some("cn=u,dc=org: denial readonly"));
    assert_eq!(caller(&directory, "old", NOW), None);
}

#[test]
fn an_sso_key_follows_a_demotion_at_the_source_and_never_becomes_roots() {
    let claims = json!({"iss": "https://idp/", "sub": "eve", "aud": "store"});
    let mut directory = cluster();
    for policy in ["readwrite", "readonly"] {
        let files = archive(&json!({
            "stsuser_mappings": {"hash": {"policy": policy}},
            "svcaccts": {"key": {"parent": "hash", "claims": claims, "secretKey": "a secret"}},
        }));
        assert_eq!(import_twice(&mut directory, files), ["key"]);
        assert_eq!(caller(&directory, "key", NOW), Some(format!("idp/eve: {policy}")));
    }
}

#[test]
fn a_token_from_before_the_last_sign_in_at_the_source_changes_nothing() {
    let claims = json!({"iss": "https://idp/", "sub": "eve", "aud": "store", "iat": 1});
    let files = archive(&json!({
        "stsuser_mappings": {"hash": {"policy": "readonly", "updatedAt": "1970-01-01T00:00:50.5Z"}},
        "svcaccts": {"key": {"parent": "hash", "claims": claims, "secretKey": "a secret"}},
    }));
    let mut directory = cluster();
    import_twice(&mut directory, files);
    for (seconds, policy) in [(49, "readonly"), (50, "readwrite")] {
        let claims = [(ExternalUser::CLIENT_CLAIM.to_owned(), "store".to_owned())].into();
        let mut user = ExternalUser::of_openid(&strings(&["readwrite"]), &claims);
        user.token_micros = seconds * SECOND;
        directory.put_external(&[("idp/eve".to_owned(), user)], 0, NOW).expect("stored");
        assert_eq!(caller(&directory, "key", NOW), Some(format!("idp/eve: {policy}")));
    }
}

#[test]
fn a_policy_that_sso_tokens_name_must_keep_its_name() {
    let mut files = archive(&json!({
        "stsuser_mappings": {"hash": {"policy": "readwrite,no/books,denial,consoleAdmin"}},
    }));
    files.policies.insert("readwrite".to_owned(), serde_json::from_str(NO_BOOKS).expect("JSON"));
    let without_kms = json!({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": ["admin:*"]},
        {"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"]},
    ]});
    files.policies.insert("consoleAdmin".to_owned(), without_kms);
    let report = cluster().import(&Import { files, roots: Vec::new() }, NOW).expect("imported");
    let names = report.iter().filter_map(|entry| match &entry.outcome {
        EntryOutcome::Failed(why) if why.contains("SSO") => Some(&entry.name),
        _ => None,
    });
    assert_eq!(Vec::from_iter(names), ["no/books", "readwrite"]);
}

#[test]
fn a_key_that_a_root_password_signed_arrives_disabled() {
    let key = |claims| json!({"parent": "ann", "claims": claims, "secretKey": "a secret"});
    let files = archive(&json!({
        "users": {"ann": {"secretKey": "a secret key"}},
        "svcaccts": {"new": key(json!({})), "old": key(json!({"holdfastUnverified": true}))},
    }));
    let mut directory = cluster();
    assert_eq!(import_twice(&mut directory, files), ["old"]);
    assert_eq!(["new", "old"].map(|name| caller(&directory, name, NOW).is_some()), [true, false]);
}

#[test]
fn the_report_names_policies_that_allow_less_than_in_minio() {
    let objects = json!({"Version": "2012-10-17", "Statement":
        [{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::data/*"}]});
    let key = json!({"parent": ROOT, "secretKey": "a secret", "sessionPolicy": objects});
    let files = archive(&json!({"policies": {"objects": objects}, "svcaccts": {"key": key}}));
    let report = cluster().import(&Import { files, roots: vec![] }, NOW).expect("imported");
    let narrowed = report.iter().filter(|it| matches!(it.outcome, EntryOutcome::Narrowed(_)));
    assert_eq!(narrowed.map(|it| it.name.as_str()).collect::<Vec<_>>(), ["objects", "key"]);
}
