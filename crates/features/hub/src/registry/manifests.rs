//! Builds an image. It depends only on the commit's ID and files, so all nodes, sites and names of
//! a repository give the same digest.

use std::{cmp::Reverse, sync::Arc};

use holdfast_hub_format::CommitList;
use serde_json::{Value, json};

use super::{
    builder::ImageBuilder,
    layers::OpenedCommit,
    ollama::{self, DOCKER_MANIFEST},
    tags::ImageKind,
};
use crate::{
    image_format::{LayerFiles, StoredImage},
    response::HubResult,
};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// Runtimes refuse an image whose configuration names another architecture than their own.
const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

/// A large file gets a tar layer of its own, which runtimes share between commits. Some runtimes
/// stack only about 120 layers, so all other files share one.
const OWN_LAYER_BYTES_MIN: u64 = 10 << 20;
const OWN_LAYERS_MAX: usize = 100;

pub(super) fn is_manifest(media_type: &str) -> bool {
    [MANIFEST, INDEX, DOCKER_MANIFEST].contains(&media_type)
}

/// The word that stands for a kind in the names of stored images.
pub(super) const fn name_of(kind: ImageKind) -> &'static str {
    match kind {
        ImageKind::Ollama => "ollama",
        ImageKind::ModelPack => "modelpack",
        ImageKind::Tar => "tar",
    }
}

pub(super) async fn build(
    files: &Arc<OpenedCommit>,
    kind: ImageKind,
    name: String,
    paths: Vec<String>,
    earlier: &[Arc<StoredImage>],
) -> HubResult<StoredImage> {
    let mut builder = ImageBuilder::new(files, earlier);
    let root = match kind {
        ImageKind::Ollama => ollama::add_manifest(&mut builder, &paths).await?,
        ImageKind::ModelPack => add_model_pack(&mut builder, &paths).await?,
        ImageKind::Tar => add_tar_index(&mut builder, paths).await?,
    };
    Ok(builder.finish(name, &root))
}

/// An artifact of the CNCF's ModelPack specification, with one raw layer for each file.
async fn add_model_pack(builder: &mut ImageBuilder<'_>, paths: &[String]) -> HubResult<Value> {
    let mut layers = builder.add_files(paths).await?;
    for (layer, path) in layers.iter_mut().zip(paths) {
        let role = role_of(&builder.files.snapshot.list, path);
        layer["mediaType"] = format!("application/vnd.cncf.model.{role}.v1.raw").into();
        layer["annotations"] =
            json!({ "org.cncf.model.filepath": path, "org.opencontainers.image.title": path });
    }
    let config = json!({
        "config": {},
        "descriptor": { "revision": builder.files.snapshot.commit },
        "modelfs": { "diffIds": digests_of(&layers), "type": "layers" },
    });
    let config = builder.add_text("application/vnd.cncf.model.config.v1+json", config.to_string());
    let artifact = "application/vnd.cncf.model.manifest.v1+json";
    let manifest = json!({ "artifactType": artifact, "config": config, "layers": layers });
    Ok(builder.add_manifest(MANIFEST, manifest))
}

/// A container image whose root directory has the files.
async fn add_tar_index(builder: &mut ImageBuilder<'_>, paths: Vec<String>) -> HubResult<Value> {
    let layers = group_files(&builder.files.snapshot.list, paths);
    let mut layers = builder.add_layers(layers).await?;
    for layer in &mut layers {
        layer["mediaType"] = "application/vnd.oci.image.layer.v1.tar".into();
    }
    let mut manifests = Vec::new();
    for architecture in ARCHITECTURES {
        let config = json!({
            "architecture": architecture,
            "config": {},
            "os": "linux",
            "rootfs": { "diff_ids": digests_of(&layers), "type": "layers" },
        });
        let config =
            builder.add_text("application/vnd.oci.image.config.v1+json", config.to_string());
        let manifest = json!({ "config": config, "layers": layers });
        let mut descriptor = builder.add_manifest(MANIFEST, manifest);
        descriptor["platform"] = json!({ "architecture": architecture, "os": "linux" });
        manifests.push(descriptor);
    }
    Ok(builder.add_manifest(INDEX, json!({ "manifests": manifests })))
}

fn digests_of(layers: &[Value]) -> Vec<&Value> {
    layers.iter().map(|layer| &layer["digest"]).collect()
}

/// The small files come last, because a runtime unpacks every layer after a changed one again.
fn group_files(list: &CommitList, mut paths: Vec<String>) -> Vec<LayerFiles> {
    paths.sort_by_key(|path| Reverse(list.files[path].size));
    let large = paths.iter().take_while(|path| list.files[*path].size >= OWN_LAYER_BYTES_MIN);
    let count = large.count().min(OWN_LAYERS_MAX);
    let mut rest = paths.split_off(count);
    paths.sort();
    rest.sort();
    let groups = paths.into_iter().map(|path| vec![path]).chain([rest]);
    groups.filter(|it| !it.is_empty()).map(|it| LayerFiles::new(list, it, true)).collect()
}

/// The part of ModelPack's media type that says what a file is for.
fn role_of(list: &CommitList, path: &str) -> &'static str {
    match path.rsplit_once('.').map_or("", |(_, extension)| extension) {
        "md" | "pdf" | "png" | "jpg" | "jpeg" | "gif" | "svg" => "doc",
        "py" | "sh" | "ipynb" => "code",
        "gguf" | "safetensors" | "onnx" | "bin" => "weight",
        _ if path.starts_with("LICENSE") => "doc",
        _ if list.files[path].is_weights(path) => "weight",
        _ => "weight.config",
    }
}
