//! Logs contain no secrets, and unauthenticated clients cannot flood them.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    process::Command,
    thread::JoinHandle,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use holdfast_types::view::{SecretText, UserAdminCommand};
use ring::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY, HMAC_SHA256};
use sha2::{Digest as _, Sha256};

use crate::{
    client::{Client, PASSWORD, USER, get},
    node::{Node, free_port},
    tls::wait_for_log,
};

fn mac(algorithm: hmac::Algorithm, key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(algorithm, key), text.as_bytes()).as_ref().to_vec()
}

/// Creates presigned URLs and POST forms with root's credentials and Signature Version 4.
struct Signer {
    /// `20130524T000000Z`
    date: String,
    scope: String,
    key: Vec<u8>,
}

impl Signer {
    fn new() -> Self {
        let date = Command::new("date").args(["-u", "+%Y%m%dT%H%M%SZ"]).output().expect("a clock");
        let date = String::from_utf8(date.stdout).expect("digits").trim().to_owned();
        let scope = format!("{}/us-east-1/s3/aws4_request", &date[..8]);
        let begin = format!("AWS4{PASSWORD}").into_bytes();
        let key = scope.split('/').fold(begin, |key, piece| mac(HMAC_SHA256, &key, piece));
        Self { date, scope, key }
    }

    fn sign(&self, text: &str) -> String {
        hex::encode(mac(HMAC_SHA256, &self.key, text))
    }

    /// A URL for a GET, and its signature.
    fn url(&self, node: &Node, path: &str) -> (String, String) {
        let Self { date, scope, .. } = self;
        let credential = format!("{USER}/{scope}").replace('/', "%2F");
        let query = format!(
            "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={credential}&X-Amz-Date={date}&X-Amz-Expires=600&\
             X-Amz-SignedHeaders=host"
        );
        let request =
            format!("GET\n{path}\n{query}\nhost:{}\n\nhost\nUNSIGNED-PAYLOAD", node.address);
        let hash = hex::encode(Sha256::digest(request));
        let signature = self.sign(&format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{hash}"));
        (format!("{path}?{query}&X-Amz-Signature={signature}"), signature)
    }

    /// A form that uploads `/first/posted`, and its signature.
    fn form(&self) -> (Vec<u8>, String) {
        let Self { date, scope, .. } = self;
        let credential = format!("{USER}/{scope}");
        let policy = BASE64_STANDARD.encode(format!(
            r#"{{"expiration": "2099-01-01T00:00:00Z", "conditions": [{{"bucket": "first"}}, {{"key": "posted"}},
                {{"x-amz-algorithm": "AWS4-HMAC-SHA256"}}, {{"x-amz-credential": "{credential}"}},
                {{"x-amz-date": "{date}"}}]}}"#
        ));
        let signature = self.sign(&policy);
        let fields: [(&str, &str); 7] = [
            ("key", "posted"),
            ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
            ("x-amz-credential", &credential),
            ("x-amz-date", date),
            ("x-amz-signature", &signature),
            ("policy", &policy),
            ("file", "content"),
        ];
        let part = |(name, value): (&str, &str)| {
            format!("--xx\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
        };
        ((fields.map(part).concat() + "--xx--\r\n").into_bytes(), signature)
    }
}

/// A presigned GET URL with root's credentials and Signature Version 2, and its signature.
fn old_url(path: &str) -> (String, String) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    let ends = (now + Duration::from_secs(600)).as_secs();
    let text = format!("GET\n\n\n{ends}\n{path}");
    let signature = mac(HMAC_SHA1_FOR_LEGACY_USE_ONLY, PASSWORD.as_bytes(), &text);
    let signature = BASE64_STANDARD.encode(signature);
    let signature = signature.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
    (format!("{path}?AWSAccessKeyId={USER}&Expires={ends}&Signature={signature}"), signature)
}

