//! A small S3 server in memory with one bucket, `bucket`. It checks every signature and can misbehave.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::sign::{self, Credentials, sha256_hex};

/// What the server does wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Nothing.
    None,
    /// The last byte of each body is another one.
    FlippedByte,
    /// Bodies lack their last byte.
    ShortBody,
    /// Lists lack their fourth key.
    LostKey,
    /// Every answer is 503.
    SlowDown,
    /// Every answer takes [`SLOW`].
    Slow,
    /// The answer to one HEAD, that of object 20, takes [`STALL`].
    Stall,
    /// What is put is acknowledged and not kept.
    Forgetful,
    /// What is deleted is acknowledged and stays.
    Stubborn,
}

const SLOW: std::time::Duration = std::time::Duration::from_millis(50);

/// How long [`Fault::Stall`] lasts.
pub(crate) const STALL: std::time::Duration = std::time::Duration::from_millis(300);

/// The server's state.
pub struct Store {
    /// Objects by their keys.
    pub objects: Mutex<BTreeMap<String, Bytes>>,
    /// The number of GETs of each key.
    pub reads: Mutex<BTreeMap<String, u64>>,
    /// Whether the bucket is there.
    pub has_bucket: AtomicBool,
    fault: Mutex<Fault>,
}

impl Store {
    /// What it does wrong from now on.
    pub fn set(&self, fault: Fault) {
        *self.fault.lock().expect("lock") = fault;
    }

    /// How long the answer to a request is held back.
    fn delay(&self, request: &Request<()>) -> Option<std::time::Duration> {
        let stalls = request.method() == Method::HEAD && request.uri().path().ends_with("0020");
        match *self.fault.lock().expect("lock") {
            Fault::Slow => Some(SLOW),
            Fault::Stall if stalls => Some(STALL),
            _ => None,
        }
    }

    /// How many objects there are.
    pub fn len(&self) -> usize {
        self.objects.lock().expect("lock").len()
    }

    fn answer(&self, method: &Method, key: &str, query: &str, body: Bytes) -> (u16, Bytes) {
        let mut objects = self.objects.lock().expect("lock");
        let fault = *self.fault.lock().expect("lock");
        if fault == Fault::SlowDown {
            return (503, "<Error><Code>SlowDown</Code></Error>".into());
        }
        if !self.has_bucket.load(Ordering::Relaxed) && (method.as_str(), key) != ("PUT", "") {
            return (404, "<Error><Code>NoSuchBucket</Code></Error>".into());
        }
        if method == Method::GET {
            *self.reads.lock().expect("lock").entry(key.to_owned()).or_default() += 1;
        }
        match (method.as_str(), key) {
            ("PUT", "") => match self.has_bucket.swap(true, Ordering::Relaxed) {
                true => (409, "<Error><Code>BucketAlreadyOwnedByYou</Code></Error>".into()),
                false => (200, Bytes::new()),
            },
            ("DELETE", "") if !objects.is_empty() => {
                (409, "<Error><Code>BucketNotEmpty</Code></Error>".into())
            }
            ("DELETE", "") => {
                self.has_bucket.store(false, Ordering::Relaxed);
                (204, Bytes::new())
            }
            ("GET", "") => (200, list(&objects, query, fault).into()),
            ("POST", "") => {
                let text = String::from_utf8(body.to_vec()).expect("XML");
                for piece in text.split("<Key>").skip(1) {
                    objects.remove(piece.split("</Key>").next().expect("a key"));
                }
                (200, "<DeleteResult></DeleteResult>".into())
            }
            ("PUT", _) if fault == Fault::Forgetful => (200, Bytes::new()),
            ("DELETE", _) if fault == Fault::Stubborn => (204, Bytes::new()),
            ("PUT", _) => {
                objects.insert(key.to_owned(), body);
                (200, Bytes::new())
            }
            ("DELETE", _) => {
                objects.remove(key);
                (204, Bytes::new())
            }
            ("GET" | "HEAD", _) => match objects.get(key) {
                None => {
                    let said = format!("There is no &lt;b&gt;{key}, or no more.");
                    let error =
                        format!("<Error><Code>NoSuchKey</Code><Message>{said}</Message></Error>");
                    (404, error.into())
                }
                Some(bytes) => (200, damaged(bytes, fault)),
            },
            _ => (405, Bytes::new()),
        }
    }
}

