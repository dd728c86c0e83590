//! The server that is imported from: its kind, its identity and its buckets.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use holdfast_minio_drives::MinioDrives;
use holdfast_remote::s3::{CallBody, CallError, LoopDetector, PooledClient, S3Call, expect_root};
use holdfast_types::view::ImportSourceIdentity;
use http::Method;
use serde_json::Value;

use super::{
    details::parse_micros,
    drives::{BucketOnDrives, listed_micros, unreadable},
    local::BucketInFiles,
    salvage::{SalvageOutput, SalvagedBucket},
};
use crate::buckets::LEADING_SLASH;

/// The owner ID that MinIO always reports. It identifies MinIO behind a proxy that replaces the
/// `Server` header.
const MINIO_OWNER: &str = "02d6176db174dc93cb1b899f7c6078f08654445fe8cf1b6ce98d8855f66bdbf4";

/// How the source is read.
enum SourceAccess {
    Server(PooledClient),
    Drives(MinioDrives),
    Salvage(Arc<SalvageOutput>),
}

pub(super) struct ImportSource {
    access: SourceAccess,
    pub(super) is_minio: bool,
    pub(super) is_seaweedfs: bool,
    /// Whether the source is known to show all tags and locks. That is true for this machine's
    /// files, and for MinIO with an access key that may read everything. For other access keys,
    /// MinIO leaves tags out of its listings and locks out of its headers, without an error.
    pub(super) shows_all_details: bool,
    /// The source's identity and buckets when the command began.
    pub(super) catalog: SourceCatalog,
}

/// The values that distinguish a server and its buckets from others with the same URL and names.
#[derive(Default)]
pub(super) struct SourceCatalog {
    pub(super) deployment_id: Option<String>,
    /// The creation time of each bucket; `None` if the access key may not list the buckets.
    pub(super) buckets: Option<BTreeMap<String, Option<u64>>>,
}

impl SourceCatalog {
    fn of_drives(drives: &MinioDrives) -> Result<Self, CallError> {
        let names = drives.buckets().map_err(unreadable)?.into_iter().filter(|(_, exists)| *exists);
        let buckets = names.map(|(name, _)| {
            // The pass over the bucket reports unreadable settings.
            let created = drives.bucket_settings(&name).ok().and_then(|it| it.created_nanos);
            (name, created.map(listed_micros))
        });
        let deployment_id = Some(drives.deployment_id.clone());
        Ok(Self { deployment_id, buckets: Some(buckets.collect()) })
    }

    fn of_salvage(output: &SalvageOutput) -> Self {
        Self { deployment_id: None, buckets: Some(output.catalog()) }
    }

    pub(super) fn identity(&self, bucket: &str) -> ImportSourceIdentity {
        ImportSourceIdentity {
            deployment_id: self.deployment_id.clone(),
            created_micros: self.buckets.as_ref().and_then(|all| *all.get(bucket)?),
        }
    }

    pub(super) fn lacks(&self, bucket: &str) -> bool {
        self.buckets.as_ref().is_some_and(|all| !all.contains_key(bucket))
    }
}

impl ImportSource {
    /// Connects to a source server, and finds out what kind of server it is. The first request is
    /// not retried, so that a wrong URL is reported at once.
    pub(super) async fn connect(http: PooledClient, access_key: &str) -> Result<Self, CallError> {
        let call = S3Call::new(Method::GET, "/");
        let (head, body) = http.exchange(&call, CallBody::Whole(Bytes::new())).await?.into_parts();
        let body = http.read_whole(body).await?;
        let server =
            head.headers.get("server").map(http::HeaderValue::as_bytes).unwrap_or_default();
        let is_seaweedfs = server.starts_with(b"SeaweedFS");
        let is_minio =
            server.starts_with(b"MinIO") || String::from_utf8_lossy(&body).contains(MINIO_OWNER);
        let catalog = SourceCatalog::default();
        let access = SourceAccess::Server(http);
        let mut source = Self { access, is_minio, is_seaweedfs, shows_all_details: false, catalog };
        source.catalog = source.read_catalog().await?;
        let account = source.minio_info("accountinfo").await?;
        // For a service account, MinIO reports the parent user's policy, which may allow more.
        source.shows_all_details =
            account["AccountName"] == access_key && allows_all_reads(&account["Policy"]);
        Ok(source)
    }

    pub(super) fn of_drives(drives: MinioDrives) -> Result<Self, CallError> {
        let catalog = SourceCatalog::of_drives(&drives)?;
        let access = SourceAccess::Drives(drives);
        Ok(Self { access, is_minio: true, is_seaweedfs: false, shows_all_details: true, catalog })
    }

