//! Any writer of the bucket can change a list, so the parser gets generated and mutated ones.

use holdfast_hub_format::{
    CommitFile, CommitList, CommitUpstream, ModelMetadata, Repository, short_hash,
};
use rand::{Rng as _, SeedableRng as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

const SEEDS: u64 = 4_000;

fn random_id(random: &mut ChaCha8Rng) -> String {
    short_hash(&random.random::<u64>().to_string())
}

fn random_list(random: &mut ChaCha8Rng) -> CommitList {
    let mut list = CommitList {
        created: random.random_bool(0.5).then(|| random.random::<u32>().into()),
        parent: random.random_bool(0.5).then(|| random_id(random)),
        upstream: Some(CommitUpstream { url: "http://hub/".into(), commit: random_id(random) }),
        on_demand: random.random_bool(0.3),
        pinned: random.random(),
        metadata: ModelMetadata::from_info(&json!({ "pipeline_tag": "fill-mask" })),
        ..CommitList::default()
    };
    for path in ["a/b/.c", "ü \"x\".bin", "README.md"].iter().take(random.random_range(0..=3)) {
        let mut file = CommitFile {
            size: random.random_range(0..1 << 40),
            oid: random_id(random),
            sha256: random.random_bool(0.5).then(|| "ab".repeat(32)),
            etag: format!("\"{}-2\"", random_id(random)),
            directory: random.random_bool(0.3).then(|| random_id(random)),
            xet_hash: random.random_bool(0.3).then(|| "cd".repeat(32)),
            by_content: false,
        };
        file.by_content = file.directory.is_none() && random.random_bool(0.2);
        if list.on_demand && random.random() {
            file.clear_location();
        }
        list.files.insert((*path).to_owned(), file);
    }
    list
}

/// Replaces one value, or renames or drops one field.
fn mutate_value(value: &mut Value, random: &mut ChaCha8Rng) {
    let texts = ["", "*", "../x", "a//b", "/a", ".refs", "\"a\", \"b\"", "a\r\nb", "main"];
    let text = *texts.choose(random).unwrap();
    let Some(fields) = value.as_object_mut().filter(|fields| !fields.is_empty()) else {
        let others =
            [json!(text), json!(u64::MAX), json!(-1), json!(null), json!(false), json!([])];
        return value.clone_from(others.choose(random).unwrap());
    };
    let mut name = fields.keys().nth(random.random_range(0..fields.len())).unwrap().clone();
    if fields.contains_key("files") && random.random_bool(0.7) {
        name = "files".to_owned();
    }
    if random.random_bool(0.8) {
        mutate_value(&mut fields[&name], random);
    } else if let Some(moved) = fields.remove(&name) {
        fields.insert(text.to_owned(), moved);
    }
}

/// Returns whether the parser accepts the document, after checking what callers rely on.
fn check(json: &[u8], seed: u64) -> bool {
    let Ok(list) = CommitList::parse(json) else { return false };
    let repository = Repository::parse("o/m").unwrap();
    let is_hex = |text: &str| text.len() >= 40 && text.bytes().all(|it| it.is_ascii_hexdigit());
    for (path, file) in &list.files {
        let key = repository.file_key(&"c".repeat(40), path, file);
        let name = key.strip_prefix("models/o/m/").unwrap().trim_start_matches(".files/");
        assert!(is_hex(name.split('/').next().unwrap()), "seed {seed}: {key}");
        assert!(key.split('/').all(|part| !["", ".", ".."].contains(&part)), "seed {seed}: {key}");
        assert!(is_hex(&file.oid) && is_hex(file.content_hash()), "seed {seed}");
        assert!(!file.etag.contains(['*', ',', '\n']), "seed {seed}");
        assert!(file.is_stored() || list.on_demand, "seed {seed}");
        assert!(file.size.checked_mul(100_000).is_some(), "seed {seed}");
    }
    assert!(list.created < Some(1 << 38), "seed {seed}");
    assert_eq!(CommitList::parse(&list.to_json()), Ok(list), "seed {seed}");
    true
}

#[test]
fn lists_survive_storing_and_have_the_lowest_version_that_fits() {
    for seed in 0..SEEDS {
        let mut list = random_list(&mut ChaCha8Rng::seed_from_u64(seed));
        let json = String::from_utf8(list.to_json()).unwrap();
        assert_eq!(CommitList::parse(json.as_bytes()).as_ref(), Ok(&list), "seed {seed}");
        let version = if json.contains("by_content") {
            3
        } else {
            1 + u32::from(list.on_demand || json.contains("directory"))
        };
        let field = |version| format!("\"version\":{version}");
        assert!(json.contains(&field(version)), "seed {seed}");
        let lowered = json.replace(&field(version), &field(version - 1));
        assert!(CommitList::parse(lowered.as_bytes()).is_err(), "seed {seed}");
        let fingerprint = list.fingerprint();
        list.files.values_mut().for_each(CommitFile::clear_location);
        assert_eq!(CommitList::new(list.files).fingerprint(), fingerprint, "seed {seed}");
    }
}

#[test]
fn a_mutated_list_is_refused_or_safe() {
    let mut accepted = 0;
    for seed in 0..SEEDS {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut json = random_list(random).to_json();
        let mut value = serde_json::from_slice(&json).unwrap();
        mutate_value(&mut value, random);
        accepted += u64::from(check(value.to_string().as_bytes(), seed));
        let at = random.random_range(0..json.len());
        assert!(!check(&json[..at], seed), "seed {seed}");
        json[at] = random.random();
        accepted += u64::from(check(&json, seed));
    }
    assert!((SEEDS / 10..SEEDS).contains(&accepted), "{accepted}");
}

#[test]
fn released_lists_are_read_and_future_ones_are_named() {
    let file = json!({ "size": 1, "oid": "a".repeat(40), "etag": "\"e\"" });
    assert!(check(json!({ "version": 1, "files": { "w": file } }).to_string().as_bytes(), 0));
    let refusal = CommitList::parse(br#"{"files": 7, "version": 4}"#).unwrap_err();
    assert!(refusal.contains("newer Holdfast"), "{refusal}");
}

/// A path that ends with `+` is stored.
fn list_of(paths: &str) -> CommitList {
    let entry = |path: &str| {
        let etag = if path.ends_with('+') { "\"1\"" } else { "" }.to_owned();
        (path.trim_end_matches('+').to_owned(), CommitFile { etag, ..CommitFile::default() })
    };
    CommitList::new(paths.split_whitespace().map(entry).collect())
}

#[test]
fn a_tag_needs_the_stored_files_and_those_that_replace_them() {
    for (old, new, needed) in [
        ("a.json+ w.st", "a.json w.st b.st", "a.json"),
        ("a.json+ w.st+", "a.json w.st onnx/w", "a.json onnx/w w.st"),
        ("w.st+ x.bin", "1.st 2.st w.st.index.json x.bin", "1.st 2.st w.st.index.json"),
        ("q4.gguf+ q8.gguf", "q2.gguf q4.gguf q8.gguf", "q4.gguf"),
        ("w-1-of-2.st+ w-2-of-2.st+ all.st", "w-1-of-1.st all.st", "w-1-of-1.st"),
        ("d-1-of-2.pq+ d-2-of-2.pq", "d-1-of-3.pq d-2-of-3.pq d-3-of-3.pq", ""),
        ("", "w.st", ""),
    ] {
        let found = Vec::from_iter(list_of(new).successors_of(&list_of(old)));
        assert_eq!(found.join(" "), needed, "from {old} to {new}");
    }
}
