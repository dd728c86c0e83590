//! Stores each image when it is first asked for, so that every node finds its digests, and no file
//! is hashed again. The hub reads and writes these documents itself. A caller sees one only after
//! reading the list of its commit.

use std::{sync::Arc, time::Duration};

use holdfast_hub_format::{HubStore as _, Repository, is_full, replacing, short_hash};
use holdfast_types::fifo_cache::FifoCache;
use http::Method;
use parking_lot::Mutex;

use super::{format::StoredImage, layers::OpenedCommit, manifests, tags::ImageKind};
use crate::{
    bucket::is_lost_race,
    pull::{shared_calls::SharedCalls, state::HubNode},
    response::{HubError, HubResult},
};

const CACHE_BYTES: usize = 32 << 20;

/// The memory of an entry of a cache, beside its texts.
const ENTRY_BYTES: usize = 200;

/// Building an image can mean fetching and hashing a whole model. That continues if the client
/// gives up, so its next attempt finds the result.
const BUILD_WAIT: Duration = Duration::from_secs(6 * 3_600);

pub(crate) struct ImageStore {
    node: Arc<HubNode>,
    /// By the key of the image, even if it could not be stored.
    images: Mutex<FifoCache<String, Arc<StoredImage>>>,
    /// The key of an image, by its repository's prefix and one of its digests.
    digests: Mutex<FifoCache<String, String>>,
    builds: SharedCalls<()>,
}

impl ImageStore {
    pub(crate) fn new(node: Arc<HubNode>) -> Self {
        Self {
            images: Mutex::new(FifoCache::new(CACHE_BYTES)),
            digests: Mutex::new(FifoCache::new(CACHE_BYTES / 4)),
            builds: SharedCalls::new(node.bucket.clock.clone(), BUILD_WAIT, |_| 0),
            node,
        }
    }

    pub(super) async fn find_or_build(
        self: &Arc<Self>,
        files: &Arc<OpenedCommit>,
        kind: ImageKind,
        paths: Vec<String>,
    ) -> HubResult<Arc<StoredImage>> {
        let repository = &files.repository;
        let name = short_hash(&format!("{}\n{}", manifests::name_of(kind), paths.join("\n")));
        let key = repository.image_key(&format!("{}/{name}", files.snapshot.commit));
        let (etag, mut image) = self.read(repository, &key).await?;
        if image.is_none() {
            if !self.node.bucket.stores_by_content() {
                let message = "the registry needs cluster level 8; finish the upgrade";
                return Err(HubError::unavailable(message));
            }
            // A build fails if its caller may not read a file, which says nothing about others.
            let call = format!("{key} {}", files.client.access_key().unwrap_or_default());
            let store = self.clone();
            let files = files.clone();
            let own_key = key.clone();
            let work = async move {
                let image = match store.cached(&own_key) {
                    Some(image) => image,
                    None => {
                        let earlier = store.read_all(&files.repository).await?;
                        Arc::new(manifests::build(&files, kind, name, paths, &earlier).await?)
                    }
                };
                store.write(&files, image, etag.as_deref()).await
            };
            self.builds.run(call, Box::pin(work)).await?;
            image = self.cached(&key);
        }
        let image = image.ok_or_else(|| HubError::unavailable("the node is busy; try again"))?;
        for digest in image.blobs.keys() {
            self.note_digest(repository, digest, &image);
        }
        Ok(image)
    }

    /// The image in which this node has last seen a digest.
    pub(super) fn recent(&self, repository: &Repository, digest: &str) -> Option<Arc<StoredImage>> {
        let key = self.digests.lock().get(&(repository.prefix() + digest))?.clone();
        self.cached(&key)
    }

    pub(super) fn note_digest(&self, repository: &Repository, digest: &str, image: &StoredImage) {
        let name = repository.prefix() + digest;
        let key = image.key(repository);
        let mut digests = self.digests.lock();
        if digests.get(&name) != Some(&key) {
            let bytes = ENTRY_BYTES + 2 * name.len() + key.len();
            digests.insert(name, key, bytes);
        }
    }

    /// A repository's stored images, the newest last.
    pub(super) async fn read_all(
        &self,
        repository: &Repository,
    ) -> HubResult<Vec<Arc<StoredImage>>> {
        let stored = self.node.bucket.repository(repository);
        let mut objects = match stored.list(&repository.image_key("")).await {
            Err(error) if error.has_code("NoSuchBucket") => Vec::new(),
            objects => objects.map_err(HubError::unavailable)?,
        };
        objects.sort_by(|a, b| a.modified.cmp(&b.modified));
        let mut images = Vec::new();
        for object in objects {
            let key = repository.image_key(&object.path);
            images.extend(match self.cached(&key) {
                None => self.read(repository, &key).await?.1,
                image => image,
            });
        }
        Ok(images)
    }

    /// The ETag of the object at `key`, and its image if that is valid.
    async fn read(
        &self,
        repository: &Repository,
        key: &str,
    ) -> HubResult<(Option<String>, Option<Arc<StoredImage>>)> {
        let found = self.node.bucket.repository(repository).read(key).await;
        let Some((etag, json)) = found.map_err(HubError::unavailable)? else {
            return Ok((None, None));
        };
        let image = StoredImage::parse(repository, key, &json).map(Arc::new);
        if let Some(image) = &image {
            self.remember(key, image.clone(), json.len());
        }
        Ok((Some(etag), image))
    }

    /// At a standby and in a full bucket, the image stays only in this node's memory.
    async fn write(
        &self,
        files: &OpenedCommit,
        image: Arc<StoredImage>,
        etag: Option<&str>,
    ) -> HubResult<()> {
        let bucket = &self.node.bucket;
        let repository = &files.repository;
        let key = image.key(repository);
        let json = serde_json::to_vec(&*image).expect("the value serializes to JSON");
        self.remember(&key, image, json.len());
        if bucket.is_standby().await? {
            return Ok(());
        }
        match bucket.request(Method::PUT, &key, &[replacing(etag)], json.into()).await {
            Err(error) if is_lost_race(&error) => {
                return self.read(repository, &key).await.map(drop);
            }
            Err(error) if error.is_transient() && !is_full(&error) => {
                return Err(HubError::unavailable(error));
            }
            Err(error) => tracing::warn!(key, %error, "cannot store an image of the registry"),
            Ok(_) => {}
        }
        // A removal of the commit may have missed this write.
        let list_key = repository.commit_key(&files.snapshot.commit);
        if files.snapshot.list_etag.is_some() && bucket.describe(&list_key).await?.is_none() {
            bucket.erase(&key).await.map_err(HubError::unavailable)?;
        }
        Ok(())
    }

    fn cached(&self, key: &str) -> Option<Arc<StoredImage>> {
        self.images.lock().get(&key.to_owned()).cloned()
    }

    fn remember(&self, key: &str, image: Arc<StoredImage>, json_bytes: usize) {
        let bytes = json_bytes + ENTRY_BYTES * (1 + image.blobs.len());
        self.images.lock().insert(key.to_owned(), image, bytes);
    }
}
