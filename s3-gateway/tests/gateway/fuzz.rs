//! The gateway and s3s must interpret every request alike. Valid requests are mutated with a fixed
//! seed, and whatever is accepted must be what was signed. Set `HOLDFAST_FUZZ_ROUNDS=1000000` for a
//! long run, and `HOLDFAST_FUZZ_ONLY=chunks` to limit that to one test.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use crate::support::{ACCESS_KEY, Call, Harness, Running, SECRET_KEY, get, put, sign};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use holdfast_engine_api::checksum::{Algorithm, Digester};
use holdfast_s3_gateway::{
    TrustedProxies,
    activity::{Activity, ClientAddress},
};
use holdfast_types::{
    mutant::{Mutants, rounds},
    seam::ManualClock,
};
use http::{HeaderValue, Request, Uri};
use http_body_util::{BodyExt as _, Full};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// A gateway with bucket `bkt` and a running clock, because a test may last longer than a signature
/// is valid.
async fn gateway() -> Harness {
    let harness = Harness::with(|config| config.clock = Arc::new(Running::default()));
    let made = Call::new("PUT", "/bkt").send(&harness).await;
    made.ok();
    harness
}

/// Calls the service directly, and returns the response's status and body.
async fn ask(harness: &Harness, request: Request<s3s::Body>) -> (u16, String) {
    let answer = harness.service.handle(request).await;
    let status = answer.status().as_u16();
    let body = answer.into_body().collect().await.map(http_body_util::Collected::to_bytes);
    (status, String::from_utf8_lossy(&body.unwrap_or_default()).into_owned())
}

/// The gateway and s3s each parse the list of signed headers, and must always agree on it. The test
/// adds an unsigned `x-amz-copy-source` to a request, and then duplicates, removes and swaps parts
/// of its `Authorization` header.
#[tokio::test]
async fn no_spelling_of_a_signature_covers_what_was_not_signed() {
    let harness = gateway().await;
    put(&harness, "/bkt/secret", b"s").await.ok();
    let signed = || sign::signed(Call::new("PUT", "/bkt/k")).request;
    let text = |request: &Request<_>| {
        let header: &HeaderValue = &request.headers()["authorization"];
        header.to_str().expect("text").to_owned()
    };
    let more = [
        " SignedHeaders=host;x-amz-copy-source;x-amz-date,",
        "SignedHeaders=x-amz-copy-source",
        ", ,",
    ];
    let mutants = Mutants::new(1);
    for _ in 0..rounds("spellings", 1_500) {
        let mut request = signed();
        let mut words: Vec<String> =
            text(&request).split_inclusive([' ', ',', '=', ';']).map(str::to_owned).collect();
        for _ in 0..=mutants.below(3) {
            let (at, from) = (mutants.below(words.len()), mutants.below(words.len()));
            match mutants.below(4) {
                0 => words.insert(at, words[from].clone()),
                1 => words.insert(at, more[mutants.below(more.len())].to_owned()),
                2 => words.swap(at, from),
                _ => drop(words.remove(at)),
            }
        }
        let Ok(spelled) = HeaderValue::from_str(&words.concat()) else { continue };
        let headers = request.headers_mut();
        headers.insert("authorization", spelled.clone());
        headers.insert("x-amz-copy-source", HeaderValue::from_static("/bkt/secret"));
        let answer = harness.exchange(request).await;
        assert!(answer.status >= 400, "{spelled:?}: {answer:?}");
    }
    assert_eq!(get(&harness, "/bkt/k").await.status, 404);
}

/// A reference decoder for `aws-chunked`, written from the S3 documentation alone: sizes in hex,
/// data, and a final empty chunk.
fn data_of(mut body: &[u8]) -> Option<Vec<u8>> {
    let mut data = Vec::new();
    loop {
        // A line may end without its carriage return (RFC 9112, 2.2).
        let end = body.iter().position(|byte| *byte == b'\n')?;
        let line = std::str::from_utf8(&body[..end]).ok()?;
        let line = line.strip_suffix('\r').unwrap_or(line);
        let is_plain = !line.contains('\r');
        let size = usize::from_str_radix(line.split(';').next().filter(|_| is_plain)?, 16).ok()?;
        body = &body[end + 1..];
        if size == 0 {
            return Some(data);
        }
        data.extend_from_slice(body.get(..size)?);
        body = body.get(size..)?.strip_prefix(b"\r\n")?;
    }
}

