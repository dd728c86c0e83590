//! Responses of other servers, the hub's documents, and zip archives. The first field is the kind
//! of input.

use holdfast_hub_format::{CommitList, ModelMetadata, Repository, is_revision, is_tag};
use holdfast_remote::s3::{ErrorDocument, XmlElement};
use http::StatusCode;

use crate::input::{fields, join, text_seeds};

pub(crate) fn parse(input: &[u8]) -> bool {
    let [kind, bytes, other] = fields(input);
    match kind {
        b"xml" => XmlElement::parse(bytes).map(|root| (root.canonical(), root.to_xml())).is_ok(),
        b"error" => {
            let document = ErrorDocument::read(StatusCode::NOT_FOUND, bytes);
            document.cause().is_some() || document.code != "404"
        }
        b"commit" => parse_commit(bytes, other),
        b"model" => serde_json::from_slice(bytes).map(|it| ModelMetadata::from_info(&it)).is_ok(),
        b"name" => parse_name(&String::from_utf8_lossy(bytes)),
        b"zip" => unpack(bytes),
        _ => false,
    }
}

fn parse_commit(json: &[u8], older: &[u8]) -> bool {
    let Ok(list) = CommitList::parse(json) else { return false };
    assert_eq!(CommitList::parse(&list.to_json()).as_ref(), Ok(&list));
    let _ = (list.stored_totals(), list.looks_loadable(), list.fingerprint());
    CommitList::parse(older).map(|older| list.successors_of(&older)).is_ok()
}

fn parse_name(text: &str) -> bool {
    let _ = (Repository::split_key(text), is_revision(text), is_tag(text));
    let Some(repository) = Repository::parse(text) else { return false };
    assert!(!repository.prefix().split('/').any(|name| name == ".."));
    true
}

/// An archive unpacks to no more than the memory that is reserved for it.
fn unpack(archive: &[u8]) -> bool {
    holdfast_archive::is_own(archive);
    let Ok(files) = holdfast_archive::read(archive) else { return false };
    let bytes: usize = files.iter().map(|(_, content)| content.len()).sum();
    assert!(bytes <= holdfast_archive::unpacked_bytes_max(archive));
    true
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let files = [("a/b".to_owned(), "text".repeat(9)), ("c".to_owned(), String::new())];
    let mut seeds = text_seeds(include_str!("../seeds/remote.txt"));
    seeds.push(join(&[b"zip", &holdfast_archive::write(&files)]));
    seeds
}
