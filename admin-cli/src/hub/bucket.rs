//! Requests to the hub's bucket.

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_hub_format::{HubListing, HubReader, Repository};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{CallError, PooledClient, S3Call, expect_root};
use http::Method;
use serde_json::Value;

use super::note;
use crate::client::{Client, ClientError};

const DELETES_AT_ONCE: usize = 16;

pub(super) struct HubBucket {
    pub(super) s3: PooledClient,
    pub(super) name: String,
}

impl HubBucket {
    /// Asks the node which bucket it serves.
    pub(super) async fn open(client: &Client) -> Result<Self, ClientError> {
        // An older node takes the path for a bucket's.
        let when_off = ["404", "InvalidBucketName", "NoSuchBucket"];
        let view = match client.view::<Value>("/_hub/api/holdfast").await {
            Err(ClientError::Refused { code, .. }) if when_off.contains(&&*code) => Value::Null,
            view => view?,
        };
        let name = view["bucket"].as_str().ok_or_else(|| {
            ClientError::Hub(format!(
                "{} has no model hub; run this version of Holdfast with HOLDFAST_HUB_BUCKET=NAME \
                 on every node",
                client.endpoint()
            ))
        })?;
        Ok(Self { s3: client.s3()?, name: name.to_owned() })
    }

    pub(super) fn call(&self, method: Method, key: &str) -> S3Call {
        S3Call::new(method, &format!("/{}/{key}", self.name))
    }

    pub(super) async fn create_if_missing(&self) -> Result<(), CallError> {
        if self.s3.probe(&self.call(Method::HEAD, ""), &[403, 404]).await?.status != 404 {
            return Ok(());
        }
        match self.put("", "").await {
            Err(error) if error.has_code("BucketAlreadyOwnedByYou") => Ok(()),
            created => created.map(|()| note(&format!("created the bucket {}", self.name))),
        }
    }

    /// `None` if the object does not exist.
    pub(super) async fn read(&self, key: &str) -> Result<Option<Bytes>, CallError> {
        match self.get(key, &[]).await {
            Err(error) if error.has_code("NoSuchKey") => Ok(None),
            body => body.map(Some),
        }
    }

    pub(super) async fn put(&self, key: &str, text: &str) -> Result<(), CallError> {
        self.s3.fetch(&self.call(Method::PUT, key), text.to_owned().into()).await.map(drop)
    }

    pub(super) async fn set_tag(
        &self,
        repository: &Repository,
        tag: &str,
        commit: &str,
    ) -> Result<(), CallError> {
        let directory = repository.files_prefix(tag);
        if HubListing::new(self, directory.clone()).next_entry().await?.is_some() {
            note(&format!("warning: the tag {tag} hides the directory {directory} from the hub"));
        }
        self.put(&repository.tag_key(tag), commit).await
    }

    pub(super) async fn keys_below(&self, prefix: &str) -> Result<Vec<String>, CallError> {
        let mut listing = HubListing::new(self, prefix.to_owned());
        let mut keys = Vec::new();
        while let Some(object) = listing.next_entry().await? {
            keys.push(format!("{prefix}{}", object.path));
        }
        Ok(keys)
    }

    pub(super) async fn delete(&self, keys: &[String]) -> Result<(), CallError> {
        let deletes = stream::iter(keys).map(|key| async move {
            self.s3.fetch(&self.call(Method::DELETE, key), Bytes::new()).await.map(drop)
        });
        deletes.buffer_unordered(DELETES_AT_ONCE).try_collect().await
    }

    /// Aborts the uploads that killed or failed commands have left. Each leaves only a few, so one
    /// page is enough. A failure costs only space, and is a warning.
    pub(super) async fn abort_uploads(&self, prefix: &str) {
        let aborting = async {
            let xml = self.get("", &[("uploads", ""), ("prefix", prefix)]).await?;
            let page = expect_root(&xml, "ListMultipartUploadsResult")?;
            for upload in page.children.iter().filter(|child| child.name == "Upload") {
                note(&format!("aborting an unfinished upload of {}", upload.text_of("Key")));
                self.abort_upload(upload.text_of("Key"), upload.text_of("UploadId")).await?;
            }
            Ok::<(), CallError>(())
        };
        if let Err(error) = aborting.await {
            note(&format!("warning: unfinished uploads may be left below {prefix}: {error}"));
        }
    }

    pub(super) async fn abort_upload(&self, key: &str, upload: &str) -> Result<(), CallError> {
        let call = self.call(Method::DELETE, key).query("uploadId", upload);
        match self.s3.fetch_once(&call, Bytes::new()).await {
            Err(error) if error.has_code("NoSuchUpload") => Ok(()),
            aborted => aborted.map(drop),
        }
    }
}

#[dyn_async]
impl HubReader for HubBucket {
    async fn get(&self, key: &str, query: &[(&'static str, &str)]) -> Result<Bytes, CallError> {
        let mut call = self.call(Method::GET, key);
        for &(name, value) in query {
            call = call.query(name, value);
        }
        self.s3.fetch(&call, Bytes::new()).await
    }
}
