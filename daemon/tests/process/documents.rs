//! INV-LEVEL-3, for every kind of cluster document.

use std::{collections::BTreeSet, fs, path::Path};

use holdfast_engine_api::documents::AnyDocumentFormat;

/// The value of each unknown field in the samples.
const UNKNOWN: &[u8] = b"future";

/// A sample of each kind in JSON. `?` stands for an unknown field, and the edit changes `111`.
const JSON: &[(&str, &str)] = &[
    (
        "cache",
        r#"Version 2
        {?, "slots": {"1": {?, "name": "111", "instance": "", "has_cache": true,
        "joined_seconds": 1}}, "requests": [{?, "id": "a", "pinned": true, "created_seconds": 111,
        "target": {?, "bucket": "b", "prefix": ""}}]}"#,
    ),
    (
        "cache",
        r#"[{?}, {"requests": [{?, "id": "a", "pinned": true, "created_seconds": 111,
        "machines": ["m"], "target": {?, "bucket": "b", "prefix": ""}}]}]"#,
    ),
    ("cache-gateway-", r#"{?, "view": {?, "used_bytes": 111, "requests": {"a": {?}}}}"#),
    ("console-sign-outs", r#"{"ann": {?, "through": 111, "later": []}}"#),
    (
        "console-tokens-",
        r#"[{?, "session": {?, "began_micros": 1, "account": ""}, "expires_at": 1, "encrypted": ""},
        {"session": {"began_micros": 111, "account": ""}, "expires_at": 1, "encrypted": ""}]"#,
    ),
    ("eviction", r#"{"b": {?, "owner": "111", "marks": {?}}}"#),
    ("hub", r#"{?, "limit_bytes": 111}"#),
    ("hub-uses", r#"{?, "term": 111}"#),
    ("jobs", r#"{?, "jobs": [{?, "id": "a", "progress": {?, "key": "111"}}]}"#),
    (
        "key-ring",
        r#"{?, "format": 1, "root": "111", "keys": {"a": {?, "current": null, "versions":
        [{?, "id": "000000000000000a", "created_micros": 111, "wrapped": "AQID"}]}}}"#,
    ),
    ("lifecycle-calendar", r#"{?, "seen": 111}"#),
    ("lifecycle-scans", r#"{"b": {?, "basis": "111"}}"#),
    ("minio-import", r#"{?, "deployment_id": "111", "buckets": {}}"#),
    ("provisioning", r#"{?, "lease": 111, "omitted": {?}}"#),
    ("replication-destinations", r#"{"a": {?, "id": "a", "bandwidth": 111}}"#),
    ("replication-held-versions", r#"{"a": [{"key": "111"}, {?, "key": "b"}]}"#),
    ("replication-identities", r#"{"a": {?, "losses": 111}}"#),
    ("replication-landmarks", r#"{"a": {?, "key": "111"}}"#),
    ("replication-repairs", "Version 2\n{?, \"repairs\": {\"a\": {?, \"losses\": 111}}}"),
    ("replication-repairs", r#"[{"a": {?, "job": {?}, "arrived": {?}}}, ["111"]]"#),
    (
        "replication-uploads",
        r#"{"a": {?, "destination": "", "id": "a", "order": 111, "created_micros": 1}}"#,
    ),
    ("restore", r#"{?, "separations": 111}"#),
    ("set/backup", r#"{?, "losses": 111}"#),
    ("set/comparison", r#"{?, "current": {?, "revision": 111, "totals": {?}}}"#),
    ("sign-ins-", r#"{"a": {?, "issued_micros": 111}}"#),
    ("site", r#"{?, "link": {?, "bandwidth": 111}, "former": {?}}"#),
    ("site-history", r#"{?, "peer": {?, "position": 111}}"#),
    ("site-progress", r#"{?, "term": 111}"#),
    ("site-revocations", r#"{?, "entries": [{?, "what": "a"}, {"what": "111"}]}"#),
    ("tier-states", r#"{"1": {?, "due_micros": 111, "check": {?}, "lost": [{?, "key": "a"}]}}"#),
    ("tiers", r#"{"1": {?, "id": 1, "settings": {?, "keep_days": 111}}}"#),
    ("vault-logins-", r#"{?, "secrets": {"a": {?, "at": 111, "is_accepted": true}}}"#),
];

/// The kinds that consist only of names and plain values, so that no place can have a field.
const WITHOUT_FIELDS: &[(&str, &str)] =
    &[("event-targets", r#"{"a": "111"}"#), ("site-deleted-buckets", r#"[["a", 111]]"#)];

/// Each kind in protobuf, with the numbers of a field for bytes and of a nested message.
const PROTOBUF: &[(&str, u8, Option<u8>)] = &[
    ("move", 13, Some(8)),
    ("move/task/", 1, Some(8)),
    ("set/rebuild/plan", 3, None),
    ("set/rebuild/range/", 4, Some(7)),
];

fn formats() -> Vec<&'static dyn AnyDocumentFormat> {
    [
        holdfast_admin::DOCUMENTS,
        holdfast_console::DOCUMENTS,
        holdfast_daemon::DOCUMENTS,
        holdfast_engine::DOCUMENTS,
        holdfast_engine_api::DOCUMENTS,
        holdfast_hub::DOCUMENTS,
        holdfast_jobs::DOCUMENTS,
        holdfast_providers::DOCUMENTS,
        holdfast_replication::DOCUMENTS,
        holdfast_s3_gateway::DOCUMENTS,
        holdfast_services::DOCUMENTS,
        holdfast_tiers::DOCUMENTS,
    ]
    .concat()
}

/// The samples, with `value` in the place that the edit changes.
fn samples(value: &str) -> Vec<(&'static str, Vec<u8>)> {
    let json = JSON.iter().chain(WITHOUT_FIELDS).map(|(name, text)| {
        (*name, text.replace('?', r#""x": "future""#).replace("111", value).into_bytes())
    });
    let field =
        |number: u8, bytes: &[u8]| [&[(number << 3) | 2, bytes.len() as u8], bytes].concat();
    // Field 99.
    let unknown = [&[0x9a, 0x06, UNKNOWN.len() as u8], UNKNOWN].concat();
    let protobuf = PROTOBUF.iter().map(|(name, text, nested)| {
        let nested = nested.map(|number| field(number, &unknown)).unwrap_or_default();
        (*name, [field(*text, value.as_bytes()), nested, unknown.clone()].concat())
    });
    json.chain(protobuf).collect()
}

/// Adds the name of each format that the product's code below `path` declares.
fn find_declared(path: &Path, names: &mut BTreeSet<String>) {
    if path.file_name().is_some_and(|name| name.to_string_lossy().ends_with("tests")) {
        return;
    }
    if path.is_dir() {
        fs::read_dir(path).unwrap().for_each(|it| find_declared(&it.unwrap().path(), names));
    } else if path.extension().is_some_and(|end| end == "rs") {
        let text = fs::read_to_string(path).unwrap();
        for call in text.split("DocumentFormat::").skip(1) {
            let (function, arguments) = call.split_once('(').unwrap_or_default();
            if ["json", "checked_json", "protobuf"].contains(&function) {
                names.insert(arguments.split('"').nth(1).unwrap().to_owned());
            }
        }
    }
}

fn count(bytes: &[u8], part: &[u8]) -> usize {
    bytes.windows(part.len()).filter(|window| *window == part).count()
}

#[test]
fn every_kind_of_document_keeps_unknown_fields_and_refuses_unknown_versions() {
    let mut declared = BTreeSet::new();
    for directory in ["crates", "daemon", "s3-gateway"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(directory);
        find_declared(&path, &mut declared);
    }
    let sampled: BTreeSet<_> = samples("").iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!(sampled, declared, "each format needs a sample");

    for ((name, stored), (_, edited)) in samples("111").into_iter().zip(samples("222")) {
        let format = formats().into_iter().find(|format| format.name() == name);
        let format = format.unwrap_or_else(|| panic!("no crate's DOCUMENTS has {name}"));
        let rewrite = |stored: &[u8]| {
            format.rewrite(stored, &edited).unwrap_or_else(|error| panic!("{name}: {error}"))
        };
        let rewritten = rewrite(&stored);
        let shown = format!("{name}: {}", String::from_utf8_lossy(&rewritten));
        let fields = count(&stored, UNKNOWN);
        assert_eq!(fields == 0, WITHOUT_FIELDS.iter().any(|it| it.0 == name), "{shown}");
        assert_eq!(count(&rewrite(b""), UNKNOWN), 0, "the type knows the field; {shown}");
        assert_eq!(count(&rewritten, UNKNOWN), fields, "{shown}");
        assert_eq!(count(&rewritten, b"222"), count(&stored, b"111"), "{shown}");

        let newer = b"Version 9\n{}";
        for refusal in [format.rewrite(newer, &edited), format.rewrite(&stored, newer)] {
            assert!(refusal.is_err_and(|it| it.to_string().contains("upgrade")), "{name}");
        }
    }
}
