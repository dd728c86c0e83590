//! LDAP and OpenID users: their names, records, access keys and import.

use holdfast_iam::directory::{
    Change, ChangeError, Directory, DistinguishedName, ExternalUser, Import, KeyUpdate, LdapUser,
    NewKey,
    export_import::{ImportUpdate, export},
    limits::{DOCUMENT_BYTES_MAX, OPENID_KEY_MICROS_MAX},
};
use holdfast_types::codec::Writer;
use xxhash_rust::xxh3::xxh3_128;

use crate::support::*;

const ZOE: &str = r"cn=doe\, zoé,dc=org";
const STAFF: &str = "cn=Staff,dc=org";

fn dn(text: &str) -> DistinguishedName {
    DistinguishedName::parse(text).expect(text)
}

fn zoe() -> ExternalUser {
    ExternalUser::of_ldap(&LdapUser {
        dn: dn(ZOE),
        username: "zoe".into(),
        groups: vec![dn(STAFF)],
        id: String::new(),
    })
}

/// Zoé of LDAP and Eve of OpenID have one key each.
fn with_external_users() -> Directory {
    let mut directory = cluster();
    let eve = ExternalUser::of_openid(&strings(&["pictures"]), &Default::default());
    let users = [(ZOE.into(), zoe()), ("idp/eve".into(), eve)];
    directory.put_external(&users, 0, NOW).expect("stored");
    let of_eve = key(directory.parent("idp/eve"), "eve-key", None);
    for change in [
        attach(user(r"CN=Doe\2C Zo\c3\a9, DC=org"), &["spare"]),
        attach(group("CN=STAFF,DC=ORG"), &["readonly"]),
        Change::AddKey(key(directory.parent(ZOE), "zoe-key", None)),
        Change::AddKey(NewKey { expires_micros: NOW + OPENID_KEY_MICROS_MAX, ..of_eve }),
    ] {
        directory.change(change, NOW).expect("a valid change");
    }
    directory
}

#[test]
fn only_spellings_of_one_dn_share_a_key() {
    for (one, other, is_same) in [
        (ZOE, r" CN = DOE\2c ZOÉ , DC=Org ", true),
        ("cn=a+sn=b,dc=org", "SN=B+cn=a,dc=org", true),
        (r"cn=a\ ,dc=org", r"cn=a\20,dc=org", true),
        (r"cn=a\,ou=b,dc=org", "cn=a,ou=b,dc=org", false),
        (r"cn=a\\,ou=b,dc=org", r"cn=a\\\,ou=b,dc=org", false),
        (r"cn=a\+sn=b,dc=org", "cn=a+sn=b,dc=org", false),
        ("cn=\u{212a}im,dc=org", "cn=kim,dc=org", false),
    ] {
        assert_eq!(dn(one).key() == dn(other).key(), is_same, "{one} and {other}");
    }
    for text in ["", "ann", "cn=a", "cn=a,", "idp/cn=a,dc=b", r"cn=\ff,dc=b", r"cn=a,dc=b\"] {
        assert!(DistinguishedName::parse(text).is_none(), "{text}");
    }
    assert!(dn(ZOE).is_within("DC=Org") && !dn(r"cn=a\,ou=b,dc=org").is_within("ou=b,dc=org"));
}

/// Stored DNs are parsed again, and are the lines of a claim.
#[test]
fn random_dns_normalise_to_one_stable_line() {
    let pieces =
        ["a", "É", "İ", "2", "c", " ", "\\", ",", "+", "=", "#", "\n", "\\0d", "+o=", ",o="];
    let mut fill = random(7);
    let mut valid = 0;
    for _ in 0..20_000 {
        let mut picks = [0; 7];
        fill(&mut picks);
        let middle = picks.map(|pick| pieces[usize::from(pick) % pieces.len()]).concat();
        let Some(parsed) = DistinguishedName::parse(&format!("cn={middle},dc=x")) else { continue };
        assert_eq!(dn(parsed.as_str()).as_str(), parsed.as_str());
        assert_eq!(dn(&parsed.key()).key(), parsed.key());
        assert!(!parsed.as_str().contains(['\n', '\r']));
        valid += 1;
    }
    assert!(valid > 1_000, "{valid}");
}