/// A chunked body with mutated framing is either refused, or stored as `data_of` decodes it. The
/// bodies are short and long, signed and unsigned.
#[tokio::test]
async fn chunks_say_one_thing() {
    let harness = gateway().await;
    let mutants = Mutants::new(2);
    for (length, is_signed, few) in [(3_000, true, 400), (3_000, false, 400), (300_000, true, 60)] {
        let content: Vec<u8> = (0..length).map(|n: u32| (n % 251) as u8).collect();
        let kind = if is_signed {
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
        } else {
            "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
        };
        let mut digester = Digester::new(Some(Algorithm::Crc32));
        digester.update(&content);
        let trailer = digester.finish().checksum.expect("it was asked for").value;
        let trailer = format!("x-amz-checksum-crc32:{trailer}\r\n\r\n").into_bytes();
        let call = || {
            let call = Call::new("PUT", "/bkt/k").payload(kind);
            let call = call.header("x-amz-decoded-content-length", &length.to_string());
            if is_signed { call } else { call.header("x-amz-trailer", "x-amz-checksum-crc32") }
        };
        for round in 0..rounds("chunks", few) {
            let mut signed = sign::signed(call());
            let mut pieces: Vec<Vec<u8>> = Vec::new();
            for chunk in content.chunks(length as usize / 3 + 1).chain([&[][..]]) {
                let whole = if is_signed {
                    signed.chunks.chunk(chunk)
                } else {
                    [format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat()
                };
                // Only the framing is mutated, because any data is valid in an unsigned body.
                let line = whole.iter().position(|byte| *byte == b'\n').expect("a line") + 1;
                pieces.push(whole[..line].to_vec());
                pieces.push(whole[line..].to_vec());
            }
            if !is_signed {
                // The last chunk has no data, and the trailer replaces its closing line.
                *pieces.last_mut().expect("there are chunks") = trailer.clone();
            }
            if round > 0 {
                let lines: Vec<_> = pieces.iter().step_by(2).cloned().collect();
                let at = 2 * mutants.below(pieces.len() / 2);
                pieces[at] = mutants.next(&lines);
            }
            let body = pieces.concat();
            let (mut head, _) = signed.request.into_parts();
            head.headers.remove("content-length");
            let request = Request::from_parts(head, Full::new(body.clone().into()));
            let answer = harness.exchange(request).await;
            assert!(round > 0 || answer.status == 200, "{answer:?}");
            if answer.status == 200 {
                let stored = get(&harness, "/bkt/k").await.ok().body.clone();
                let lines: Vec<u8> = pieces.iter().step_by(2).flatten().copied().collect();
                let (lines, size) = (lines.escape_ascii(), stored.len());
                assert!(Some(stored.to_vec()) == data_of(&body), "{kind}, {size}: {lines}");
                if is_signed {
                    assert!(stored == content, "{length}, round {round}: not what was signed");
                }
            }
        }
    }
}

/// A presigned URL with a Version 2 signature.
fn old_url(path: &str) -> String {
    let ends = crate::support::now() + 600;
    let mut mac = Hmac::<sha1::Sha1>::new_from_slice(SECRET_KEY.as_bytes()).expect("a key");
    mac.update(format!("GET\n\n\n{ends}\n{path}").as_bytes());
    let signature = BASE64_STANDARD.encode(mac.finalize().into_bytes());
    let signature = utf8_percent_encode(&signature, NON_ALPHANUMERIC);
    format!("{path}?AWSAccessKeyId={ACCESS_KEY}&Signature={signature}&Expires={ends}")
}

/// A randomly mutated presigned URL, of either signature version, gives access to nothing but the
/// object that it was signed for.
#[tokio::test]
async fn changed_urls_open_nothing_else() {
    let harness = gateway().await;
    for (path, content) in [("/bkt/open", &b"open"[..]), ("/bkt/secret", b"secret")] {
        put(&harness, path, content).await.ok();
    }
    let new_url = sign::presigned(Call::new("GET", "/bkt/open"), 600).uri().to_string();
    let others = ["/bkt/secret?versionId=null", "/bkt?prefix=s&max-keys=2", "/bkt?acl&X-Amz-Date="];
    let samples = [new_url, old_url("/bkt/open")].into_iter().chain(others.map(str::to_owned));
    let samples: Vec<Vec<u8>> = samples.map(String::into_bytes).collect();
    let mutants = Mutants::new(3);
    for round in 0..rounds("urls", 2_500) {
        let target = if round < 2 { samples[round].clone() } else { mutants.next(&samples) };
        let Ok(target) = Uri::try_from(target) else { continue };
        let request = Request::get(target.clone()).header("host", "gateway.test");
        let (status, text) = ask(&harness, request.body(s3s::Body::empty()).expect("valid")).await;
        assert!(round >= 2 || status == 200, "{target}: {text}");
        assert!(status != 500 && (status != 200 || text == "open"), "{target}: {status} {text}");
    }
}

/// With a randomly mutated `X-Forwarded-For`, the reported client is always the connection's
/// address or one from the header.
#[tokio::test]
async fn proxies_name_clients_that_are_there() {
    const PROXY: &str = "10.0.0.1";
    let activity = Activity::new(Arc::new(ManualClock::at(1)), String::new());
    let mut reported = activity.listen();
    let harness = Harness::with(|config| {
        config.activity = activity;
        config.trusted_proxies = TrustedProxies::read("10.0.0.0/8").expect("a network");
    });
    let samples =
        ["203.0.113.9", "10.0.0.2, 203.0.113.9:80,10.0.0.3", "[2001:db8::9]:80, 10.0.0.2"];
    let samples = samples.map(|text| text.as_bytes().to_vec());
    let mutants = Mutants::new(4);
    for _ in 0..rounds("proxies", 2_000) {
        let Ok(value) = HeaderValue::from_bytes(&mutants.next(&samples)) else { continue };
        let request = Request::get("/").header("host", "h").header("x-forwarded-for", &value);
        let request = request.extension(ClientAddress(PROXY.parse().expect("an address")));
        ask(&harness, request.body(s3s::Body::empty()).expect("valid")).await;
        let client = reported.recv().await.expect("it has ended").client.clone();
        let line = String::from_utf8_lossy(value.as_bytes());
        let named = line.split([',', ';']).map(str::trim).filter_map(|text| {
            let with_port = || text.parse::<SocketAddr>().ok().map(|address| address.ip());
            let bare = text.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(text);
            bare.parse::<IpAddr>().ok().or_else(with_port)
        });
        let mut named = named.map(|address| address.to_canonical().to_string());
        assert!(client == PROXY || named.any(|named| named == client), "{value:?}: {client}");
    }
}

/// A signed request with a randomly mutated header value or XML body gets no 5xx response other
/// than `NotImplemented`.
#[tokio::test]
async fn odd_values_are_no_errors_of_ours() {
    let harness = gateway().await;
    put(&harness, "/bkt/k", b"content").await.ok();
    let headers = [
        ("GET", "if-modified-since", "Wed, 23 Dec 2026 20:20:00 GMT"),
        ("GET", "if-unmodified-since", "Wednesday, 23-Dec-26 20:20:00 GMT"),
        ("GET", "range", "bytes=0-5"),
        ("PUT", "x-amz-tagging", "colour=blue&size=5"),
        ("PUT", "x-amz-copy-source", "/bkt/k?versionId=null"),
        (
            "PUT",
            "x-amz-grant-read",
            "id=\"root\", uri=\"http://acs.amazonaws.com/groups/global/AllUsers\"",
        ),
    ];
    let values = headers.map(|(_, _, value)| value.as_bytes().to_vec());
    let bodies = [
        (
            "POST",
            "/bkt?delete",
            "<Delete><Quiet>true</Quiet><Object><Key>a&amp;b</Key></Object></Delete>",
        ),
        (
            "PUT",
            "/bkt?tagging",
            "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>",
        ),
        (
            "PUT",
            "/bkt?cors",
            "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
             <MaxAgeSeconds>3</MaxAgeSeconds></CORSRule></CORSConfiguration>",
        ),
        (
            "POST",
            "/bkt/k?uploadId=none",
            "<CompleteMultipartUpload><Part><ETag>a</ETag><PartNumber>1</PartNumber>\
             <ChecksumXXHASH3>AAAAAAAAAAA=</ChecksumXXHASH3></Part></CompleteMultipartUpload>",
        ),
    ];
    let texts = bodies.map(|(_, _, text)| text.as_bytes().to_vec());
    let mutants = Mutants::new(5);
    for round in 0..rounds("values", 1_000) {
        let call = if round % 2 == 0 {
            let (method, name, _) = headers[mutants.below(headers.len())];
            let Ok(value) = String::from_utf8(mutants.next(&values)) else { continue };
            if HeaderValue::from_str(&value).is_err() {
                continue;
            }
            Call::new(method, "/bkt/k").header(name, value.trim())
        } else {
            let (method, path, _) = bodies[mutants.below(bodies.len())];
            Call::new(method, path).body(mutants.next(&texts))
        };
        let (parts, body) = sign::signed(call).request.into_parts();
        let body = s3s::Body::http_body(body);
        let said = format!("{parts:?}");
        let (status, text) = ask(&harness, Request::from_parts(parts, body)).await;
        assert!((200..500).contains(&status) || status == 501, "{said}: {status} {text}");
    }
}
