//! The hub's models as a read-only registry: the pull side of the OCI distribution API.
//!
//! An *image* is a manifest for some files of one commit, in the form that one kind of client
//! needs. Its layers are made from the hub's files while they are sent, by requests of the caller.
//! A digest is looked up only among the images of the repository that the request names.
//! Manifests and configurations tell of the files' contents, so the caller must be able to read all
//! files of the image.
//!
//! | module | holds |
//! |---|---|
//! | `route` | parsing of paths |
//! | `sign_in` | the token service |
//! | `errors` | the hub's errors in the registry's form |
//! | `tags` | from a tag to a revision and some of its files |
//! | `images` | storing images, and finding the one that has a digest |
//! | `manifests`, `builder` | building an image |
//! | `ollama`, `gguf` | what Ollama needs beside the weights |
//! | `layers`, `tar` | the bytes of a blob |

mod builder;
mod errors;
mod gguf;
mod images;
mod layers;
mod manifests;
mod ollama;
mod route;
mod sign_in;
mod tags;
mod tar;

use std::{collections::BTreeSet, sync::Arc};

use futures::future::try_join_all;
use holdfast_hub_format::Repository;
use http::{Response, request::Parts};
use hyper::body::Incoming;
use serde_json::json;

pub(crate) use self::images::ImageStore;
use self::{
    errors::RegistryCaller,
    layers::{LayerPiece, OpenedCommit},
    route::{RegistryOperation, RegistryRoute},
    tags::ImageTag,
};
use crate::{
    client::HubClient,
    download,
    finding::RepoRequest,
    image_format::{BlobSource, StoredImage},
    names,
    pull::{state::HubNode, uses},
    push::discard_body,
    response::{HUB_IS_OFF, HubBody, HubError, HubResult, json_response, set_header},
    revisions::{RepoAccess, RepoSnapshot, SnapshotCache},
    route::{REGISTRY_ROOT, form_values},
};

/// The files whose permissions are checked at once.
const CHECKS_AT_ONCE: usize = 16;

/// The registry of one node.
pub(crate) struct ModelRegistry {
    pub(crate) node: Arc<HubNode>,
    pub(crate) cache: Arc<SnapshotCache>,
    pub(crate) images: Arc<ImageStore>,
}

/// Serves a request below [`REGISTRY_ROOT`]. There is no `registry` if the hub is off.
pub(crate) async fn serve(
    registry: Option<&ModelRegistry>,
    parts: Parts,
    mut body: Incoming,
) -> Response<HubBody> {
    discard_body(&mut body).await;
    let route = RegistryRoute::parse(&parts.method, parts.uri.path());
    let caller = RegistryCaller::of(&parts);
    let operation = route.as_ref().ok().map(|route| route.operation);
    let response = match (registry, route) {
        (None, _) => Err(route::no_route(HUB_IS_OFF)),
        (_, Err(error)) => Err(error),
        (Some(registry), Ok(route)) => registry.route(parts, &route, &caller).await,
    };
    let mut response = response.unwrap_or_else(|error| caller.refuse(&error, operation));
    set_header(&mut response, "docker-distribution-api-version", "registry/2.0");
    response
}

impl ModelRegistry {
    async fn route(
        &self,
        parts: Parts,
        route: &RegistryRoute,
        caller: &RegistryCaller,
    ) -> HubResult {
        let client = &sign_in::authenticate(self.node.bucket.clone(), parts).await?;
        match route.operation {
            RegistryOperation::Ping => sign_in::check(client),
            RegistryOperation::SignIn => Ok(sign_in::issue(client)),
            RegistryOperation::TagList => self.list_tags(client, &route.repository()?).await,
            RegistryOperation::Manifest if !route.reference.contains(':') => {
                let (files, image) = self.find_tag(client, route, caller.is_ollama).await?;
                send_blob(files, &image, &image.manifest, route.operation).await
            }
            RegistryOperation::Manifest | RegistryOperation::Blob => {
                let name = route.repository()?;
                let digest = route.digest()?;
                let (files, image) = match self.find_digest(client, &name, digest).await {
                    Err(miss) if miss.is_miss() => {
                        let other = names::follow_moves(&client.bucket, &name).await?.0;
                        if other == name {
                            return Err(miss);
                        }
                        self.find_digest(client, &other, digest).await?
                    }
                    found => found?,
                };
                let mut response = send_blob(files, &image, digest, route.operation).await?;
                if caller.is_ollama {
                    // Ollama downloads from this address, even if the status is 200.
                    set_header(&mut response, "location", client.request.uri.path());
                }
                Ok(response)
            }
        }
    }

