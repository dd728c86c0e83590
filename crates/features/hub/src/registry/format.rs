//! The document that describes an image (docs/internals/format/hub.md).

use std::collections::BTreeMap;

use holdfast_hub_format::{CommitList, Repository, is_commit};
use holdfast_sigv4::sign::sha256_hex;
use serde::{Deserialize, Serialize};

use super::layers::LayerFiles;

pub(super) const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
pub(super) struct StoredImage {
    pub(super) version: u32,
    pub(super) commit: String,
    /// A hash of the image's kind and paths.
    pub(super) name: String,
    /// The digest that the image's tags stand for.
    pub(super) manifest: String,
    pub(super) blobs: BTreeMap<String, BlobSource>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum BlobSource {
    Text { media_type: String, text: String },
    Files(LayerFiles),
}

impl BlobSource {
    /// Whether a commit has the content for which the blob's digest was computed.
    pub(super) fn fits(&self, list: &CommitList) -> bool {
        match self {
            Self::Text { .. } => true,
            Self::Files(layer) => {
                *layer == LayerFiles::new(list, layer.paths.clone(), layer.is_tar)
            }
        }
    }
}

impl StoredImage {
    /// Any writer of the repository may have changed the document.
    pub(super) fn parse(repository: &Repository, key: &str, json: &[u8]) -> Option<Self> {
        let image: Self = serde_json::from_slice(json).ok()?;
        let is_true = |(digest, blob): (&String, &BlobSource)| match blob {
            BlobSource::Text { text, .. } => digest_of(text) == *digest,
            BlobSource::Files(_) => true,
        };
        let is_valid = image.version == VERSION
            && is_commit(&image.commit)
            && image.key(repository) == key
            && image.blobs.contains_key(&image.manifest)
            && image.blobs.iter().all(is_true);
        is_valid.then_some(image)
    }

    pub(super) fn key(&self, repository: &Repository) -> String {
        repository.image_key(&format!("{}/{}", self.commit, self.name))
    }
}

pub(super) fn digest_of(text: &str) -> String {
    format!("sha256:{}", sha256_hex(text.as_bytes()))
}