/// Collects the request trace of all nodes from `node`, until it contains both paths in `last`.
fn listen(node: &Node, signer: &Signer, last: [String; 2]) -> JoinHandle<String> {
    let mut stream = TcpStream::connect(node.address).expect("it listens");
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("set");
    let (url, _) = signer.url(node, "/_admin/v1/requests");
    let head = format!("GET {url} HTTP/1.1\r\nhost: {}\r\n\r\n", node.address);
    stream.write_all(head.as_bytes()).expect("sent");
    std::thread::spawn(move || {
        let (mut reported, mut piece) = (String::new(), [0; 1 << 16]);
        while !last.iter().all(|path| reported.contains(path)) {
            let length = stream.read(&mut piece).expect("it goes on");
            assert!(length > 0, "it ended: {reported}");
            reported.push_str(&String::from_utf8_lossy(&piece[..length]));
        }
        reported
    })
}

/// The text of the XML element `name`.
fn element(xml: &[u8], name: &str) -> String {
    let text = String::from_utf8_lossy(xml);
    let found = text.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split_once("</"));
    found.unwrap_or_else(|| panic!("no {name} in {text}")).0.to_owned()
}

/// Sends `node` every kind of request that contains a secret or a signature, and returns those
/// secrets and signatures.
fn use_secrets(node: &Node, signer: &Signer) -> Vec<String> {
    let (client, mut secrets) = (Client::new(node.address), Vec::new());
    let send = |method: &str, path: &str, body: &[u8], more: &str, expected: u16| {
        let (status, answer) = client.request_with(method, path, body, more);
        assert_eq!(status, expected, "{method} {path}: {}", String::from_utf8_lossy(&answer));
        answer
    };
    let ann = format!("anns-secret-{}", node.address.port());
    let name = format!("ann{}", node.address.port());
    let order = UserAdminCommand::AddUser {
        user: name.clone(),
        secret_key: SecretText(ann.clone()),
        policies: vec!["readwrite".to_owned()],
        groups: Vec::new(),
    };
    let order = serde_json::to_vec(&order).expect("a plain value");
    send("POST", "/minio/admin/holdfast/v1/users", &order, "", 200);
    let by_ann = Client { user: name, password: ann.clone(), ..Client::new(node.address) };
    assert_eq!(by_ann.request("GET", "/first/a", b"").0, 200);
    let keys = "content-type: application/x-www-form-urlencoded\r\n";
    let given = send("POST", "/", b"Action=AssumeRole&Version=2011-06-15", keys, 200);
    secrets.extend(["SecretAccessKey", "SessionToken"].map(|name| element(&given, name)));
    let (form, signature) = signer.form();
    send("POST", "/first", &form, "content-type: multipart/form-data; boundary=xx\r\n", 204);
    secrets.extend([ann, signature]);
    let xml = b"<Delete><Object><Key>posted</Key></Object></Delete>";
    send("POST", "/first?delete=", xml, "", 200);
    send("GET", "/_admin/v1/cluster", b"", "", 200);

    for (url, signature) in [signer.url(node, "/first/a"), old_url("/first/a")] {
        assert_eq!(get(node.address, &url).0, 200, "{url}");
        // Some clients escape the whole URL as if it were an object key.
        for escaped in [url.replacen('?', "%3F", 1), url.replace('?', "%3F").replace('=', "%3D")] {
            assert_eq!(get(node.address, &escaped).0, 403, "{escaped}");
        }
        secrets.push(signature);
    }
    let own = ["a-token-of-a-provider", "a-password-of-a-directory"].map(str::to_owned);
    let asked = format!("/?Action=AssumeRole&LDAPPassword={}&WebIdentityToken={}", own[1], own[0]);
    assert_eq!(get(node.address, &asked).0, 403);
    client.request("POST", &asked, b"");
    secrets.extend(own);
    for (method, path) in [("GET", "/first/a"), ("PUT", "/first/b"), ("GET", "/_admin/v1/cluster")]
    {
        let (status, signature) = client.request_missigned(method, path, b"");
        assert_eq!(status, 403, "{method} {path}");
        secrets.push(signature);
    }
    secrets
}