    async fn find_tag(
        &self,
        client: &HubClient,
        route: &RegistryRoute,
        is_ollama: bool,
    ) -> HubResult<(Arc<OpenedCommit>, Arc<StoredImage>)> {
        let name = route.repository()?;
        let mut first_miss = None;
        for tag in ImageTag::readings(&route.reference, is_ollama) {
            let found = self.find_revision(client, &name, tag.revision).await;
            let selected = found.and_then(|found| Ok((tag.select(&found.1.list)?, found)));
            match selected {
                Ok((paths, (repository, snapshot))) => {
                    if let Some(key) = find_denied(client, &snapshot, &paths).await? {
                        return Err(download::denied(&key));
                    }
                    let files = self.open_commit(client, repository, snapshot);
                    let image = self.images.find_or_build(&files, tag.kind, paths).await?;
                    return Ok((files, image));
                }
                Err(miss) if miss.is_miss() => first_miss = first_miss.or(Some(miss)),
                Err(error) => return Err(error),
            }
        }
        Err(first_miss.expect("a tag has at least one reading"))
    }

    /// `latest` stands for `main`, unless the repository has a revision of that name.
    async fn find_revision(
        &self,
        client: &HubClient,
        name: &Repository,
        revision: &str,
    ) -> HubResult<(Repository, Arc<RepoSnapshot>)> {
        let request = self.request(client);
        if revision != "latest" {
            return request.find_revision(name, revision).await;
        }
        let repository = names::follow_moves(&client.bucket, name).await?.0;
        let own = request.access(&repository).resolve(revision, None).await;
        match own {
            Err(miss) if miss.is_miss() => request.find_revision(name, "main").await,
            own => Ok((repository, own?)),
        }
    }

    /// Finds an image with this blob whose commit the caller may read.
    async fn find_digest(
        &self,
        client: &HubClient,
        repository: &Repository,
        digest: &str,
    ) -> HubResult<(Arc<OpenedCommit>, Arc<StoredImage>)> {
        let request = self.request(client);
        let access = request.access(repository);
        let recent = Vec::from_iter(self.node.images.recent(repository, digest));
        if let Some(found) = self.open_image(&access, recent, digest).await? {
            return Ok(found);
        }
        // This spares the search for callers who could use none of its results.
        let may_search = client.may("s3:GetObject", &repository.commit_key("")).await?;
        if may_search {
            let mut stored = self.images.read_all(repository).await?;
            stored.retain(|image| image.blobs.contains_key(digest));
            if let Some(found) = self.open_image(&access, stored, digest).await? {
                return Ok(found);
            }
        }
        access.check_visible().await?;
        let others = self.images.ask_others(repository, digest).await?;
        let found = self.open_image(&access, others, digest).await?;
        found.ok_or_else(|| {
            HubError::no_revision(format!("{repository} has no {digest}; pull a tag"))
        })
    }

    /// The last of the images whose commit still has this blob, and which the caller may read.
    async fn open_image(
        &self,
        access: &RepoAccess<'_>,
        images: Vec<Arc<StoredImage>>,
        digest: &str,
    ) -> HubResult<Option<(Arc<OpenedCommit>, Arc<StoredImage>)>> {
        let RepoAccess { client, repository, .. } = *access;
        for image in images.into_iter().rev() {
            match access.resolve(&image.commit, None).await {
                Ok(snapshot)
                    if image.blobs.get(digest).is_some_and(|it| it.fits(&snapshot.list)) =>
                {
                    let paths = image.described_by(digest);
                    if find_denied(client, &snapshot, &paths).await?.is_some() {
                        continue;
                    }
                    self.node.images.note_digest(repository, digest, &image);
                    let files = self.open_commit(client, repository.clone(), snapshot);
                    return Ok(Some((files, image)));
                }
                Err(error) if !error.is_miss() => return Err(error),
                _ => {}
            }
        }
        Ok(None)
    }