#[test]
fn external_keys_survive_storage_and_export() {
    let directory = with_external_users();
    assert_eq!([to_bytes(&cluster())[7], to_bytes(&directory)[7]], [1, 3]);
    let stored = Directory::read(&to_bytes(&directory), &keys(), &[ROOT]).expect("read");
    let mut imported = Directory::new(&[ROOT]);
    imported.import(&Import { files: export(&directory), roots: vec![] }, NOW).expect("imported");
    for mut copy in [stored, imported] {
        assert_eq!(caller(&copy, "zoe-key", NOW), Some(format!("{ZOE}: readonly spare")));
        assert_eq!(caller(&copy, "eve-key", NOW).as_deref(), Some("idp/eve: pictures"));
        let removal = copy.change(Change::RemovePolicy { policy: "spare".into() }, NOW);
        assert!(matches!(removal, Err(ChangeError::PolicyInUse { .. })));
    }
}

/// Builds version 2 as docs/internals/format/directory.md describes it.
#[test]
fn the_external_users_of_version_2_are_read() {
    let mut out = Writer::from(to_bytes(&Directory::new(&[ROOT]))[..16].to_vec());
    // No policies, groups or users, and then one active external user with one policy and claim.
    out.raw(b"\x00\x00\x00\x01\x07idp/eve\x01\x01\x08readonly\x01\x03sub\x03eve");
    out.varint(NOW);
    // No policies of LDAP users or groups, no access keys, and no revocations.
    out.raw(&[0; 4]);
    let mut bytes = out.into_bytes();
    bytes[7] = 2;
    bytes.extend(xxh3_128(&bytes).to_be_bytes());
    let read = Directory::read(&bytes, &keys(), &[ROOT]).expect("read");
    let eve = read.external().user("idp/eve").expect("recorded");
    let claims = [("sub".to_owned(), "eve".to_owned())].into();
    assert!(eve.grants_same(&ExternalUser::of_openid(&strings(&["readonly"]), &claims)));
    assert_eq!(read.external().sessions_end_micros("idp/eve"), NOW);
}

#[test]
fn an_openid_key_cannot_outlive_its_limit() {
    for expires in [0, NOW + 2 * OPENID_KEY_MICROS_MAX] {
        let later = KeyUpdate { expires_micros: Some(expires), ..KeyUpdate::default() };
        let changed = with_external_users().change(update("eve-key", later), NOW);
        assert_eq!(changed, Err(ChangeError::ExpiresTooLate));
    }
}

#[test]
fn a_record_is_dropped_after_its_last_key_policy_and_session() {
    let mut directory = with_external_users();
    directory.put_external(&[(ZOE.into(), zoe())], NOW + SECOND, NOW).expect("stored");
    directory.change(Change::RemoveKey { access_key: "zoe-key".into() }, NOW).expect("removed");
    let detach = Change::Detach { holder: user(ZOE), policies: strings(&["spare"]) };
    directory.change(detach, NOW).expect("detached");
    for (now, count) in [(NOW, 2), (NOW + SECOND, 1)] {
        directory.prune(now);
        assert_eq!(directory.external().users().count(), count);
    }
}

#[test]
fn a_repeated_import_follows_ldap_policies() {
    let mut directory = with_external_users();
    let mut import = Import { files: export(&directory), roots: vec![] };
    import.files.federated_policies.clear();
    import.files.group_policies.get_mut("cn=STAFF,dc=ORG").expect("exported").policy =
        "pictures".into();
    for (prunes, expected) in [(false, "pictures spare"), (true, "pictures")] {
        let update = ImportUpdate { since_micros: NOW, prunes };
        directory.import_again(&import, update, NOW).expect("imported");
        assert_eq!(caller(&directory, "zoe-key", NOW), Some(format!("{ZOE}: {expected}")));
    }
}

#[test]
fn a_person_in_200_groups_takes_less_than_600_bytes() {
    let groups: Vec<_> = (0..200).map(|at| dn(&format!("cn={at:060},dc=org"))).collect();
    let person = |at: usize| {
        let dn = dn(&format!("cn=person{at},ou=people,dc=example,dc=org"));
        let username = format!("person{at}");
        let id = format!("{at:036}");
        (dn.key(), ExternalUser::of_ldap(&LdapUser { dn, username, groups: groups.clone(), id }))
    };
    let people: Vec<_> = (0..200).map(person).collect();
    let mut directory = Directory::new(&[ROOT]);

    directory.put_external(&people, NOW + SECOND, NOW).expect("stored");
    let bytes = to_bytes(&directory);
    assert!(bytes.len() < 600 * people.len(), "{}", bytes.len());
    let stored = Directory::read(&bytes, &keys(), &[ROOT]).expect("read");
    assert!(people.iter().all(|(name, user)| stored.external().user(name) == Some(user)));
}