/// Even at the most verbose level, no secret, token or signature appears in the logs, the audit
/// logs or the request trace. s3s once logged the valid signature of a refused request, and tokens
/// in a query once reached the audit log.
#[test]
fn the_loudest_log_holds_no_secrets() {
    let dir = tempfile::tempdir().expect("a folder");
    let ports = [free_port(), free_port()];
    let volumes = ports
        .map(|port| format!("http://127.0.0.1:{port}{}/n{port}/d{{1...2}}", dir.path().display()));
    let args = ["server", "--allow-root-disk", &volumes[0], &volumes[1]];
    let filter = format!("trace,{0}=trace,{0}::ops=trace", "s3s");
    let mut nodes = ports.map(|port| {
        let audit = dir.path().join(format!("audit-{port}")).display().to_string();
        let loud = [("HOLDFAST_LOG", &filter[..]), ("HOLDFAST_AUDIT_FILE", &audit)];
        Node::start_with_env(dir.path(), port, &args, &loud)
    });
    for node in &mut nodes {
        node.wait_ready();
    }
    let (signer, client) = (Signer::new(), Client::new(nodes[0].address));
    let last = ports.map(|port| format!("/first/last-at-{port}"));
    let reported = listen(&nodes[0], &signer, last.clone());
    assert_eq!(client.request("PUT", "/first", b"").0, 200);
    assert_eq!(client.request("PUT", "/first/a", b"content").0, 200);
    let mut secrets = vec![PASSWORD.to_owned(), "a secret of sixteen or more".to_owned()];
    for node in &nodes {
        secrets.extend(use_secrets(node, &signer));
    }
    for (node, last) in nodes.iter().zip(&last) {
        assert_eq!(get(node.address, last).0, 403);
    }
    let reported = reported.join().expect("it heard of all");
    // The drives' indexes open in the background, and log many lines.
    ports.iter().for_each(|port| wait_for_log(dir.path(), *port, "TRACE"));
    for node in nodes {
        node.terminate();
    }
    let read = |name: String| fs::read_to_string(dir.path().join(name)).expect("a log");
    let logs = ports.map(|port| read(format!("log-{port}")) + &read(format!("out-{port}")));
    let audits = ports.map(|port| read(format!("audit-{port}")));
    assert!(audits.iter().all(|audit| audit.contains("AssumeRole")), "{audits:?}");
    let search = |secret: &str, texts: &[&String]| {
        let lines = texts.iter().flat_map(|text| text.lines());
        let lines: Vec<_> = lines.filter(|line| line.contains(secret)).take(3).collect();
        assert!(lines.is_empty(), "{secret}: {lines:#?}");
    };
    let all: Vec<&String> = logs.iter().chain(&audits).chain([&reported]).collect();
    secrets.iter().for_each(|secret| search(secret, &all));
    ["Signature=", "signature="].iter().for_each(|mark| search(mark, &all[..2]));
}

/// At the `info` level, the log does not get a line for each unsigned or wrongly signed request, so
/// unauthenticated clients cannot fill the disk.
#[test]
fn anonymous_clients_do_not_fill_the_log() {
    let dir = tempfile::tempdir().expect("a folder");
    let port = free_port();
    let volumes = format!("{}/d{{1...2}}", dir.path().display());
    let args = ["server", "--allow-root-disk", &volumes];
    let mut node = Node::start_with_env(dir.path(), port, &args, &[("HOLDFAST_LOG", "info")]);
    node.wait_ready();
    let client = Client::new(node.address);
    assert_eq!(client.request("PUT", "/first", b"").0, 200);
    for _ in 0..100 {
        assert_eq!(get(node.address, "/first/a-stranger-asks").0, 403);
        assert_eq!(client.request_missigned("GET", "/first/a-stranger-asks", b"").0, 403);
    }
    node.terminate();
    let log = fs::read_to_string(dir.path().join(format!("log-{port}"))).expect("a log");
    assert!(log.lines().count() < 100, "{log}");
}
