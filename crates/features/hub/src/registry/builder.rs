//! Collects the blobs of a new image, and finds their digests.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::try_join_all;
use serde_json::{Value, json};

use super::layers::{LayerPiece, OpenedCommit};
use crate::{
    image_format::{BlobSource, LayerFiles, StoredImage, VERSION, digest_of},
    response::HubResult,
};

const HASHES_AT_ONCE: usize = 4;

/// Its methods return *descriptors*, the JSON by which a manifest refers to a blob.
pub(super) struct ImageBuilder<'a> {
    pub(super) files: &'a Arc<OpenedCommit>,
    /// The digests in the repository's other images, by the fingerprint of the layer.
    known: BTreeMap<&'a str, &'a str>,
    blobs: BTreeMap<String, BlobSource>,
}

impl<'a> ImageBuilder<'a> {
    pub(super) fn new(files: &'a Arc<OpenedCommit>, earlier: &'a [Arc<StoredImage>]) -> Self {
        let mut known = BTreeMap::new();
        for (digest, blob) in earlier.iter().flat_map(|image| &image.blobs) {
            if let BlobSource::Files(layer) = blob {
                known.insert(layer.fingerprint.as_str(), digest.as_str());
            }
        }
        Self { files, known, blobs: BTreeMap::new() }
    }

    /// `root` describes what the image's tags stand for.
    pub(super) fn finish(self, name: String, root: &Value) -> StoredImage {
        let manifest = root["digest"].as_str().expect("a descriptor has a digest").to_owned();
        let commit = self.files.snapshot.commit.clone();
        StoredImage { version: VERSION, commit, name, manifest, blobs: self.blobs }
    }

    /// `manifest` lacks the two fields that every manifest and index has.
    pub(super) fn add_manifest(&mut self, media_type: &str, mut manifest: Value) -> Value {
        manifest["mediaType"] = media_type.into();
        manifest["schemaVersion"] = 2.into();
        self.add_text(media_type, manifest.to_string())
    }

    pub(super) fn add_text(&mut self, media_type: &str, text: String) -> Value {
        let digest = digest_of(&text);
        let descriptor = json!({ "mediaType": media_type, "digest": digest, "size": text.len() });
        self.blobs.insert(digest, BlobSource::Text { media_type: media_type.to_owned(), text });
        descriptor
    }

    /// Adds each file as it is. The descriptors have no media type yet.
    pub(super) async fn add_files(&mut self, paths: &[String]) -> HubResult<Vec<Value>> {
        let list = &self.files.snapshot.list;
        let layers = paths.iter().map(|path| LayerFiles::new(list, vec![path.clone()], false));
        let layers = layers.collect();
        self.add_layers(layers).await
    }

    pub(super) async fn add_layers(&mut self, layers: Vec<LayerFiles>) -> HubResult<Vec<Value>> {
        let mut found = Vec::new();
        for group in layers.chunks(HASHES_AT_ONCE) {
            let hashing: Vec<_> = group.iter().map(|layer| self.measure(layer)).collect();
            found.extend(try_join_all(hashing).await?);
        }
        let mut descriptors = Vec::new();
        for (layer, (digest, size)) in layers.into_iter().zip(found) {
            descriptors.push(json!({ "digest": digest, "size": size }));
            self.blobs.insert(digest, BlobSource::Files(layer));
        }
        Ok(descriptors)
    }

    /// A layer's digest and size.
    async fn measure(&self, layer: &LayerFiles) -> HubResult<(String, u64)> {
        let pieces = layer.pieces(&self.files.snapshot.list)?;
        let size = pieces.iter().map(LayerPiece::size).sum();
        let listed = match &pieces[..] {
            [LayerPiece::File(_, file)] => file.sha256.as_ref().map(|it| format!("sha256:{it}")),
            _ => None,
        };
        let known = self.known.get(layer.fingerprint.as_str()).map(|it| (*it).to_owned());
        match listed.or(known) {
            Some(digest) => Ok((digest, size)),
            None => Ok((self.files.hash(pieces).await?, size)),
        }
    }
}