    pub(super) fn of_salvage(output: Arc<SalvageOutput>) -> Self {
        let catalog = SourceCatalog::of_salvage(&output);
        let access = SourceAccess::Salvage(output);
        Self { access, is_minio: false, is_seaweedfs: false, shows_all_details: true, catalog }
    }

    /// A bucket of a source that is not a server.
    pub(super) fn local_bucket(&self, name: &str) -> Result<Option<BucketInFiles>, CallError> {
        Ok(match &self.access {
            SourceAccess::Server(_) => None,
            SourceAccess::Drives(drives) => {
                Some(BucketInFiles::Drives(Box::new(BucketOnDrives::open(drives, name)?)))
            }
            SourceAccess::Salvage(output) => {
                let output = output.clone();
                Some(BucketInFiles::Salvage(SalvagedBucket { output, name: name.to_owned() }))
            }
        })
    }

    /// Whether a bucket of the source drops the leading slash of keys.
    pub(super) fn drops_leading_slash(&self, bucket: &str) -> bool {
        match &self.access {
            SourceAccess::Salvage(output) => output.has_setting(bucket, LEADING_SLASH),
            SourceAccess::Server(_) | SourceAccess::Drives(_) => self.is_minio,
        }
    }

    pub(super) const fn drives(&self) -> Option<&MinioDrives> {
        if let SourceAccess::Drives(drives) = &self.access { Some(drives) } else { None }
    }

    pub(super) fn http(&self) -> Result<&PooledClient, CallError> {
        match &self.access {
            SourceAccess::Server(http) => Ok(http),
            _ => Err(CallError::Invalid("it needs a running MinIO".into())),
        }
    }

    /// The body of a GET.
    pub(super) async fn get(
        &self,
        path: &str,
        query: &[(&'static str, &str)],
    ) -> Result<Bytes, CallError> {
        let call = S3Call::new(Method::GET, path);
        let call = query.iter().fold(call, |call, (name, value)| call.query(name, *value));
        self.http()?.fetch(&call, Bytes::new()).await
    }

    pub(super) async fn read_catalog(&self) -> Result<SourceCatalog, CallError> {
        match &self.access {
            SourceAccess::Drives(drives) => return SourceCatalog::of_drives(drives),
            SourceAccess::Salvage(output) => return Ok(SourceCatalog::of_salvage(output)),
            SourceAccess::Server(_) => {}
        }
        let buckets = match self.list_buckets().await {
            Err(error) if error.has_code("AccessDenied") => None,
            buckets => Some(buckets?),
        };
        let info = self.minio_info("info").await?;
        let deployment_id = info["deploymentID"].as_str().filter(|id| !id.is_empty());
        Ok(SourceCatalog { deployment_id: deployment_id.map(str::to_owned), buckets })
    }

    async fn list_buckets(&self) -> Result<BTreeMap<String, Option<u64>>, CallError> {
        let mut buckets = BTreeMap::new();
        let mut loops = LoopDetector::default();
        let mut token = String::new();
        loop {
            let call = S3Call::new(Method::GET, "/").optional("continuation-token", &token);
            let xml = self.http()?.fetch(&call, Bytes::new()).await?;
            let list = expect_root(&xml, "ListAllMyBucketsResult")?;
            for bucket in list.items("Buckets") {
                let created_micros = parse_micros(bucket.text_of("CreationDate"));
                buckets.insert(bucket.text_of("Name").to_owned(), created_micros);
            }
            list.text_of("ContinuationToken").clone_into(&mut token);
            if token.is_empty() {
                return Ok(buckets);
            }
            loops.check(Some(buckets.len()), None)?;
        }
    }

    /// A document of MinIO's admin API; null if the server does not provide it to this access key.
    pub(super) async fn minio_info(&self, name: &str) -> Result<Value, CallError> {
        if !self.is_minio {
            return Ok(Value::Null);
        }
        match self.get(&format!("/minio/admin/v3/{name}"), &[]).await {
            Err(error @ CallError::Unreachable { .. }) => Err(error),
            json => Ok(serde_json::from_slice(&json.unwrap_or_default()).unwrap_or_default()),
        }
    }
}

/// Whether a policy, in the form that MinIO reports, allows every read without exceptions.
fn allows_all_reads(policy: &Value) -> bool {
    let Some(statements) = policy["Statement"].as_array() else { return false };
    let has = |list: &Value, wanted: &str| {
        list.as_array().is_some_and(|items| items.iter().any(|item| item == wanted))
    };
    let allows_all = |statement: &Value| {
        (has(&statement["Action"], "s3:*") || has(&statement["Action"], "s3:Get*"))
            && has(&statement["Resource"], "arn:aws:s3:::*")
            && statement["Condition"].is_null()
    };
    statements.iter().all(|it| it["Effect"] == "Allow") && statements.iter().any(allows_all)
}
