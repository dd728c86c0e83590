//! Browser uploads with signed POST forms, tested through the whole service over HTTP.

use crate::support::{Answer, Call, Harness, get, now, sign::PolicySigner};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

const BOUNDARY: &str = "----b0d1ce";

/// The default conditions of the policy.
const CONDITIONS: &str = r#"{"bucket": "bkt"}, ["starts-with", "$key", "photos/"],
    ["starts-with", "$Content-Type", "image/"], {"x-amz-meta-album": "summer"}, ["content-length-range", 4, 8]"#;

/// A form as a browser sends it.
#[derive(Clone)]
struct Form {
    /// The credentials and time of the signature.
    signer: Call,
    conditions: &'static str,
    /// Seconds since the epoch.
    expires: u64,
    /// The fields that the visitor submits.
    fields: Vec<(&'static str, &'static str)>,
    /// Replacements for the policy and signature fields. An empty value removes the field.
    forged: Vec<(&'static str, String)>,
    /// Headers of the request itself.
    headers: Vec<(&'static str, &'static str)>,
    file: &'static [u8],
}

impl Form {
    /// A valid form.
    fn new() -> Self {
        let fields = [
            ("key", "photos/${filename}"),
            ("Content-Type", "image/png"),
            ("x-amz-meta-album", "summer"),
        ];
        Self {
            signer: Call::new("POST", "/bkt"),
            conditions: CONDITIONS,
            expires: now() + 60,
            fields: fields.into(),
            forged: Vec::new(),
            headers: Vec::new(),
            file: b"a photo",
        }
    }

    /// Replaces a field, or adds it.
    fn say(&mut self, name: &'static str, value: &'static str) {
        self.fields.retain(|(known, _)| *known != name);
        self.fields.push((name, value));
    }

    /// The policy in base64.
    fn policy(&self, signer: &PolicySigner) -> String {
        let expires = OffsetDateTime::from_unix_timestamp(self.expires as i64).expect("a time");
        let expires = expires.format(&Rfc3339).expect("a text");
        let PolicySigner { credential, date, .. } = signer;
        BASE64_STANDARD.encode(format!(
            r#"{{"expiration": "{expires}", "conditions": [{}, {{"x-amz-algorithm": "AWS4-HMAC-SHA256"}},
                {{"x-amz-credential": "{credential}"}}, {{"x-amz-date": "{date}"}}]}}"#,
            self.conditions
        ))
    }

    async fn send(&self, harness: &Harness) -> Answer {
        let signer = PolicySigner::new(&self.signer);
        let policy = self.policy(&signer);
        let proofs = [
            ("x-amz-algorithm", "AWS4-HMAC-SHA256".to_owned()),
            ("x-amz-credential", signer.credential.clone()),
            ("x-amz-date", signer.date.clone()),
            ("x-amz-signature", signer.sign(&policy)),
            ("policy", policy),
        ];
        let is_forged = |name| self.forged.iter().any(|(forged, _)| *forged == name);
        let proofs = proofs.into_iter().filter(|(name, _)| !is_forged(*name));
        let said = self.fields.iter().map(|(name, value)| (*name, (*value).to_owned()));
        let mut body = Vec::new();
        let forged = self.forged.iter().filter(|(_, value)| !value.is_empty()).cloned();
        for (name, value) in said.chain(proofs).chain(forged) {
            let head = format!("Content-Disposition: form-data; name=\"{name}\"");
            body.extend(format!("--{BOUNDARY}\r\n{head}\r\n\r\n{value}\r\n").bytes());
        }
        let head = "Content-Disposition: form-data; name=\"file\"; filename=\"a.png\"";
        body.extend(format!("--{BOUNDARY}\r\n{head}\r\n\r\n").bytes());
        body.extend(self.file);
        body.extend(format!("\r\n--{BOUNDARY}--\r\n").bytes());
        let kind = format!("multipart/form-data; boundary={BOUNDARY}");
        let call = Call::new("POST", &self.signer.path).header("content-type", &kind).body(body);
        let headers = self.headers.iter();
        let call = headers.fold(call, |call, (name, value)| call.header(name, value));
        call.send_unsigned(harness).await
    }
}

/// The file is stored with the form's key and metadata, and the XML response names the object.
#[tokio::test]
async fn a_signed_form_stores_its_file() {
    let harness = Harness::with_bucket().await;
    let mut form = Form::new();
    form.conditions = r#"{"bucket": "bkt"}, ["starts-with", "$key", "photos/"], {"success_action_status": "201"},
        ["starts-with", "$Content-Type", "image/"], {"x-amz-meta-album": "summer"}"#;
    form.say("success_action_status", "201");
    let stored = form.send(&harness).await;
    assert_eq!((stored.status, stored.tag("Key").as_str()), (201, "photos/a.png"), "{stored:?}");
    assert_eq!(stored.tag("Location"), "http://gateway.test/bkt/photos/a.png");
    let read = get(&harness, "/bkt/photos/a.png").await;
    assert_eq!(read.ok().text(), "a photo");
    assert_eq!(
        (read.header("content-type"), read.header("x-amz-meta-album")),
        ("image/png", "summer")
    );
}

