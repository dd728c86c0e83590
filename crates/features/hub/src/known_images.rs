//! The images that a process has seen lately, whether they could be stored or not.

use std::sync::Arc;

use holdfast_hub_format::Repository;
use holdfast_types::fifo_cache::FifoCache;
use parking_lot::Mutex;

use crate::image_format::StoredImage;

const CACHE_BYTES: usize = 32 << 20;

/// The memory of an entry of a cache, beside its texts.
const ENTRY_BYTES: usize = 200;

pub(crate) struct KnownImages {
    /// By the key of the image.
    images: Mutex<FifoCache<String, Arc<StoredImage>>>,
    /// The key of an image, by its repository's prefix and one of its digests.
    digests: Mutex<FifoCache<String, String>>,
}

impl KnownImages {
    pub(crate) fn new() -> Self {
        Self {
            images: Mutex::new(FifoCache::new(CACHE_BYTES)),
            digests: Mutex::new(FifoCache::new(CACHE_BYTES / 4)),
        }
    }

    /// The JSON of the [`Self::recent`] image, for another process.
    pub(crate) fn describe(&self, repository: &Repository, digest: &str) -> Option<String> {
        self.recent(repository, digest).map(|image| image.to_json())
    }

    /// Takes over an image from another process of the cluster.
    pub(crate) fn adopt(&self, repository: &Repository, json: &str) {
        if let Ok(image) = serde_json::from_str::<StoredImage>(json) {
            self.note_digests(repository, &image);
            self.insert(&image.key(repository), Arc::new(image), json.len());
        }
    }

    /// The image in which this process has last seen a digest.
    pub(crate) fn recent(&self, repository: &Repository, digest: &str) -> Option<Arc<StoredImage>> {
        let key = self.digests.lock().get(&(repository.prefix() + digest))?.clone();
        self.get(&key)
    }

    pub(crate) fn note_digests(&self, repository: &Repository, image: &StoredImage) {
        for digest in image.blobs.keys() {
            self.note_digest(repository, digest, image);
        }
    }

    pub(crate) fn note_digest(&self, repository: &Repository, digest: &str, image: &StoredImage) {
        let name = repository.prefix() + digest;
        let key = image.key(repository);
        let mut digests = self.digests.lock();
        if digests.get(&name) != Some(&key) {
            let bytes = ENTRY_BYTES + 2 * name.len() + key.len();
            digests.insert(name, key, bytes);
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<Arc<StoredImage>> {
        self.images.lock().get(&key.to_owned()).cloned()
    }

    pub(crate) fn insert(&self, key: &str, image: Arc<StoredImage>, json_bytes: usize) {
        let bytes = json_bytes + ENTRY_BYTES * (1 + image.blobs.len());
        self.images.lock().insert(key.to_owned(), image, bytes);
    }
}
