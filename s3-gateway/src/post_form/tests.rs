//! Tests that read and verify complete POST forms.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hmac::{Hmac, KeyInit as _, Mac as _};
use holdfast_types::mutant::{Mutants, rounds};
use s3s::dto::StreamingBlob;
use sha1::Sha1;

use super::*;
use crate::error::s3_error;

const BOUNDARY: &str = "----b0d1ce";
const SECRET: &str = "secret";

/// 2029-12-31T23:59:59Z, a second before the policies expire.
const NOW: i64 = 1_893_455_999;

/// The policy conditions of most forms in these tests.
const CONDITIONS: &str = r#"{"bucket": "bkt"}, ["starts-with", "$key", "foo"], {"acl": "private"},
    ["starts-with", "$Content-Type", "text/plain"], ["content-length-range", 3, 2000]"#;

/// A form as Python's `requests` sends it: every field has a `filename`.
fn form(fields: &[(&str, &str)], file: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    for (name, value) in fields {
        let head = format!(
            "--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"{name}\"; filename=\"{name}\"\r\n\r\n"
        );
        body.extend_from_slice(format!("{head}{value}\r\n").as_bytes());
    }
    let head = "Content-Disposition: form-data; name=\"file\"; filename=\"C:\\My\\foo.txt\"\r\nContent-Type: image/png";
    body.extend_from_slice(format!("--{BOUNDARY}\r\n{head}\r\n\r\n").as_bytes());
    body.extend_from_slice(file);
    body.extend_from_slice(format!("\r\n--{BOUNDARY}--\r\n").as_bytes());
    body
}

/// A form with a policy and a Version 2 signature. A field in `changed` replaces the default one,
/// or removes it if its value is empty.
fn signed(conditions: &str, changed: &[(&str, &str)], file: &[u8]) -> Vec<u8> {
    let policy =
        format!(r#"{{"expiration": "2030-01-01T00:00:00Z", "conditions": [{conditions}]}}"#);
    let policy = BASE64_STANDARD.encode(policy);
    let mut mac = Hmac::<Sha1>::new_from_slice(SECRET.as_bytes()).expect("a key");
    mac.update(policy.as_bytes());
    let signature = BASE64_STANDARD.encode(mac.finalize().into_bytes());
    let usual = [
        ("kEy", "foo.txt"),
        ("AWSAccessKeyId", "access"),
        ("acl", "private"),
        ("signature", &signature),
        ("pOLICy", &policy),
        ("Content-Type", "text/plain"),
    ];
    let is_changed = |name: &str| changed.iter().any(|(other, _)| *other == name);
    let kept = usual.into_iter().filter(|(name, _)| !is_changed(name));
    let fields = kept.chain(changed.iter().copied().filter(|(_, value)| !value.is_empty()));
    form(&fields.collect::<Vec<_>>(), file)
}

fn headers() -> HeaderMap {
    let kind = format!("multipart/form-data; boundary=\"{BOUNDARY}\"");
    HeaderMap::from_iter([(CONTENT_TYPE, kind.parse().expect("a value"))])
}

/// A body made of `pieces`, and a counter of the bytes that were read from it.
fn body(pieces: Vec<Bytes>) -> (s3s::Body, Arc<AtomicUsize>) {
    let taken = Arc::new(AtomicUsize::new(0));
    let counted = taken.clone();
    let pieces = stream::iter(pieces).inspect(move |piece| {
        counted.fetch_add(piece.len(), Relaxed);
    });
    (StreamingBlob::wrap(pieces.map(Ok::<_, io::Error>)).into(), taken)
}

/// The upload that a form results in.
#[derive(Debug, PartialEq, Eq)]
struct Stored {
    signed: Option<SignedForm>,
    key: String,
    headers: HeaderMap,
    file: Vec<u8>,
}

async fn store(pieces: Vec<Bytes>, bucket: &str) -> S3Result<Stored> {
    let form = PostForm::read(&headers(), body(pieces).0).await?;
    let secret = form.signer().filter(|signer| signer.access_key == "access").map(|_| SECRET);
    let PostedObject { signed, key, headers, file, .. } = form.verify(secret, bucket, NOW)?;
    let pieces: Vec<Bytes> = file.try_collect().await.map_err(s3_error)?;
    Ok(Stored { signed, key, headers, file: pieces.concat() })
}

async fn store_whole(form: Vec<u8>) -> S3Result<Stored> {
    store(vec![form.into()], "bkt").await
}

/// A signed form becomes the PUT that its fields describe: `${filename}` is substituted, fields
/// become headers, and `x-ignore-` fields are dropped.
#[tokio::test]
async fn a_form_becomes_a_put() {
    let conditions = format!("{CONDITIONS}, [\"eq\", \"$x-amz-meta-name\", \"foo.txt\"]");
    let changed =
        [("kEy", "foo/../${filename}"), ("x-amz-meta-name", "${filename}"), ("x-ignore-a", "b")];
    let file = b"a\r\n--b\r\n------b0d1c\r\n\r\n";
    let stored = store_whole(signed(&conditions, &changed, file)).await.expect("stored");
    let expected =
        [("content-type", "text/plain"), ("x-amz-acl", "private"), ("x-amz-meta-name", "foo.txt")];
    let expected = expected
        .map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("a value")));
    assert_eq!(stored.headers, HeaderMap::from_iter(expected));
    assert_eq!(stored.signed.map(|signed| signed.access_key).as_deref(), Some("access"));
    assert_eq!(stored.key, "foo/../foo.txt");
    assert_eq!(stored.file, file);
    let anonymous =
        store_whole(form(&[("key", "k"), ("acl", "public-read")], b"")).await.expect("stored");
    assert_eq!((anonymous.signed, &anonymous.key[..], &anonymous.file[..]), (None, "k", &b""[..]));
}

