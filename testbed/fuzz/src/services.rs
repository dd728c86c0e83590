//! The small parsers of the hub, the cache, the console, notifications, providers, tracing and the
//! import. The first field is the kind of input.
//!
//! Some files are included by path, because their parsers are private.

#[allow(dead_code, reason = "the console uses the rest")]
#[path = "../../../crates/operations/console/src/cookie.rs"]
mod cookie;
mod import;
#[allow(dead_code, reason = "the console uses the rest")]
#[path = "../../../crates/operations/console/src/message.rs"]
mod message;
#[allow(dead_code, reason = "holdfast-tls uses the rest")]
#[path = "../../../crates/base/tls/src/x509.rs"]
mod x509;

use holdfast_cache::is_valid_directory_request;
use holdfast_engine_api::meta::ObjectMeta;
use holdfast_hub::fuzzing::{
    parse_authorization, parse_housekeeping, parse_model_card, parse_push, parse_request,
    parse_shard, parse_tag, parse_xorb,
};
use holdfast_hub_source::fuzzing::{parse_listing, parse_refusal, parse_revision};
use holdfast_notify::{
    fuzzing::parse_nats_replies,
    rules::{EventFilter, EventFormat, is_event_name},
    settings::TargetSettings,
    syntax::{config_line, parse_config_line},
};
use holdfast_providers::{
    ldap::fuzzing::{parse_attribute, parse_login_names},
    vault::fuzzing::parse_response,
};
use holdfast_remote::OutboundGuard;
use holdfast_tls_stream::fuzzing::parse_records;
use holdfast_trace::{Context, tracing::Span};
use holdfast_types::seam::SeededRandom;
use holdfast_website::fuzzing::parse_visit;
use http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;

use self::{cookie::EncryptedCookie, x509::CertificateFields};
use crate::input::{fields, join, split, text_seeds};

pub(crate) fn parse(input: &[u8]) -> bool {
    let [kind, first, second] = fields(input);
    let [_, a, b, c, d] = fields(input).map(String::from_utf8_lossy);
    let json = || serde_json::from_slice::<Value>(second).unwrap_or_default();
    match kind {
        b"hub" => parse_request(&a, &b, c.parse().unwrap_or(0), &d),
        b"push" => parse_push(&a, second, &c),
        b"repository" => parse_housekeeping(first, &b),
        b"xorb" => parse_xorb(first),
        b"shard" => parse_shard(first),
        b"bearer" => parse_authorization(&parse_headers(first)),
        b"tag" => parse_tag(first, &b),
        b"card" => parse_model_card(&a),
        b"upstream" => parse_listing(&parse_headers(first), &json()),
        b"revision" => parse_revision(&a, &json()),
        b"refusal" => a.parse().is_ok_and(|status| parse_refusal(status, &parse_headers(second))),
        b"website" => parse_visit(&a, &b, &c),
        b"directory" => is_valid_directory_request(first),
        b"console" => parse_form(&a, &b),
        b"cookie" => session_cookie().read::<Value>(&parse_headers(first)).is_some(),
        b"notify" => parse_target(&a),
        b"nats" => parse_nats_replies(&a),
        b"filter" => {
            let filter =
                EventFilter { events: vec![a.to_string()], prefix: b.into(), suffix: c.into() };
            is_event_name(&a)
                && filter.selects(EventFormat::Minio, "s3:ObjectCreated:Put", d.as_bytes())
        }
        b"ldap" => parse_attribute(&a, second),
        b"login" => parse_login_names(&a, &b),
        b"vault" => parse_response(&parse_headers(first), json()),
        b"x509" => CertificateFields::parse(first).is_some_and(|it| !it.issuer_name().is_empty()),
        b"tls" => parse_records(first == b"1.3", second),
        b"trace" => is_sampled(&Context::of(&parse_headers(first))),
        b"import" => import::parse_details(&parse_headers(first), &b),
        b"rows" => import::parse_rows(first),
        b"setting" => import::parse_setting(first),
        b"policy" => import::parse_policy(first),
        // Another site sends this in a version's record.
        b"meta" => ObjectMeta::from_bytes(first).is_ok(),
        _ => false,
    }
}