    async fn list_tags(&self, client: &HubClient, name: &Repository) -> HubResult {
        let request = self.request(client);
        let (repository, mut tags) = match request.find_revision(name, "main").await {
            Ok((repository, main)) => (repository, tags::of_main(&main.list)),
            Err(miss) if miss.is_miss() => {
                (names::follow_moves(&client.bucket, name).await?.0, BTreeSet::new())
            }
            Err(error) => return Err(error),
        };
        tags.extend(request.access(&repository).named_commits().await?.into_keys());
        let query = client.request.uri.query().unwrap_or_default();
        let last = form_values(query, "last").pop().unwrap_or_default();
        let count = form_values(query, "n").pop().and_then(|it| it.parse().ok());
        let mut page = tags::with_tar_tags(tags);
        page.retain(|tag| *tag > last);
        let rest = page.split_off(page.len().min(count.unwrap_or(usize::MAX)));
        let mut response =
            json_response(json!({ "name": name.to_string(), "tags": page }).to_string());
        if let Some(last) = page.last().filter(|_| !rest.is_empty()) {
            let query = format!("n={}&last={last}", page.len());
            let link = format!("<{REGISTRY_ROOT}{name}/tags/list?{query}>; rel=\"next\"");
            set_header(&mut response, "link", &link);
        }
        Ok(response)
    }

    fn request<'a>(&'a self, client: &'a HubClient) -> RepoRequest<'a> {
        RepoRequest { client, node: &self.node, cache: &self.cache }
    }

    /// Counts as a use of the commit.
    fn open_commit(
        &self,
        client: &HubClient,
        repository: Repository,
        snapshot: Arc<RepoSnapshot>,
    ) -> Arc<OpenedCommit> {
        if snapshot.list_etag.is_some() {
            uses::note_use(&self.node, &repository, &snapshot.commit);
        }
        let client = client.clone();
        let node = self.node.clone();
        let cache = self.cache.clone();
        Arc::new(OpenedCommit { client, node, cache, repository, snapshot })
    }
}

/// The key of the first of these files that the caller may not read.
async fn find_denied(
    client: &HubClient,
    snapshot: &RepoSnapshot,
    paths: &[String],
) -> HubResult<Option<String>> {
    for group in paths.chunks(CHECKS_AT_ONCE) {
        let keys: Vec<_> = group.iter().map(|path| snapshot.named_key(path)).collect();
        let checks: Vec<_> = keys.iter().map(|key| client.may("s3:GetObject", key)).collect();
        if let Some(at) = try_join_all(checks).await?.iter().position(|is_allowed| !is_allowed) {
            return Ok(Some(keys[at].clone()));
        }
    }
    Ok(None)
}

async fn send_blob(
    files: Arc<OpenedCommit>,
    image: &StoredImage,
    digest: &str,
    operation: RegistryOperation,
) -> HubResult {
    let is_blob = operation == RegistryOperation::Blob;
    let mut response = match image.blobs.get(digest) {
        Some(BlobSource::Text { media_type, text })
            if is_blob || manifests::is_manifest(media_type) =>
        {
            let mut response = files.respond(vec![LayerPiece::Fixed(text.clone().into())]).await?;
            if !is_blob {
                set_header(&mut response, "content-type", media_type);
            }
            response
        }
        Some(BlobSource::Files(layer)) if is_blob => {
            let pieces = layer.pieces(&files.snapshot.list)?;
            match &pieces[..] {
                [LayerPiece::File(path, file)] => {
                    let request = files.request(&files.client);
                    let access = request.access(&files.repository);
                    download::read(&access, &files.snapshot, path, file).await?
                }
                _ => files.respond(pieces).await?,
            }
        }
        _ => return Err(HubError::no_revision(format!("{digest} is not a manifest"))),
    };
    set_header(&mut response, "docker-content-digest", digest);
    Ok(response)
}