/// Each case changes one thing in a valid form, and is refused with S3's error code.
#[tokio::test]
async fn forms_that_are_refused() {
    let file = &[b'x'; 3][..];
    let with = |changed: &[(&str, &str)]| signed(CONDITIONS, changed, file);
    let head = format!("--{BOUNDARY}\r\nContent-Disposition: form-data; name=");
    let (names, name) = ("${filename}".repeat(900), "f".repeat(30));
    let many_names = format!("{head}key\r\n\r\n{names}\r\n{head}file; filename={name}\r\n\r\nx");
    assert!(store_whole(with(&[])).await.is_ok());
    for (form, code) in [
        (with(&[("kEy", "")]), "InvalidArgument"),
        (with(&[("kEy", ""), ("key", "${filename}"), ("Key", "foo")]), "InvalidArgument"),
        (with(&[("AWSAccessKeyId", "sseca")]), "InvalidAccessKeyId"),
        (with(&[("signature", "")]), "InvalidArgument"),
        (with(&[("signature", "AAAA")]), "SignatureDoesNotMatch"),
        (with(&[("pOLICy", "e30=")]), "SignatureDoesNotMatch"),
        (with(&[("pOLICy", "")]), "InvalidArgument"),
        (with(&[("kEy", "bar")]), "AccessDenied"),
        (with(&[("x-amz-meta-a", "b")]), "AccessDenied"),
        (signed("{}", &[], file), "InvalidPolicyDocument"),
        (signed(CONDITIONS, &[], b"xx"), "EntityTooSmall"),
        (signed(CONDITIONS, &[], &[b'x'; 2001]), "EntityTooLarge"),
        (
            form(&[("key", &"k".repeat(FIELDS_BYTES_MAX))], file),
            "MaxPostPreDataLengthExceededError",
        ),
        (many_names.into(), "MaxPostPreDataLengthExceededError"),
        (
            format!("{head}key\r\n\r\nk\r\n--{BOUNDARY}--").into(),
            "IncorrectNumberOfFilesInPostRequest",
        ),
        (form(&[("key", "k")], format!("x\r\n--{BOUNDARY}x").as_bytes()), "MalformedPOSTRequest"),
        (b"no form".to_vec(), "IncompleteBody"),
    ] {
        let error = store_whole(form).await.expect_err(code);
        assert_eq!(error.code().as_str(), code, "{error:?}");
    }
    let error =
        store(vec![with(&[("bucket", "bkt")]).into()], "other").await.expect_err("another bucket");
    assert_eq!(error.code().as_str(), "AccessDenied");
}

/// Splits `body` into random pieces of up to `longest` bytes.
fn cut(random: &Mutants, body: &[u8], longest: usize) -> Vec<Bytes> {
    let (mut pieces, mut rest) = (Vec::new(), body);
    while !rest.is_empty() {
        let piece;
        (piece, rest) = rest.split_at((1 + random.below(longest)).min(rest.len()));
        pieces.push(Bytes::copy_from_slice(piece));
    }
    pieces
}