/// The lines that are valid headers.
fn parse_headers(lines: &[u8]) -> HeaderMap {
    let headers = lines.split(|byte| *byte == b'\n').filter_map(|line| {
        let (name, value) = split(line, b": ");
        HeaderName::from_bytes(name).ok().zip(HeaderValue::from_bytes(value).ok())
    });
    headers.collect()
}

fn session_cookie() -> EncryptedCookie {
    EncryptedCookie::new("session".to_owned(), b"secret")
}

/// Any key can be the file name of a download.
fn parse_form(query: &str, xml: &str) -> bool {
    let download = message::FormValues::parse(query).get("key").map(message::attachment);
    !message::xml_text(xml, "Key").is_empty() && download.is_some()
}

/// Valid settings are shown on one line.
fn parse_target(line: &str) -> bool {
    let Ok((name, changes)) = parse_config_line(line) else { return false };
    TargetSettings::default()
        .changed(name.kind, &changes, &OutboundGuard::default())
        .inspect(|settings| assert_eq!(config_line(&name, settings).lines().count(), 1))
        .is_ok()
}

fn is_sampled(context: &Context) -> bool {
    let mut has_span = false;
    let _span = holdfast_trace::incoming(context, || {
        has_span = true;
        Span::none()
    });
    has_span
}

/// A certificate with only the fields that the parser reads.
fn sample_certificate() -> Vec<u8> {
    let der = |tag: u8, content: &[u8]| [&[tag, 0x81, content.len() as u8][..], content].concat();
    let name = der(0x30, &der(0x31, &der(0x30, b"\x06\x03\x55\x04\x03\x0c\x02CA")));
    let validity = der(0x30, &der(0x17, b"380119031408Z").repeat(2));
    let extensions = der(0xa3, &der(0x30, &der(0x30, b"\x06\x03\x55\x1d\x11")));
    let signed = [der(2, &[1]), der(0x30, &[]), name.clone(), validity, name, extensions];
    der(0x30, &der(0x30, &signed.concat()))
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let value = session_cookie().encrypt(&"ann", &SeededRandom::new(1));
    let (start, end) = value.split_at(9);
    let cookies = format!("cookie: a=b; session-0={start}; session-1={end}");
    let mut seeds = text_seeds(include_str!("../seeds/services.txt"));
    seeds.push(join(&[b"cookie", cookies.as_bytes()]));
    seeds.push(join(&[b"x509", &sample_certificate()]));
    seeds.push(join(&[b"tls", b"1.2", b"\x17\x01a\x15\x02\x01\0"]));
    let ticket_and_key_update = b"\x16\x09\x04\0\0\0\x18\0\0\x01\x01\xfe\0\x17\x01a\x15\x02\x01\0";
    seeds.push(join(&[b"tls", b"1.3", ticket_and_key_update]));
    seeds.push(join(&[b"meta", &ObjectMeta::default().to_bytes()]));
    seeds.extend(xet_seeds());
    seeds
}

/// A xorb with a plain chunk and a grouped, compressed one, and a shard with one file.
fn xet_seeds() -> [Vec<u8>; 2] {
    let plain = b"\0\x02\0\0\0\x02\0\0ab";
    let frame = b"\x04\x22\x4d\x18\x60\x40\x82\x0a\0\0\0\x14a\x01\0\x50bcdef\0\0\0\0";
    let xorb = [&plain[..], b"\0\x19\0\0\x02\x0e\0\0", frame].concat();
    let record = |hash: u8, words: [u32; 4]| {
        [&[hash; 32], words.map(u32::to_le_bytes).as_flattened()].concat()
    };
    let file = [
        record(1, [3 << 30, 1, 0, 0]),
        record(2, [0, 10, 1, 2]),
        record(3, [0; 4]),
        record(4, [0; 4]),
    ];
    let shard = [record(0, [0; 4]), file.concat(), record(0xff, [0; 4])].concat();
    [join(&[b"xorb", &xorb]), join(&[b"shard", &shard])]
}
