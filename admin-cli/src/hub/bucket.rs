//! Requests to the hub's bucket.
//!
//! A commit's *list* is the stored document that names its files. *Pull-through* fetches missing
//! files from another hub, the *upstream*.

use bytes::Bytes;
use futures::{StreamExt as _, TryFutureExt as _, stream};
use holdfast_hub_format::{
    CommitFile, HubListing, HubReader, HubStore, RepoKind, RepoOrigin, RepoStore, Repository,
    RevisionSummary, is_full, read_catalog,
};
use holdfast_hub_source::{ContentSource, ContentStream, HashingReader};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{
    CallBody, CallError, MultipartUpload, PooledClient, S3Call, S3Sender, expect_root, retrying,
};
use http::{Method, Response};
use serde_json::Value;

use super::{header_text, note};
use crate::client::{Client, ClientError, routes};

/// The result of comparing an object with a file of a commit.
pub(super) enum ObjectContent {
    /// The object has the file's content. The field is the ETag of the object that was hashed.
    Intact(String),
    Different,
    Missing,
}

pub(super) struct HubBucket {
    pub(super) s3: PooledClient,
    pub(super) name: String,
    /// The newest version of a list that all nodes can read.
    list_version: u64,
}

impl HubBucket {
    /// Requests the name of the hub's bucket from the node.
    pub(super) async fn open(client: &Client) -> Result<Self, ClientError> {
        // A node returns one of these error codes if its hub is off. An older node reads `_hub` as
        // a bucket name.
        let when_off = ["404", "InvalidBucketName", "NoSuchBucket"];
        let view = match client.get("/_hub/api/holdfast", &[]).await {
            Err(ClientError::Refused { code, .. }) if when_off.contains(&&*code) => Value::Null,
            view => serde_json::from_slice(&view?)?,
        };
        let name = view["bucket"].as_str().ok_or_else(|| {
            ClientError::Hub(format!(
                "{} has no model hub; run this version of Holdfast with HOLDFAST_HUB_BUCKET=NAME \
                 on every node",
                client.endpoint()
            ))
        })?;
        let list_version = view["list_version"].as_u64().unwrap_or(1);
        Ok(Self { s3: client.s3()?, name: name.to_owned(), list_version })
    }

    pub(super) fn repo<'a>(&'a self, repository: &'a Repository) -> RepoStore<'a> {
        RepoStore { store: self, repository }
    }

    pub(super) fn call(&self, method: Method, key: &str) -> S3Call {
        S3Call::new(method, &format!("/{}/{key}", self.name))
    }

    pub(super) async fn create_if_missing(&self) -> Result<(), CallError> {
        if self.s3.probe(&self.call(Method::HEAD, ""), &[403, 404]).await?.status != 404 {
            return Ok(());
        }
        match self.s3.fetch(&self.call(Method::PUT, ""), Bytes::new()).await {
            Err(error) if error.has_code("BucketAlreadyOwnedByYou") => Ok(()),
            created => created.map(|_| note(&format!("created the bucket {}", self.name))),
        }
    }

    /// The revisions below a prefix, or in the whole bucket.
    pub(super) async fn catalog(
        &self,
        client: &Client,
        prefix: Option<&str>,
    ) -> Result<Vec<RevisionSummary>, CallError> {
        if let Some(prefix) = prefix {
            return read_catalog(self, prefix).await;
        }
        let mut revisions = Vec::new();
        for kind in RepoKind::ALL {
            match read_catalog(self, &format!("{}/", kind.plural())).await {
                // A team's policy covers only its own prefix, which the node finds.
                Err(error) if error.has_code("AccessDenied") => {
                    match client.call(routes::HUB_REPOSITORIES, &[]).await {
                        Ok(views) if kind == RepoKind::Model && views.is_empty() => {
                            return Err(error);
                        }
                        Ok(views) => {
                            for view in views.iter().filter(|it| it.repository.kind == kind) {
                                revisions
                                    .extend(read_catalog(self, &view.repository.prefix()).await?);
                            }
                        }
                        // Policies that were written for earlier releases do not cover kernels.
                        Err(_) if kind == RepoKind::Kernel => {
                            note(
                                "warning: kernels are left out, because you may not list kernels/",
                            );
                        }
                        Err(_) => return Err(error),
                    }
                }
                found => revisions.extend(found?),
            }
        }
        Ok(revisions)
    }

    /// Like [`Self::catalog`], grouped by repository. A prefix that selects nothing is an error.
    pub(super) async fn repositories(
        &self,
        client: &Client,
        prefix: Option<&str>,
    ) -> Result<Vec<(Repository, Vec<RevisionSummary>)>, CallError> {
        let mut all: Vec<(Repository, Vec<RevisionSummary>)> = Vec::new();
        for revision in self.catalog(client, prefix).await? {
            match all.last_mut().filter(|(name, _)| *name == revision.name) {
                Some((_, revisions)) => revisions.push(revision),
                None => all.push((revision.name.clone(), vec![revision])),
            }
        }
        if let Some(prefix) = prefix.filter(|_| all.is_empty()) {
            let message = format!("there is no repository in {prefix}; see `adminctl hub list`");
            return Err(CallError::Invalid(message));
        }
        Ok(all)
    }

