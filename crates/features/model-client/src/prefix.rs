//! Finds the objects below a prefix, and presigns their GETs. This needs only S3, so it works in
//! front of any store.

use bytes::Bytes;
use holdfast_cache_api::{DIRECTORY_FILES_MAX, RequestedFile};
use holdfast_hub_format::{FilePatterns, HubListing, HubReader};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{CallError, ErrorDocument, ServerRole};
use holdfast_sigv4::{ALGORITHM, SigningKey, UNSIGNED_PAYLOAD, date, sign::escape_path, text};
use holdfast_types::seam::Clock;
use http::{Method, StatusCode};
use parking_lot::Mutex;

use crate::{
    endpoint::CacheEndpoint,
    error::{ModelError, ModelErrorKind, explain},
    source::{ModelCredentials, SIGNATURE_SECONDS},
};

const NEEDS: &str = "use an access key with s3:ListBucket and s3:GetObject for that prefix";

/// One caller's access to one bucket.
pub(crate) struct BucketAccess<'a> {
    endpoint: &'a CacheEndpoint,
    credentials: &'a ModelCredentials,
    clock: &'a dyn Clock,
    bucket: &'a str,
    region: Mutex<String>,
}

impl<'a> BucketAccess<'a> {
    pub(crate) fn new(
        endpoint: &'a CacheEndpoint,
        credentials: &'a ModelCredentials,
        clock: &'a dyn Clock,
        bucket: &'a str,
    ) -> Result<Self, ModelError> {
        if matches!(credentials, ModelCredentials::Token(_)) {
            let why = "a hub token cannot read an s3:// prefix; use an access key";
            return Err(ModelErrorKind::Invalid.because(why));
        }
        let region = Mutex::new("us-east-1".to_owned());
        Ok(Self { endpoint, credentials, clock, bucket, region })
    }

    /// The selected objects, without targets. The listing ends once they are too many.
    pub(crate) async fn list(
        &self,
        prefix: &str,
        patterns: &FilePatterns,
    ) -> Result<Vec<RequestedFile>, ModelError> {
        let mut listing = HubListing::new(self, prefix.to_owned());
        let mut files = Vec::new();
        while files.len() <= DIRECTORY_FILES_MAX
            && let Some(it) = listing.next_entry().await.map_err(|why| explain(&why, NEEDS))?
        {
            let is_marker = it.size == 0 && (it.path.is_empty() || it.path.ends_with('/'));
            if !is_marker && patterns.selects(&it.path) {
                let target = String::new();
                let etag = Some(it.etag);
                files.push(RequestedFile { path: it.path, target, size: it.size, etag });
            }
        }
        Ok(files)
    }

    /// The path and the query of a GET. It is presigned, unless the caller is anonymous.
    pub(crate) fn presign(&self, key: &str, query: &[(&str, &str)]) -> String {
        let path = escape_path(&format!("/{}/{key}", self.bucket));
        let ModelCredentials::Key { access_key, secret_key, session_token } = self.credentials
        else {
            return if query.is_empty() { path } else { format!("{path}?{}", text::query(query)) };
        };
        let now = date::text((self.clock.wall_micros() / 1_000_000).cast_signed());
        let signer = SigningKey::new(secret_key, &now[..8], &self.region.lock(), "s3");
        let credential = format!("{access_key}/{}", signer.scope());
        let seconds = SIGNATURE_SECONDS.to_string();
        let mut pairs = vec![
            ("X-Amz-Algorithm", ALGORITHM),
            ("X-Amz-Credential", credential.as_str()),
            ("X-Amz-Date", now.as_str()),
            ("X-Amz-Expires", seconds.as_str()),
            ("X-Amz-SignedHeaders", "host"),
        ];
        pairs.extend(session_token.as_deref().map(|token| ("X-Amz-Security-Token", token)));
        pairs.extend_from_slice(query);
        let query = text::query(&pairs);
        let headers = [("host", self.endpoint.host.as_bytes().to_vec())];
        let canonical = text::request("GET", &path, &query, &headers, UNSIGNED_PAYLOAD);
        let signature = signer.sign(&signer.string_to_sign(&now, &canonical));
        format!("{path}?{query}&X-Amz-Signature={signature}")
    }
}

#[dyn_async]
impl HubReader for BucketAccess<'_> {
    async fn get(&self, key: &str, query: &[(&'static str, &str)]) -> Result<Bytes, CallError> {
        // The directory of a commit in the hub's bucket must list as S3 clients see it.
        let query = Vec::from_iter(query.iter().copied().filter(|(name, _)| *name != "stored"));
        let mut may_change_region = true;
        loop {
            let target = self.presign(key, &query);
            let response = self.endpoint.send(Method::GET, &target, None, Bytes::new()).await?;
            let status = response.status;
            let body = self.endpoint.read(response).await?;
            if status.is_success() {
                return Ok(body);
            }
            let mut error = ErrorDocument::read(status, &body);
            match error.region.take() {
                Some(region) if status == StatusCode::BAD_REQUEST && may_change_region => {
                    *self.region.lock() = region;
                    may_change_region = false;
                }
                _ => return Err(error.into_error(ServerRole::Source, status)),
            }
        }
    }
}
