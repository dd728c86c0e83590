//! The admin APIs, the console, site messages, and the responses of replication's destinations.
//! The first field is the kind of input.

use holdfast_admin::fuzzing::{decrypt_body, encrypt_body, use_fast_keys};
use holdfast_iam::directory::{Directory, SealingKeys};
use holdfast_remote::s3::XmlElement;
use holdfast_replication::{
    fuzzing::parse_for_sender,
    site::{pairing, receiving},
    verify::fuzzing::{parse_copy_headers, parse_document},
};
use holdfast_s3_gateway::{bucket_names, is_bucket_name};
use holdfast_types::ClusterLevel;
use serde_json::{Value, json};

use crate::{
    input::{fields, split, text_seeds},
    node::FuzzNode,
    s3::exchange,
    s3_request::{ACCESS_KEY, SECRET_KEY, TextRequest},
};

/// The time at which the node's clock starts. The replay guard refuses older requests.
const START_DATE: &str = "20260101T000100Z";

pub(crate) fn parse(input: &[u8]) -> bool {
    use_fast_keys();
    let [kind, steps @ ..] = fields::<9>(input);
    let [first, second, ..] = steps;
    let text = String::from_utf8_lossy(first);
    let headers = || TextRequest::parse(first).map(|it| it.header_map()).unwrap_or_default();
    let xml = || XmlElement::parse(second).unwrap_or_default();
    match kind {
        b"admin" => run_steps(&steps, send_to_admin),
        b"console" => run_steps(&steps, send_to_console),
        b"site" => run_steps(&steps, send_to_standby),
        b"encrypted" => decrypt_changed_body(&text, second).is_some(),
        b"sender" => parse_for_sender(&headers(), &xml()),
        b"copy" => parse_copy_headers(&headers()),
        b"document" => parse_document(xml(), &text),
        // Each line may expand to 16,384 copies of itself, so the input must be short.
        b"volumes" if text.len() <= 80 => {
            let arguments = Vec::from_iter(text.lines().take(2).map(str::to_owned));
            holdfast_placement::parse_volumes(&arguments).is_ok()
        }
        _ => false,
    }
}

/// Sends the steps to a new node, except for those that are responses to its own requests.
fn run_steps(steps: &[&[u8]], send: impl AsyncFn(&FuzzNode, &[u8]) -> Option<()>) -> bool {
    let steps = steps.iter().filter(|step| !step.is_empty()).map(|step| step.to_vec());
    let (responses, requests): (Vec<_>, _) = steps.partition(|step| step.starts_with(b"HTTP/"));
    holdfast_blocking::simulate();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(async {
        let node = FuzzNode::start(responses.into());
        for request in &requests {
            if send(&node, request).await.is_none() {
                return false;
            }
        }
        true
    })
}

/// Signs a request as root. A body that starts with `ENCRYPT` is encrypted as `mc` does it.
async fn send_to_admin(node: &FuzzNode, text: &[u8]) -> Option<()> {
    let mut request = TextRequest::parse(text)?;
    if let Some(plain) = request.body.strip_prefix(b"ENCRYPT") {
        request.body = encrypt_body(SECRET_KEY, plain);
    }
    request.header_or("x-amz-date", START_DATE);
    request.header_or("x-amz-content-sha256", &holdfast_sigv4::sign::sha256_hex(&request.body));
    request.sign();
    check_status(&exchange(|it| node.gateway.handle(it), request, 1).await?)
}

/// Signs in as root, and sends a request in that session. `$CSRF` stands for its CSRF token.
async fn send_to_console(node: &FuzzNode, text: &[u8]) -> Option<()> {
    let mut request = TextRequest::parse(text)?;
    let keys = json!({ "access_key": ACCESS_KEY, "secret_key": SECRET_KEY });
    let sign_in = format!("POST /api/sign-in\nx-csrf-token: a\n\n{keys}");
    let sign_in = TextRequest::parse(sign_in.as_bytes())?;
    let session = exchange(|it| node.console.handle(it), sign_in, 1).await?;
    let value_after = |start: &str| session.split(start).nth(1)?.split([';', '"']).next();
    let token = value_after("\"csrf_token\":\"")?;
    request.header_or("cookie", value_after("set-cookie: ")?);
    request.header_or("x-csrf-token", token);
    request.body = String::from_utf8_lossy(&request.body).replacen("$CSRF", token, 1).into();
    let response = exchange(|it| node.console.handle(it), request, 1).await?;
    check_status(&response)?;
    let (head, _) = split(response.as_bytes(), b"\r\n\r\n");
    assert!(String::from_utf8_lossy(head).contains("content-security-policy: default-src 'none'"));
    Some(())
}

/// No request causes an internal error. The node has no pools and no drive commands, so a request
/// also counts as accepted if it gets as far as needing them.
fn check_status(response: &str) -> Option<()> {
    let status = response.get(9..12)?;
    assert!(status != "500", "{response}");
    let is_accepted = status.starts_with('2') || (status == "501" && response.contains(" node"));
    is_accepted.then_some(())
}

/// Pairs the node if necessary, and sends it a message of the other site. The term never falls,
/// and only the primary of the current term changes the buckets.
async fn send_to_standby(node: &FuzzNode, text: &[u8]) -> Option<()> {
    let sent: Value = serde_json::from_slice(text).ok()?;
    let term = async || node.site.status().await.expect("a status").term;
    let buckets = async || bucket_names(&*node.gateway.services().store).await.expect("a list");
    if term().await == 0 {
        let pair =
            json!({ "cluster": "a", "term": 0, "secret": SECRET_KEY, "link": {}, "nonce": 1 });
        pairing::accept(&node.site, serde_json::from_value(pair).ok()?).await.expect("it is empty");
    }
    let term_before = term().await;
    let buckets_before = buckets().await;
    let body = link_keys().seal_value("site request", text, &mut |nonce| nonce.fill(1));
    let reply = receiving::handle_link_request(&node.site, &body).await;
    let term_after = term().await;
    assert!(term_after >= term_before);
    let buckets_after = buckets().await;
    if buckets_after != buckets_before && sent["role"].is_string() {
        assert!(sent["role"] == "primary" || sent["role"] == "draining");
        assert_eq!(sent["term"], term_after);
        assert!(buckets_after.iter().all(|name| is_bucket_name(name)));
    }
    reply.ok().map(drop)
}

fn link_keys() -> SealingKeys {
    SealingKeys::of_secret(SECRET_KEY.as_bytes())
}

/// `numbers` has the length of a body, and the start and end of the encrypted bytes that `patch`
/// replaces. The body can be decrypted only if that changes nothing.
fn decrypt_changed_body(numbers: &str, patch: &[u8]) -> Option<Vec<u8>> {
    let mut numbers = numbers.split(' ').map_while(|it| it.parse::<u16>().ok()).map(usize::from);
    let plain = vec![b'a'; numbers.next()?];
    let body = encrypt_body(SECRET_KEY, &plain);
    let start = body.get(..numbers.next()?).unwrap_or(&body);
    let changed = [start, patch, body.get(numbers.next()?..).unwrap_or_default()].concat();
    let decrypted = decrypt_body(SECRET_KEY, &changed);
    assert_eq!(decrypted, (changed == body).then_some(plain));
    decrypted
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let users = Directory::new(&[])
        .to_bytes(&link_keys(), ClusterLevel::NEWEST, &mut |nonce| nonce.fill(2));
    text_seeds(&include_str!("../seeds/admin.txt").replace("$USERS", &hex::encode(users)))
}
