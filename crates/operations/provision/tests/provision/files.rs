//! Provisioning files as people write them, with and without mistakes.

use std::{io, path::Path};

use holdfast_provision::{
    LineError, Manifest, SecretSources, parse_default_buckets, parse_file, parse_quantity,
};
use rand::{Rng as _, SeedableRng as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng;

const EVERYTHING: &str = include_str!("everything.yaml");

fn parse(text: &str) -> Result<Manifest, LineError> {
    let sources = SecretSources {
        path: Path::new("/etc/store/provision.yaml"),
        variable: &|name| (name == "PASSWORD").then(|| "sesame-1\n".to_owned()),
        file: &|path| match path.to_str() {
            Some("/etc/store/password") => Ok("sesame-2\r\n".to_owned()),
            Some("/unexpanded") => Ok("$APP_PASSWORD\n".to_owned()),
            Some("/generated") => Ok("$x7Kq2mZp".to_owned()),
            Some("/two-lines") => Ok("alice\nsesame-3\n".to_owned()),
            _ => Err(io::ErrorKind::NotFound.into()),
        },
    };
    parse_file(text, &sources)
}

fn user(field: &str) -> String {
    format!("users:\n  - accessKey: alice\n    {field}\n")
}

fn bucket(field: &str) -> String {
    format!("buckets:\n  - name: logs\n    {field}\n")
}

#[test]
fn secrets_keep_their_exact_text() {
    for (field, expected) in [
        ("secretKey: 00123456", "00123456"),
        ("secretKey: 0x1234_56", "0x1234_56"),
        ("secretKey: 1.2345670", "1.2345670"),
        ("secretKey: |\n      in-a-block", "in-a-block"),
        ("secretKey: pa$$W0RD", "pa$$W0RD"),
        ("secretKey: $uperSecret1", "$uperSecret1"),
        ("secretKeyFile: /generated", "$x7Kq2mZp"),
        ("secretKeyEnv: PASSWORD", "sesame-1"),
        ("secretKeyFile: password", "sesame-2"),
    ] {
        let manifest = parse(&user(field)).unwrap();
        assert_eq!(manifest.users[0].secret.as_ref().unwrap().0, expected);
    }
}

/// Clusters store digests, so another value would make an upgrade apply old files again. The
/// expected one is from `sha256sum`.
#[test]
fn the_digest_covers_the_text_and_the_secrets() {
    let text = user("secretKeyEnv: PASSWORD");
    for text in [text.replace('\n', "\r\n"), text] {
        assert_eq!(parse(&text).unwrap().digest.0, "7faf051723e87fdcecd71f9c92c10ce9");
    }
}

#[test]
fn mistakes_have_a_line_and_a_cause_but_no_secret() {
    let rule = |rule: &str| bucket(&format!("lifecycle:\n      Rules:\n        - {rule}"));
    for (text, line, cause) in [
        ("# nothing\n".to_owned(), 1, "empty"),
        ("users: []\n---\nbuckets: []".to_owned(), 3, "second YAML document"),
        ("users: []\nusers: []".to_owned(), 2, "already set in line 1"),
        ("buckets:\n  name: logs".to_owned(), 1, "expected a list"),
        ("users: [{secretKey:sesame}]".to_owned(), 1, "a colon and a space"),
        (bucket("\n  - name: logs"), 4, "already listed in line 2"),
        (bucket("versionning: true"), 3, "unknown field \"versionning\""),
        (bucket("versioning: maybe"), 3, "true or false"),
        (bucket("purge: true"), 3, "would delete"),
        (bucket("policy: readonly"), 3, "none, download, upload or public"),
        (bucket("cors: |\n      {\"CORSRules\":\n       [{}]}"), 5, "AllowedOrigins is missing"),
        (rule("Filter: {Key: a}"), 5, "unknown field \"Key\""),
        (rule("Filter:\n            Prefix:"), 6, "no value"),
        (rule("Expiration: {Days: 30d}"), 5, "whole number"),
        (rule("Expiration: {Date: 01/02/2040}"), 5, "such as 2030-12-31"),
        (user("policy:"), 3, "`[]` for none"),
        (user("secretKey: #sesame"), 3, "in quotes"),
        (user("secretKey: &sesame"), 3, "in quotes"),
        (user("secretKey: !sesame"), 3, "quote a value"),
        (user("secretKey: *sesame"), 3, "invalid YAML"),
        (user("secretKey: ${PASSWORD}"), 3, "secretKeyEnv"),
        (user("secretKeyEnv: UNSET"), 3, "UNSET is not set"),
        (user("secretKeyFile: gone"), 3, "cannot read /etc/store/gone"),
        (user("secretKeyFile: /two-lines"), 3, "one non-empty line"),
        (user("secretKey: sesame\n    secretKeyEnv: PASSWORD"), 4, "both set"),
    ] {
        let error = parse(&text).expect_err(&text);
        assert!(error.line == line && error.cause.contains(cause), "{text}\n{error}");
        assert!(!error.cause.contains("sesame"), "{error}");
    }
}

#[test]
fn nesting_and_aliases_are_limited() {
    assert!(parse(&"- ".repeat(100_000)).unwrap_err().cause.contains("too deeply"));
    let mut text = "x-0: &a0 [a]\n".to_owned();
    for level in 1..20 {
        text += &format!("x-{level}: &a{level} [{}]\n", format!("*a{}, ", level - 1).repeat(9));
    }
    assert!(parse(&text).unwrap_err().cause.contains("too much data"));
}

#[test]
fn embedded_documents_share_the_budget_for_aliases() {
    let document = format!("{{a: &a {}, b: [{}]}}", "x".repeat(10_000), "*a, ".repeat(100));
    let file = |count| {
        let entries = (0..count).map(|n| format!("- {{name: p{n}, document: '{document}'}}"));
        format!("policies:\n{}", entries.collect::<Vec<_>>().join("\n"))
    };
    assert!(parse(&file(1)).is_ok());
    assert!(parse(&file(25)).is_err_and(|error| error.cause.contains("too much data")));
}

#[test]
fn placeholders_are_not_secrets() {
    let texts = "$NAME,$app_key,$(NAME),x${NAME}y,${NAME:-x},app-$NAME,{{ .Values.key }},%NAME%";
    let fields = texts.split(',').map(|text| format!("secretKey: '{text}'"));
    for field in fields.chain(["secretKeyFile: /unexpanded".to_owned()]) {
        assert!(parse(&user(&field)).expect_err(&field).cause.contains("placeholder"), "{field}");
    }
}

#[test]
fn sizes_take_fractions_and_kubernetes_units() {
    let read = ["1.5TiB", "500Gi", " 15.36 tb ", "0", "1500", "0.0001K"].map(parse_quantity);
    assert_eq!(read, [3 << 39, 500 << 30, 15_360_000_000_000, 0, 1500, 1].map(Ok));
    for wrong in ["", ".", "Gi", "1.5", "1.2.3G", "1,5G", "1 2G", "-1G", "5i", "99999999Ti"] {
        assert!(parse_quantity(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn default_buckets_take_any_separator() {
    let buckets = parse_default_buckets(" one, two:download;three:none\n one,").unwrap();
    let names: Vec<_> = buckets.iter().map(|bucket| &bucket.name.value).collect();
    assert_eq!(names, ["one", "two", "three"]);
    for wrong in ["logs: public", "logs :public", "logs:open", "logs,logs:public"] {
        assert!(parse_default_buckets(wrong).is_err(), "{wrong}");
    }
}

/// Seeded edits of a valid file never panic, and a node can read each manifest that results.
#[test]
fn damaged_files_never_panic() {
    let pieces: Vec<_> =
        "\n \t \r : - [ ] { } \" ' # | & ! ~ é \0 *private <<: ".split(' ').collect();
    let mut accepted = 0;
    for seed in 0..2000 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut text: Vec<char> = EVERYTHING.chars().collect();
        for _ in 0..random.random_range(1..4) {
            let start = random.random_range(0..text.len());
            let end = text.len().min(start + random.random_range(0..6));
            text.splice(start..end, pieces.choose(&mut random).unwrap().chars());
        }
        if let Ok(manifest) = parse(&String::from_iter(text)) {
            let sent = serde_json::to_string(&manifest).unwrap();
            assert_eq!(serde_json::from_str::<Manifest>(&sent).unwrap(), manifest, "seed {seed}");
            accepted += 1;
        }
    }
    assert!((20..1000).contains(&accepted), "{accepted}");
}