#[test]
fn a_full_directory_accepts_revocations() {
    let mut directory = with_external_users();
    let claims = [("jwt:name".to_owned(), "x".repeat(DOCUMENT_BYTES_MAX))].into();
    let demoted = [("idp/eve".into(), ExternalUser::of_openid(&strings(&["spare"]), &claims))];
    directory.put_external(&demoted, 0, NOW).expect("a known user");
    assert_eq!(caller(&directory, "eve-key", NOW).as_deref(), Some("idp/eve: spare"));
    let newcomer = [("cn=new,dc=org".into(), zoe())];
    assert_eq!(directory.put_external(&newcomer, 0, NOW), Err(ChangeError::Full));
    let disable = KeyUpdate { is_enabled: Some(false), ..KeyUpdate::default() };
    for change in [
        update("eve-key", disable),
        Change::EndSessions { parent: directory.parent("alice"), before_micros: NOW },
        Change::EnableUser { user: "cn=new,dc=org".into(), is_enabled: false },
        Change::RemoveUser { user: ZOE.into() },
    ] {
        directory.change(change, NOW).expect("a revocation");
    }
    assert_eq!(["eve-key", "zoe-key"].map(|key| caller(&directory, key, NOW)), [None, None]);
}

#[test]
fn the_primary_does_not_undo_a_demotion_that_only_the_standby_has_seen() {
    let with_token = |name: &str, seconds, policies: &[&str]| {
        let mut directory = with_external_users();

        let mut user = ExternalUser::of_openid(&strings(policies), &Default::default());
        user.token_micros = seconds * SECOND;
        directory.put_external(&[(name.to_owned(), user)], NOW + SECOND, NOW).expect("stored");
        directory
    };
    let primary = with_token("idp/eve", 5, &["pictures", "spare"]);
    for (seconds, policies, expected) in [
        (6, &["spare"][..], "idp/eve: "),
        (4, &["spare"], "idp/eve: pictures spare"),
        (6, &["pictures", "spare"], "idp/eve: pictures spare"),
    ] {
        let mut received = primary.clone();
        received.keep_local_sign_ins(&with_token("idp/eve", seconds, policies));
        assert_eq!(caller(&received, "eve-key", NOW).as_deref(), Some(expected));
    }
    let mut received = primary.clone();
    received.keep_local_sign_ins(&with_token("idp/only-here", 6, &[]));
    assert!(received.external().user("idp/only-here").is_some());
    let mut removed = primary.clone();
    removed.change(Change::RemoveUser { user: "idp/eve".to_owned() }, NOW).expect("removed");
    removed.keep_local_sign_ins(&primary);
    assert!(removed.external().user("idp/eve").is_none());
}

#[test]
fn a_moved_entry_keeps_its_keys_policies_and_ban() {
    const MOVED: &str = "cn=zoe,ou=new,dc=org";
    let entry = |name: &str, id: &str| LdapUser {
        dn: dn(name),
        username: "zoe".into(),
        groups: Vec::new(),
        id: id.into(),
    };
    let put = |directory: &mut Directory, name: &str, id: &str| {
        let users = [(name.to_owned(), ExternalUser::of_ldap(&entry(name, id)))];
        directory.put_external(&users, NOW + SECOND, NOW).expect("stored");
    };
    let enable = |name: &str, is_enabled| Change::EnableUser { user: name.into(), is_enabled };
    // At the new DN: nobody, the entry as an older node has recorded it, and another person.
    for present in [None, Some("7"), Some("8")] {
        let mut directory = with_external_users();

        put(&mut directory, ZOE, "7");
        directory.change(enable(ZOE, false), NOW).expect("disabled");
        directory.change(attach(user(MOVED), &["pictures"]), NOW).expect("attached");
        present.into_iter().for_each(|id| put(&mut directory, MOVED, id));
        directory.follow_move(ZOE, &entry(MOVED, "7"), NOW);
        if present == Some("8") {
            assert!(directory.external().has_namesake(MOVED));
            directory.change(enable(MOVED, true), NOW).expect("accepted");
            directory.follow_move(ZOE, &entry(MOVED, "7"), NOW);
        }
        let mut directory = Directory::read(&to_bytes(&directory), &keys(), &[ROOT]).expect("read");
        assert!(directory.external().is_disabled(MOVED) && !directory.has_keys_or_settings(ZOE));
        directory.change(enable(MOVED, true), NOW).expect("enabled");
        assert_eq!(caller(&directory, "zoe-key", NOW), Some(format!("{MOVED}: pictures spare")));
        directory.follow_move(MOVED, &entry(ZOE, "9"), NOW);
        assert!(!directory.has_keys_or_settings(ZOE));
    }
}