fn damaged(bytes: &Bytes, fault: Fault) -> Bytes {
    let mut bytes = bytes.to_vec();
    match fault {
        Fault::FlippedByte => *bytes.last_mut().expect("objects are not empty") ^= 1,
        Fault::ShortBody => bytes.truncate(bytes.len() - 1),
        _ => {}
    }
    bytes.into()
}

/// Pages of 7 keys.
fn list(objects: &BTreeMap<String, Bytes>, query: &str, fault: Fault) -> String {
    let get = |name: &str| {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let value = pairs.into_iter().find(|(n, _)| *n == name).map(|(_, value)| value);
        percent_encoding::percent_decode_str(value.unwrap_or_default())
            .decode_utf8()
            .expect("UTF-8")
            .into_owned()
    };
    let (prefix, after) = (get("prefix"), get("continuation-token"));
    let mut keys: Vec<&String> =
        objects.keys().filter(|key| key.starts_with(&prefix) && **key > after).collect();
    if fault == Fault::LostKey && after.is_empty() && keys.len() > 3 {
        keys.remove(3);
    }
    let page = &keys[..keys.len().min(7)];
    let more = keys.len() > page.len();
    let entries: String =
        page.iter().map(|key| format!("<Contents><Key>{key}</Key></Contents>")).collect();
    let token = if more {
        format!("<NextContinuationToken>{}</NextContinuationToken>", page[page.len() - 1])
    } else {
        String::new()
    };
    format!("<R><IsTruncated>{more}</IsTruncated>{token}{entries}</R>")
}

/// Whether the request is signed by us, over the headers it names and the body it has.
fn is_signed(request: &Request<()>, body: &[u8]) -> bool {
    let header = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok());
    let given = header("authorization").expect("signed");
    let names = given.split("SignedHeaders=").nth(1).and_then(|rest| rest.split(',').next());
    let names: Vec<&str> = names.expect("names").split(';').collect();
    let headers: Vec<(&str, &str)> =
        names.into_iter().map(|name| (name, header(name).expect("a signed header"))).collect();
    let hash = header("x-amz-content-sha256").expect("hash");
    let credentials = Credentials {
        access_key: "access".into(),
        secret_key: "secret".into(),
        region: "us-east-1".into(),
    };
    let expected = credentials.authorization(&sign::Request {
        method: request.method().as_str(),
        path: request.uri().path(),
        query: request.uri().query().unwrap_or_default(),
        headers: &headers,
        payload_hash: hash,
        date: header("x-amz-date").expect("date"),
    });
    expected == given && (hash == sign::UNSIGNED_PAYLOAD || hash == sha256_hex(body))
}

/// Starts the server; its endpoint.
async fn serve(store: Arc<Store>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let endpoint = format!("http://{}", listener.local_addr().expect("address"));
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.expect("accept");
            let store = Arc::clone(&store);
            let service = service_fn(move |request: Request<Incoming>| {
                let store = Arc::clone(&store);
                async move {
                    let (parts, body) = request.into_parts();
                    let body = body.collect().await.expect("body").to_bytes();
                    let request = Request::from_parts(parts, ());
                    if let Some(delay) = store.delay(&request) {
                        tokio::time::sleep(delay).await;
                    }
                    let path = request.uri().path().strip_prefix("/bucket").expect("our bucket");
                    let key = path.trim_start_matches('/').to_owned();
                    let (status, answer) = if is_signed(&request, &body) {
                        let query = request.uri().query().unwrap_or_default();
                        store.answer(request.method(), &key, query, body)
                    } else {
                        (403, "<Error><Code>SignatureDoesNotMatch</Code></Error>".into())
                    };
                    let mut response = Response::new(Full::new(answer));
                    *response.status_mut() = StatusCode::from_u16(status).expect("status");
                    Ok::<_, Infallible>(response)
                }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    endpoint
}

/// A server with an empty store and no bucket; its endpoint.
pub async fn store() -> (Arc<Store>, String) {
    let store = Arc::new(Store {
        objects: Mutex::default(),
        reads: Mutex::default(),
        has_bucket: AtomicBool::new(false),
        fault: Mutex::new(Fault::None),
    });
    let endpoint = serve(Arc::clone(&store)).await;
    (store, endpoint)
}