/// Each case changes one thing in a valid form, and is refused with an error that names the cause.
#[tokio::test]
async fn every_condition_of_a_form_is_kept() {
    type Change = fn(&mut Form);
    let harness = Harness::with_bucket().await;
    Call::new("PUT", "/other").send(&harness).await.ok();
    let cases: [(Change, u16, &str, &str); 14] = [
        (|form| form.say("key", "films/a.png"), 403, "AccessDenied", "$key"),
        (|form| form.file = b"tin", 400, "EntityTooSmall", "must have at least 4"),
        (|form| form.file = b"large one", 400, "EntityTooLarge", "must not exceed 8"),
        (|form| form.say("Content-Type", "text/html"), 403, "AccessDenied", "$content-type"),
        (|form| form.say("x-amz-meta-album", "winter"), 403, "AccessDenied", "$x-amz-meta-album"),
        (|form| form.expires = now() - 3_600, 403, "AccessDenied", "Policy expired"),
        (|form| form.say("x-amz-meta-by", "me"), 403, "AccessDenied", "fields: x-amz-meta-by"),
        (|form| form.say("acl", "public-read"), 403, "AccessDenied", "fields: acl"),
        (|form| form.signer.path = "/other".to_owned(), 403, "AccessDenied", "$bucket"),
        (
            |form| {
                let larger = Form { expires: form.expires + 3_600, ..form.clone() };
                form.forged = vec![("policy", larger.policy(&PolicySigner::new(&form.signer)))];
            },
            403,
            "SignatureDoesNotMatch",
            "",
        ),
        (
            |form| form.forged = vec![("x-amz-signature", "0".repeat(64))],
            403,
            "SignatureDoesNotMatch",
            "",
        ),
        (
            |form| form.signer.secret_key = "guessed-wrong".to_owned(),
            403,
            "SignatureDoesNotMatch",
            "",
        ),
        (|form| form.signer.access_key = "nobody".to_owned(), 403, "InvalidAccessKeyId", ""),
        (
            |form| {
                let proofs = [
                    "policy",
                    "x-amz-algorithm",
                    "x-amz-credential",
                    "x-amz-date",
                    "x-amz-signature",
                ];
                form.forged = proofs.map(|name| (name, String::new())).into();
            },
            403,
            "AccessDenied",
            "",
        ),
    ];
    for (at, (change, status, code, said)) in cases.into_iter().enumerate() {
        let mut form = Form::new();
        change(&mut form);
        let answer = form.send(&harness).await;
        answer.refused(status, code);
        assert!(answer.text().contains(said), "{at}: {}", answer.text());
        for bucket in ["/bkt", "/other"] {
            assert_eq!(get(&harness, bucket).await.ok().tags("Key"), [""; 0], "{at}");
        }
    }
    assert_eq!(Form::new().send(&harness).await.status, 204, "nothing else was wrong");
}

/// A form cannot allow more than its signer's permissions. Here, a user who may write to one prefix
/// signs a form for all keys.
#[tokio::test]
async fn a_form_does_no_more_than_its_signer_may() {
    let harness = Harness::with_bucket().await;
    let photos =
        r#"{"Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::bkt/photos/*"}"#;
    harness.user("alice", photos).await;
    let mut form = Form::new();
    form.signer = form.signer.by("alice");
    form.conditions = r#"{"bucket": "bkt"}, ["starts-with", "$key", ""], ["starts-with", "$Content-Type", ""],
        ["starts-with", "$x-amz-meta-album", ""]"#;
    assert_eq!(form.send(&harness).await.status, 204);
    form.say("key", "films/a.png");
    form.send(&harness).await.refused(403, "AccessDenied");
    assert_eq!(get(&harness, "/bkt").await.tags("Key"), ["photos/a.png"]);
}

/// The HTTP headers of a form upload count as they do for a PUT, both as condition keys in policies
/// and as preconditions.
#[tokio::test]
async fn headers_beside_a_form_count() {
    let harness = Harness::with_bucket().await;
    let deny = |condition: &str| {
        format!(
            r#"{{"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject",
                "Resource": "arn:aws:s3:::bkt/*", "Condition": {{"StringLike": {{{condition}}}}}}}"#
        )
    };
    let from = deny(r#""aws:Referer": "http://spam.example/*""#);
    let by = deny(r#""aws:UserAgent": "old*""#);
    let policy = format!(r#"{{"Version": "2012-10-17", "Statement": [{from}, {by}]}}"#);
    Call::new("PUT", "/bkt?policy").body(policy).send(&harness).await.ok();
    let all = r#"{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::bkt/*"}"#;
    harness.user("alice", all).await;
    for (header, status) in [
        (("referer", "http://spam.example/1"), 403),
        (("user-agent", "old/1.0"), 403),
        (("x-amz-expected-bucket-owner", "other"), 403),
        (("referer", "http://site.example/1"), 204),
        (("if-none-match", "*"), 412),
    ] {
        let mut form = Form::new();
        form.signer = form.signer.by("alice");
        form.headers = vec![header];
        assert_eq!(form.send(&harness).await.status, status, "{header:?}");
    }
}

/// The tags of a form are checked like those of PutObjectTagging.
#[tokio::test]
async fn a_misspelled_tag_element_is_refused() {
    let harness = Harness::with_bucket().await;
    let conditions = r#"{"bucket": "bkt"}, {"key": "k"}, ["starts-with", "$tagging", ""]"#;
    let mut form = Form { conditions, fields: vec![("key", "k")], ..Form::new() };
    form.say("tagging", "<Tagging><TagSet><Tagg/></TagSet></Tagging>");
    form.send(&harness).await.refused(400, "MalformedXML");
    form.say("tagging", "<Tagging><TagSet/></Tagging>");
    form.send(&harness).await.ok();
}