/// The result does not depend on how the network splits a form, and a form that is truncated at any
/// byte is never stored as a shorter file.
#[tokio::test]
async fn pieces_do_not_matter_and_ends_do() {
    let file = b"\r\n--\r\n------b0d1\r\r\n------b0d1c\n".repeat(9);
    let (form, random) = (signed(CONDITIONS, &[], &file), Mutants::new(3));
    let whole = store_whole(form.clone()).await.expect("stored");
    assert_eq!(whole.file, file);
    // The file ends with the boundary and the two bytes after it. The final CRLF is optional.
    let complete = form.len() - 2;
    for end in (0..=form.len()).chain([form.len(); 300]) {
        let longest = 1 + random.below(80);
        let stored = store(cut(&random, &form[..end], longest), "bkt").await;
        match stored {
            Ok(stored) => assert!(end >= complete && stored == whole, "{end} of {}", form.len()),
            Err(error) => {
                assert!(end < complete, "{end} of {}: {error:?}", form.len());
                assert_eq!(error.code().as_str(), "IncompleteBody");
            }
        }
    }
}

/// Randomly mutated forms cause no panic and are not buffered beyond the limit, and only uploads
/// that the policy allows are stored.
#[tokio::test]
async fn harmful_forms() {
    const PIECE: usize = 500;
    let random = Mutants::new(4);
    let named = format!("{CONDITIONS}, [\"starts-with\", \"$x-amz-meta-a\", \"\"]");
    let samples = [
        signed(CONDITIONS, &[], &[b'x'; 900]),
        signed(&named, &[("kEy", "foo/${filename}"), ("x-amz-meta-a", "b")], b"\r\n--"),
        form(&[("key", "k"), ("acl", "public-read"), ("redirect", "http://a")], b"xyz"),
        form(&[("key", &"k".repeat(FIELDS_BYTES_MAX + 9 * PIECE))], b"xyz"),
    ];
    let (mut read, mut stored, rounds) = (0, 0, rounds("forms", 3_000));
    for _ in 0..rounds {
        let (sent, taken) = body(cut(&random, &random.next(&samples), PIECE));
        let form = PostForm::read(&headers(), sent).await;
        assert!(
            taken.load(Relaxed) <= FIELDS_BYTES_MAX + PIECE,
            "the fields were read on beyond the bound"
        );
        let Ok(form) = form else { continue };
        let is_signed = form.signer().is_some();
        let Ok(mut posted) = form.verify(Some(SECRET), "bkt", NOW) else { continue };
        read += 1;
        let (before, mut seen) = (taken.load(Relaxed), 0);
        let is_whole = loop {
            match posted.file.next().await {
                Some(Ok(piece)) => seen += piece.len(),
                end => break end.is_none(),
            }
            assert!(
                taken.load(Relaxed) - before <= seen + PIECE + BOUNDARY.len() + 4,
                "the file is held"
            );
        };
        if is_signed && is_whole {
            stored += 1;
            assert!(posted.key.starts_with("foo") && (3..=2000).contains(&seen), "{}", posted.key);
            assert!(posted.headers.get("x-amz-acl").is_none_or(|acl| acl == "private"));
        }
    }
    assert!(
        read >= rounds / 30 && stored >= rounds / 30,
        "{read} were read, {stored} stored: the changes are too harmful"
    );
}

/// Reading stops at the size limit for fields, long before the end of a 64 MiB field.
#[tokio::test]
async fn endless_fields() {
    let piece = Bytes::from(vec![b'x'; 1 << 20]);
    let begin = format!("--{BOUNDARY}\r\nContent-Disposition: form-data; name=key\r\n\r\n");
    let pieces = [Bytes::from(begin)].into_iter().chain(std::iter::repeat_n(piece, 64));
    let (sent, taken) = body(pieces.collect());
    let error = PostForm::read(&headers(), sent).await.err().expect("too long");
    assert_eq!(error.code().as_str(), "MaxPostPreDataLengthExceededError");
    assert!(taken.load(Relaxed) < 2 << 20);
}

/// Only a POST of `multipart/form-data` is a form, and it needs a valid boundary.
#[test]
fn which_requests_are_forms() {
    for (method, kind, expected) in [
        (Method::POST, "multipart/form-data; boundary=a", true),
        (Method::POST, "Multipart/Form-Data;boundary=a", true),
        (Method::PUT, "multipart/form-data; boundary=a", false),
        (Method::POST, "multipart/form-data-like", false),
        (Method::POST, "application/xml", false),
    ] {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, kind.parse().expect("a value"))]);
        assert_eq!(is_form(&method, &headers), expected, "{method} {kind}");
    }
    for kind in [
        "multipart/form-data",
        "multipart/form-data; boundary=",
        "multipart/form-data; boundary=\"a",
    ] {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, kind.parse().expect("a value"))]);
        assert!(boundary(&headers).is_err(), "{kind}");
    }
}
