//! The tier's bucket: the part of S3 that a tier needs, in memory and without authentication.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use percent_encoding::percent_decode_str;
use xxhash_rust::xxh3::xxh3_128;

/// The bucket's name.
pub(super) const REMOTE_BUCKET: &str = "cold";

/// A page of a listing has this many keys, so that most listings have several pages.
const PAGE_KEYS: usize = 12;

type Query = BTreeMap<String, String>;

/// The objects and the unfinished multipart uploads.
#[derive(Default)]
pub(super) struct RemoteBucket {
    pub objects: BTreeMap<String, RemoteObject>,
    /// By their IDs.
    pub uploads: BTreeMap<String, RemoteUpload>,
    pub uploads_created: u64,
}

pub(super) struct RemoteObject {
    pub bytes: Bytes,
    modified: String,
}

pub(super) struct RemoteUpload {
    pub key: String,
    initiated: String,
    parts: BTreeMap<u32, Bytes>,
}

impl RemoteBucket {
    /// Serves a request. `now` is the time in RFC 3339.
    pub(super) fn serve(&mut self, request: &Request<Bytes>, now: String) -> Response<Bytes> {
        let Some(key) = key_of(request) else { return error(404, "NoSuchBucket") };
        let query = query_of(request);
        if key.is_empty() {
            return self.serve_bucket(&query);
        }
        if let Some(id) = query.get("uploadId") {
            return self.serve_upload(request, id, &query, now);
        }
        match *request.method() {
            Method::POST => {
                self.uploads_created += 1;
                let id = self.uploads_created.to_string();
                let upload = RemoteUpload { key, initiated: now, parts: BTreeMap::new() };
                self.uploads.insert(id.clone(), upload);
                document("InitiateMultipartUploadResult", &element("UploadId", &id))
            }
            Method::PUT => {
                let bytes = request.body().clone();
                self.objects.insert(key, RemoteObject { bytes, modified: now });
                stored(request.body())
            }
            Method::DELETE => {
                self.objects.remove(&key);
                respond(204, Bytes::new())
            }
            _ => match self.objects.get(&key) {
                Some(object) => read(request, &object.bytes),
                None => error(404, "NoSuchKey"),
            },
        }
    }

    fn serve_bucket(&self, query: &Query) -> Response<Bytes> {
        let prefix = query.get("prefix").map_or("", String::as_str);
        if query.contains_key("lifecycle") {
            error(404, "NoSuchLifecycleConfiguration")
        } else if query.contains_key("object-lock") {
            error(404, "ObjectLockConfigurationNotFoundError")
        } else if query.contains_key("versioning") {
            document("VersioningConfiguration", "")
        } else if query.contains_key("uploads") {
            let mut xml = element("IsTruncated", "false");
            for (id, upload) in self.uploads.iter().filter(|it| it.1.key.starts_with(prefix)) {
                let fields =
                    [("Key", &upload.key), ("UploadId", id), ("Initiated", &upload.initiated)];
                xml += &element("Upload", &fields.map(|(name, text)| element(name, text)).concat());
            }
            document("ListMultipartUploadsResult", &xml)
        } else {
            self.list(prefix, query)
        }
    }

    fn list(&self, prefix: &str, query: &Query) -> Response<Bytes> {
        let after = query.get("continuation-token").or(query.get("start-after"));
        let end_of = |key: &str| {
            let slash = key[prefix.len()..].find('/').filter(|_| query.contains_key("delimiter"));
            slash.map_or(key.len(), |index| prefix.len() + index + 1)
        };
        let keys = self.objects.keys().filter(|key| key.starts_with(prefix));
        let mut names: BTreeSet<&str> = keys.map(|key| &key[..end_of(key)]).collect();
        names.retain(|name| after.is_none_or(|after| *name > after.as_str()));
        let page = Vec::from_iter(names.iter().copied().take(PAGE_KEYS));
        let is_truncated = names.len() > page.len();
        let mut xml = element("IsTruncated", &is_truncated.to_string());
        if is_truncated {
            xml += &element("NextContinuationToken", page[PAGE_KEYS - 1]);
        }
        for name in page {
            xml += &match self.objects.get(name) {
                Some(RemoteObject { bytes, modified }) => {
                    let size = bytes.len().to_string();
                    let fields = [("Key", name), ("Size", &size), ("LastModified", modified)];
                    element("Contents", &fields.map(|(name, text)| element(name, text)).concat())
                }
                None => element("CommonPrefixes", &element("Prefix", name)),
            };
        }
        document("ListBucketResult", &xml)
    }

