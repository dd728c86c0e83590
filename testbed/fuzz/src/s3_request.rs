//! Turns text into an HTTP request, and signs it.
//!
//! The text has a line with the method and target, header lines, an empty line and the body.

use std::{collections::BTreeMap, sync::LazyLock};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use holdfast_sigv4::{ALGORITHM, Chain, SigningKey, UNSIGNED_PAYLOAD, text};
use http::{HeaderMap, HeaderName, HeaderValue};
use sha2::{Digest as _, Sha256};

use crate::input::split;

pub(crate) const ACCESS_KEY: &str = "root";
pub(crate) const SECRET_KEY: &str = "root-password";

/// The time on the gateway's clock.
pub(crate) const DATE: &str = "20260101T000000Z";

static KEY: LazyLock<SigningKey> =
    LazyLock::new(|| SigningKey::new(SECRET_KEY, &DATE[..8], "us-east-1", "s3"));

pub(crate) struct TextRequest {
    method: String,
    target: String,
    headers: Vec<(String, Vec<u8>)>,
    pub(crate) body: Vec<u8>,
}

impl TextRequest {
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let (head, body) = split(text, b"\n\n");
        let mut lines = head.split(|byte| *byte == b'\n');
        let (method, target) = str::from_utf8(lines.next()?).ok()?.split_once(' ')?;
        let headers = lines.map(|line| split(line, b":")).map(|(name, value)| {
            (String::from_utf8_lossy(name).to_ascii_lowercase(), value.trim_ascii().to_vec())
        });
        let headers = headers.collect();
        let mut request =
            Self { method: method.into(), target: target.into(), headers, body: body.into() };
        request.header_or("host", "s3.test");
        Some(request)
    }

    /// The value of a header, which is added if it is missing.
    pub(crate) fn header_or(&mut self, name: &str, default: &str) -> String {
        if let Some((_, value)) = self.headers.iter().find(|(known, _)| known == name) {
            return String::from_utf8_lossy(value).into_owned();
        }
        self.headers.push((name.to_owned(), default.into()));
        default.to_owned()
    }

    /// The headers that are valid.
    pub(crate) fn header_map(&self) -> HeaderMap {
        let headers = self.headers.iter().filter_map(|(name, value)| {
            HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value).ok())
        });
        headers.collect()
    }

    pub(crate) fn head(&mut self) -> Vec<u8> {
        self.header_or("content-length", &self.body.len().to_string());
        let mut head = format!("{} {} HTTP/1.1\r\n", self.method, self.target).into_bytes();
        for (name, value) in &self.headers {
            head.extend([name.as_bytes(), b": ", value, b"\r\n"].concat());
        }
        head.extend(b"\r\n");
        head
    }

    pub(crate) fn sign(&mut self) {
        if self.body.starts_with(b"POLICY") {
            return self.sign_form();
        }
        let date = self.header_or("x-amz-date", DATE);
        let payload = self.header_or("x-amz-content-sha256", UNSIGNED_PAYLOAD);
        let (path, query) = self.target.split_once('?').unwrap_or((&self.target, ""));
        let decode = |part| String::from_utf8_lossy(&text::decode_query(part)).into_owned();
        let pairs = query.split('&').filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let pairs = Vec::from_iter(pairs.map(|(name, value)| (decode(name), decode(value))));
        let mut values: BTreeMap<&str, Vec<&[u8]>> = BTreeMap::new();
        for (name, value) in &self.headers {
            values.entry(name).or_default().push(value);
        }
        let headers = Vec::from_iter(values.iter().map(|(name, all)| (*name, all.join(&b','))));
        let path = text::path(&text::decode_path(path));
        let request = text::request(&self.method, &path, &text::query(&pairs), &headers, &payload);
        let signature = KEY.sign(&KEY.string_to_sign(&date, &request));
        let names = Vec::from_iter(values.into_keys()).join(";");
        let fields = format!("{},SignedHeaders={names},Signature={signature}", KEY.scope());
        self.header_or("authorization", &format!("{ALGORITHM} Credential={ACCESS_KEY}/{fields}"));
        if payload.starts_with("STREAMING-AWS4") {
            self.sign_chunks(Chain::new(KEY.clone(), &date, &signature));
        }
    }

    /// The body's first line is `POLICY` and a POST policy. It replaces `$POLICY` in the form, and
    /// its signature replaces `$SIGNATURE`.
    fn sign_form(&mut self) {
        let (policy, form) = split(&self.body[b"POLICY".len()..], b"\n");
        let policy = BASE64_STANDARD.encode(policy);
        let form = String::from_utf8_lossy(form).replacen("$POLICY", &policy, 1);
        self.body = form.replacen("$SIGNATURE", &KEY.sign(&policy), 1).into();
    }

    /// Replaces `$CHUNK` with the signature of the next line, `$END` with that of the empty chunk,
    /// and `$TRAILER` with that of the previous line.
    fn sign_chunks(&mut self, mut chain: Chain) {
        let body = String::from_utf8_lossy(&self.body).into_owned();
        let mut lines = Vec::from_iter(body.split("\r\n").map(str::to_owned));
        for at in 0..lines.len() - 1 {
            let Some((start, placeholder)) = lines[at].split_once('$') else { continue };
            let signature = match placeholder {
                "CHUNK" => chain.sign(Sha256::digest(&lines[at + 1]).into()),
                "END" => chain.sign(Sha256::digest("").into()),
                "TRAILER" if at > 0 => chain.sign_trailers(&format!("{}\n", lines[at - 1])),
                _ => continue,
            };
            lines[at] = format!("{start}{signature}");
        }
        self.body = lines.join("\r\n").into();
    }
}
