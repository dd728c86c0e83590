//! The document that describes an image of the registry (docs/internals/format/hub.md).

use std::collections::BTreeMap;

use holdfast_hub_format::{CommitList, Repository, is_commit, short_hash};
use holdfast_sigv4::sign::sha256_hex;
use serde::{Deserialize, Serialize};

pub(crate) const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredImage {
    pub(crate) version: u32,
    pub(crate) commit: String,
    /// A hash of the image's kind and paths.
    pub(crate) name: String,
    /// The digest that the image's tags stand for.
    pub(crate) manifest: String,
    pub(crate) blobs: BTreeMap<String, BlobSource>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BlobSource {
    Text { media_type: String, text: String },
    Files(LayerFiles),
}

/// A blob that is one file, or a tar archive of files.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LayerFiles {
    pub(crate) paths: Vec<String>,
    pub(crate) is_tar: bool,
    /// A hash of all that the blob's bytes depend on.
    pub(crate) fingerprint: String,
}

impl LayerFiles {
    pub(crate) fn new(list: &CommitList, paths: Vec<String>, is_tar: bool) -> Self {
        let mut text = format!("{is_tar}\n");
        for path in &paths {
            let file = list.files.get(path);
            let (hash, size) = file.map_or(("", 0), |it| (it.content_hash(), it.size));
            text += &format!("{hash} {size} {path}\n");
        }
        Self { paths, is_tar, fingerprint: short_hash(&text) }
    }
}

impl BlobSource {
    /// Whether a commit has the content for which the blob's digest was computed.
    pub(crate) fn fits(&self, list: &CommitList) -> bool {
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
    pub(crate) fn parse(repository: &Repository, key: &str, json: &[u8]) -> Option<Self> {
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

    /// The files of which a text may tell, such as a manifest. A layer has only its own files.
    pub(crate) fn described_by(&self, digest: &str) -> Vec<String> {
        let is_text = matches!(self.blobs.get(digest), Some(BlobSource::Text { .. }));
        let layers = self.blobs.values().filter_map(|blob| match blob {
            BlobSource::Files(layer) if is_text => Some(layer),
            _ => None,
        });
        layers.flat_map(|layer| layer.paths.clone()).collect()
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("the value serializes to JSON")
    }

    pub(crate) fn key(&self, repository: &Repository) -> String {
        repository.image_key(&format!("{}/{}", self.commit, self.name))
    }
}

pub(crate) fn digest_of(text: &str) -> String {
    format!("sha256:{}", sha256_hex(text.as_bytes()))
}
