//! Stores each image when it is first asked for, so that every node finds its digests, and no file
//! is hashed again. The hub reads and writes these documents itself. A caller sees one only after
//! reading the list of its commit.

use std::{sync::Arc, time::Duration};

use holdfast_hub_format::{HubStore as _, Repository, is_full, replacing, short_hash};
use http::Method;

use super::{layers::OpenedCommit, manifests, tags::ImageKind};
use crate::{
    bucket::is_lost_race,
    image_format::StoredImage,
    pull::{shared_calls::SharedCalls, state::HubNode, unstored_images},
    response::{HubError, HubResult},
};

/// Building an image can mean fetching and hashing a whole model. That continues if the client
/// gives up, so its next attempt finds the result.
const BUILD_WAIT: Duration = Duration::from_secs(6 * 3_600);

pub(crate) struct ImageStore {
    node: Arc<HubNode>,
    builds: SharedCalls<()>,
}

impl ImageStore {
    pub(crate) fn new(node: Arc<HubNode>) -> Self {
        Self { builds: SharedCalls::new(node.bucket.clock.clone(), BUILD_WAIT, |_| 0), node }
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
                let image = match store.node.images.get(&own_key) {
                    Some(image) => image,
                    None => {
                        let earlier = store.read_all(&files.repository).await?;
                        Arc::new(manifests::build(&files, kind, name, paths, &earlier).await?)
                    }
                };
                store.write(&files, image, etag.as_deref()).await
            };
            self.builds.run(call, Box::pin(work)).await?;
            image = self.node.images.get(&key);
        }
        let image = image.ok_or_else(|| HubError::unavailable("the node is busy; try again"))?;
        self.node.images.note_digests(repository, &image);
        Ok(image)
    }

    /// The images with this digest that other nodes remember.
    pub(super) async fn ask_others(
        &self,
        repository: &Repository,
        digest: &str,
    ) -> HubResult<Vec<Arc<StoredImage>>> {
        let mut images = Vec::new();
        for json in unstored_images::collect(&self.node, repository, digest).await? {
            self.node.images.adopt(repository, &json);
            images.extend(self.node.images.recent(repository, digest));
        }
        Ok(images)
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
            images.extend(match self.node.images.get(&key) {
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
            self.node.images.insert(key, image.clone(), json.len());
        }
        Ok((Some(etag), image))
    }

    /// At a standby and in a full bucket, the image stays only in memory.
    async fn write(
        &self,
        files: &OpenedCommit,
        image: Arc<StoredImage>,
        etag: Option<&str>,
    ) -> HubResult<()> {
        let bucket = &self.node.bucket;
        let repository = &files.repository;
        let key = image.key(repository);
        let json = image.to_json();
        self.node.images.insert(&key, image, json.len());
        if bucket.is_standby().await? {
            unstored_images::hand_over(&self.node, repository, json).await;
            return Ok(());
        }
        match bucket.request(Method::PUT, &key, &[replacing(etag)], json.clone().into()).await {
            Err(error) if is_lost_race(&error) => {
                return self.read(repository, &key).await.map(drop);
            }
            Err(error) if error.is_transient() && !is_full(&error) => {
                return Err(HubError::unavailable(error));
            }
            Err(error) => {
                tracing::warn!(key, %error, "cannot store an image of the registry");
                unstored_images::hand_over(&self.node, repository, json).await;
            }
            Ok(_) => {}
        }
        // A removal of the commit may have missed this write.
        let list_key = repository.commit_key(&files.snapshot.commit);
        if files.snapshot.list_etag.is_some() && bucket.describe(&list_key).await?.is_none() {
            bucket.erase(&key).await.map_err(HubError::unavailable)?;
        }
        Ok(())
    }
}