    /// Compares the object at `key` with `file`. The object is hashed unless its size differs.
    pub(super) async fn check_content(
        &self,
        key: &str,
        file: &CommitFile,
    ) -> Result<ObjectContent, CallError> {
        let call = self.call(Method::GET, key);
        let attempt = || async {
            let (head, body) = match self.s3.send(&call, CallBody::Whole(Bytes::new())).await {
                Err(error) if error.has_code("NoSuchKey") => return Ok(ObjectContent::Missing),
                response => response?.into_parts(),
            };
            if header_text(&head.headers, "content-length")
                .parse()
                .is_ok_and(|it: u64| it != file.size)
            {
                return Ok(ObjectContent::Different);
            }
            let chunks = stream::try_unfold(body, |mut body| async move {
                let chunk = self.s3.read_chunk(&mut body).await;
                chunk.map(|chunk| chunk.map(|chunk| (chunk, body)))
            });
            let is_lfs = file.sha256.is_some();
            let reader = HashingReader::from_stream(chunks.boxed(), key, file.size, is_lfs);
            if reader.finish().await? != file.content_hash() {
                return Ok(ObjectContent::Different);
            }
            Ok(ObjectContent::Intact(header_text(&head.headers, "etag").to_owned()))
        };
        Box::pin(retrying(attempt)).await
    }

    pub(super) async fn warn_if_tag_hides(
        &self,
        repository: &Repository,
        tag: &str,
    ) -> Result<(), CallError> {
        let directory = repository.files_prefix(tag);
        if HubListing::new(self, directory.clone()).next_entry().await?.is_some() {
            note(&format!("warning: the tag {tag} hides the directory {directory} from the hub"));
        }
        Ok(())
    }

    /// Makes a repository local by deleting the marker that lets pull-through fetch into it.
    /// Returns whether it was a pull-through repository.
    pub(super) async fn stop_pull_through(
        &self,
        repository: &Repository,
    ) -> Result<bool, CallError> {
        let repo = self.repo(repository);
        let marker = repository.upstream_key();
        if repo.read(&marker).await?.is_none() && repo.origin().await? != RepoOrigin::Upstream {
            return Ok(false);
        }
        // Write the `.local` marker first. Without it, nodes would assume that the `.upstream`
        // marker was lost by accident. An error from a full bucket is ignored, because removals
        // must still work then.
        match self.request(Method::PUT, &repository.local_key(), &[], Bytes::new()).await {
            Err(error) if !is_full(&error) => return Err(error),
            _ => {}
        }
        // This also deletes the cached list of upstream's branches, whose key starts with the
        // marker's key.
        for object in repo.list(&marker).await?.iter().rev() {
            repo.delete(&format!("{marker}{}", object.path)).await?;
        }
        Ok(true)
    }

    /// Aborts the multipart uploads below `prefix` whose keys are selected. A failure only wastes
    /// space, so it is reported as a warning.
    pub(super) async fn abort_uploads(&self, prefix: &str, selects: &dyn Fn(&str) -> bool) {
        let aborting = async {
            let mut after: Option<(String, String)> = None;
            loop {
                let mut query = vec![("uploads", ""), ("prefix", prefix)];
                if let Some((key, id)) = &after {
                    query.extend([("key-marker", &**key), ("upload-id-marker", &**id)]);
                }
                let xml = self.get("", &query).await?;
                let page = expect_root(&xml, "ListMultipartUploadsResult")?;
                after = None;
                for upload in page.children.iter().filter(|child| child.name == "Upload") {
                    let key = upload.text_of("Key");
                    let id = upload.text_of("UploadId");
                    if selects(key) {
                        note(&format!("aborting an unfinished upload of {key}"));
                        self.upload(key, id).abort().await?;
                    }
                    after = Some((key.to_owned(), id.to_owned()));
                }
                if after.is_none() || page.text_of("IsTruncated") != "true" {
                    return Ok::<(), CallError>(());
                }
            }
        };
        if let Err(error) = aborting.await {
            note(&format!("warning: unfinished uploads may be left below {prefix}: {error}"));
        }
    }

    pub(super) fn upload(&self, key: &str, id: &str) -> MultipartUpload<'_> {
        MultipartUpload::new(self, self.call(Method::PUT, key), id)
    }
}

/// The bucket as the source of a repair. A path is a key.
impl ContentSource for HubBucket {
    fn read<'a>(&'a self, path: &'a str, _size: u64) -> ContentStream<'a> {
        let opening = async move {
            let call = self.call(Method::GET, path);
            let body = self.s3.send(&call, CallBody::Whole(Bytes::new())).await?.into_body();
            Ok::<_, CallError>(stream::try_unfold(body, move |mut body| async move {
                let chunk = self.s3.read_chunk(&mut body).await;
                chunk.map(|chunk| chunk.map(|chunk| (chunk, body)))
            }))
        };
        opening.try_flatten_stream().boxed()
    }
}

#[dyn_async]
impl S3Sender for HubBucket {
    /// An abort is not retried, because a later command aborts the uploads that are left.
    async fn send_call(&self, call: &S3Call, body: Bytes) -> Result<Response<Bytes>, CallError> {
        match call.method {
            Method::DELETE => self.s3.fetch_once(call, body).await,
            _ => self.s3.send_call(call, body).await,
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

#[dyn_async]
impl HubStore for HubBucket {
    async fn request(
        &self,
        method: Method,
        key: &str,
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<(String, Bytes), CallError> {
        let mut call = self.call(method, key);
        for &(name, value) in headers {
            call = call.header(name, value);
        }
        let attempt = || async {
            let response = match self.s3.send(&call, CallBody::Whole(body.clone())).await {
                // Do not retry if the bucket is full, because that would only delay the removal
                // that frees space.
                Err(error) if is_full(&error) => return Ok(Err(error)),
                response => response?,
            };
            let etag = header_text(response.headers(), "etag").to_owned();
            Ok(Ok((etag, self.s3.read_whole(response.into_body()).await?)))
        };
        retrying(attempt).await?
    }

    fn stores_by_content(&self) -> bool {
        self.list_version >= 3
    }
}