    fn serve_upload(
        &mut self,
        request: &Request<Bytes>,
        id: &str,
        query: &Query,
        now: String,
    ) -> Response<Bytes> {
        let Some(mut upload) = self.uploads.remove(id) else { return error(404, "NoSuchUpload") };
        if let Some(number) = query.get("partNumber").and_then(|text| text.parse().ok()) {
            upload.parts.insert(number, request.body().clone());
            self.uploads.insert(id.to_owned(), upload);
            return stored(request.body());
        }
        if request.method() == Method::DELETE {
            return respond(204, Bytes::new());
        }
        let bytes = Bytes::from(Vec::from_iter(upload.parts.into_values()).concat());
        let xml = element("ETag", &etag_of(&bytes));
        self.objects.insert(upload.key, RemoteObject { bytes, modified: now });
        document("CompleteMultipartUploadResult", &xml)
    }
}

/// Whether a key has the bytes of a version, and is not one of the cluster's empty markers.
pub(super) fn is_data(key: &str) -> bool {
    key.ends_with(".data")
}

/// An S3 error.
pub(super) fn error(status: u16, code: &str) -> Response<Bytes> {
    let fields = element("Code", code) + &element("Message", "the simulated tier refuses this");
    respond(status, element("Error", &fields).into())
}

/// The response to a PUT of these bytes.
pub(super) fn stored(bytes: &[u8]) -> Response<Bytes> {
    with_header(respond(200, Bytes::new()), header::ETAG, &etag_of(bytes))
}

fn read(request: &Request<Bytes>, bytes: &Bytes) -> Response<Bytes> {
    let size = bytes.len();
    let range = request.headers().get(header::RANGE).and_then(|value| value.to_str().ok());
    let Some((first, last)) = range.and_then(|it| it.strip_prefix("bytes=")?.split_once('-'))
    else {
        return respond(200, bytes.clone());
    };
    let range = match (first.parse::<usize>(), last.parse::<usize>()) {
        (Ok(first), Ok(last)) => first..size.min(last + 1),
        (Ok(first), Err(_)) => first..size,
        (Err(_), last) => size.saturating_sub(last.unwrap_or(0))..size,
    };
    if range.is_empty() {
        return error(416, "InvalidRange");
    }
    let text = format!("bytes {}-{}/{size}", range.start, range.end - 1);
    with_header(respond(206, bytes.slice(range)), header::CONTENT_RANGE, &text)
}

fn key_of(request: &Request<Bytes>) -> Option<String> {
    let path = decode(request.uri().path());
    let (bucket, key) = path[1..].split_once('/').unwrap_or((&path[1..], ""));
    (bucket == REMOTE_BUCKET).then(|| key.to_owned())
}

fn query_of(request: &Request<Bytes>) -> Query {
    let pairs = request.uri().query().unwrap_or_default().split('&');
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (decode(name), decode(value))).collect()
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn etag_of(bytes: &[u8]) -> String {
    format!("\"{:032x}\"", xxh3_128(bytes))
}

fn element(name: &str, text: &str) -> String {
    format!("<{name}>{text}</{name}>")
}

fn document(root: &str, xml: &str) -> Response<Bytes> {
    respond(200, element(root, xml).into())
}

fn respond(status: u16, body: Bytes) -> Response<Bytes> {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(status).expect("callers pass HTTP statuses");
    response
}

fn with_header(
    mut response: Response<Bytes>,
    name: header::HeaderName,
    value: &str,
) -> Response<Bytes> {
    response.headers_mut().insert(name, value.parse().expect("the value is printable"));
    response
}
