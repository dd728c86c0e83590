//! Sequences of starts with new, stale and reverted files.

use std::{io, path::Path};

use holdfast_provision::{
    FileSection, Manifest, ProvisionHistory, SecretSources, StartupFile, field, parse_file,
};
use serde_json::json;

fn parse(text: &str) -> Manifest {
    let sources = SecretSources {
        path: Path::new("provision.yaml"),
        variable: &|_| None,
        file: &|_| Err(io::ErrorKind::NotFound.into()),
    };
    parse_file(text, &sources).unwrap()
}

fn with_secret(rest: &str) -> Manifest {
    parse(&format!("users:\n- accessKey: ann\n  secretKey: {rest}"))
}

/// Returns whether the start sets the secret key.
fn start(history: &mut ProvisionHistory, node: &str, rest: &str) -> bool {
    let file = StartupFile::new("a.yaml", &with_secret(rest), Some(node.to_owned()));
    if !history.is_change(&file) {
        history.record_skipped(&file);
        return false;
    }
    let is_set = history.compare(&file, FileSection::Users, "ann").applies(field::SECRET, false);
    history.record_applied(&file);
    is_set
}

#[test]
fn a_reverted_file_is_a_change_and_a_stale_one_is_not() {
    let mut history = ProvisionHistory::default();
    let steps = [
        ("a", "one", true),
        ("b", "one", false),
        ("a", "two", true),
        ("b", "one", false),
        ("b", "one # comment", false),
        ("standby", "one", false),
        ("a", "three", true),
        ("b", "two", false),
        ("b", "three", false),
        ("b", "one", true),
        ("a", "three", false),
        ("a", "one", false),
        ("a", "three", true),
    ];
    for (step, (node, secret, is_set)) in steps.into_iter().enumerate() {
        assert_eq!(start(&mut history, node, secret), is_set, "step {step}");
    }
}

#[test]
fn a_manual_application_is_neither_undone_nor_repeated() {
    let mut history = ProvisionHistory::default();
    assert!(start(&mut history, "a", "one"));
    history.record_manual(None, &with_secret("two"));
    assert!(!start(&mut history, "a", "one\n  policy: readonly"));
    assert!(!start(&mut history, "a", "two\n  policy: readonly"));
    assert!(start(&mut history, "a", "one"));
    assert!(start(&mut history, "a", "two"));
}

#[test]
fn a_record_of_digests_takes_its_fields_from_the_newest_known_file() {
    let stored = json!({ "applied": [with_secret("one").digest, with_secret("two").digest] });
    let released: ProvisionHistory = serde_json::from_value(stored).unwrap();
    assert!(!start(&mut released.clone(), "a", "two # comment"));
    for order in [["one", "two"], ["two", "one"]] {
        let mut history = released.clone();
        assert!(order.iter().all(|secret| !start(&mut history, secret, secret)));
        assert!(!start(&mut history, "one", "two\n  policy: readonly"));
        assert!(start(&mut history, "two", "three"));
    }
}

#[test]
fn an_incomplete_record_detaches_policies_and_attaches_none() {
    let history = ProvisionHistory::lost();
    let file = StartupFile::new("a.yaml", &with_secret("one\n  policy: [kept, added]"), None);
    let edits = history.compare(&file, FileSection::Users, "ann");
    let stored = ["deny", "kept", "removed"].map(str::to_owned);
    let merged = edits.merge(field::POLICY, stored.into(), |name| name == "deny");
    assert_eq!(merged.into_iter().collect::<Vec<_>>(), ["deny", "kept"]);
}

/// Other hashes would make an upgrade apply unchanged fields again.
#[test]
fn the_record_has_stable_hashes_and_no_secret() {
    let mut history = ProvisionHistory::default();
    history.record_applied(&StartupFile::new(
        "a.yaml",
        &parse(include_str!("everything.yaml")),
        None,
    ));
    let stored = serde_json::to_value(&history).unwrap();
    assert!(["00123456", "1.2345e10"].iter().all(|secret| !stored.to_string().contains(secret)));
    assert_eq!(stored["current"]["content"], "18c9b3388473cd2c917662a0d41a81b2");
}

/// Returns whether the start would create the user `ann`, and which policies it would attach.
fn start_with(history: &mut ProvisionHistory, text: &str) -> (bool, Vec<String>) {
    let file = StartupFile::new("a.yaml", &parse(text), Some("a".to_owned()));
    assert!(history.is_change(&file));
    let edits = history.compare(&file, FileSection::Users, "ann");
    let outcome =
        (edits.is_new(), Vec::from_iter(edits.merge(field::POLICY, [].into(), |_| false)));
    history.record_applied(&file);
    outcome
}

const ANN: &str = "users: [{accessKey: ann, secretKey: one, policy: rw}]";

#[test]
fn an_entry_that_returns_grants_nothing_unless_it_has_a_new_secret_key() {
    let mut history = ProvisionHistory::default();
    assert_eq!(start_with(&mut history, ANN), (true, vec!["rw".to_owned()]));
    start_with(&mut history, "users: []");
    for (text, is_new) in [
        (ANN.to_owned(), false),
        (format!("{ANN}\nbuckets: [{{name: other}}]"), false),
        (ANN.replace("one", "two"), true),
    ] {
        let mut history = history.clone();
        history.omitted.dismiss();
        let (is_created, policies) = start_with(&mut history, &text);
        assert_eq!((is_created, !policies.is_empty()), (is_new, is_new), "{text}");
    }
}

#[test]
fn only_the_file_that_had_a_field_omits_it() {
    let omitted = |history: &ProvisionHistory| {
        let entries = history.omitted.entries();
        Vec::from_iter(entries.map(|it| (it.is_whole, it.had(field::SECRET, "one"))))
    };
    let mut history = ProvisionHistory::default();
    start_with(&mut history, ANN);
    history.record_manual(Some("other.yaml"), &parse("groups: []"));
    history.record_manual(None, &parse("groups: []"));
    assert_eq!(omitted(&history), []);
    let mut copied = history.clone();
    copied.record_manual(None, &parse(ANN));
    start_with(&mut copied, "users: []");
    assert_eq!(omitted(&copied), [(true, true)]);
    let mut promoted = history.clone();
    promoted.record_applied(&StartupFile::new("b.yaml", &parse("users: []"), Some("b".to_owned())));
    assert_eq!(omitted(&promoted), []);
    history.record_manual(Some("a.yaml"), &parse("users: [{accessKey: ann}]"));
    assert_eq!(omitted(&history), [(false, true)]);
    start_with(&mut history, "users: []");
    assert_eq!(omitted(&history), [(true, true)]);
    history.record_manual(Some("other.yaml"), &parse(ANN));
    assert_eq!(omitted(&history), []);
}
