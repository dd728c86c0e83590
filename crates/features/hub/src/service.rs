//! The hub's routes. docs/hub.md lists them.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use holdfast_hub_format::{HubStore as _, RepoKind, is_revision};
use holdfast_s3_gateway::{GatewayService, hub_bucket::ViewFactory, view::BucketView};
use holdfast_types::seam::Clock;
use http::{Method, Request, Response, StatusCode, request::Parts};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{
    bucket::ServedBucket,
    client::HubClient,
    download,
    finding::{RepoRequest, RouteTarget},
    history, info, listing,
    pull::{
        cleanup::FetchCleanup,
        owner,
        peers::PEER_PATH,
        pruning::HubPruning,
        state::{HubConfig, HubNode},
        uses,
    },
    push::{
        self, discard_body, expiry::PushExpiry, memory::PushMemory, route::PushRoute,
        space::StagedUsage,
    },
    registry::{self, ImageStore, ModelRegistry},
    response::{HUB_IS_OFF, HubBody, HubError, HubResult, json_response, set_header},
    revisions::SnapshotCache,
    route::{REGISTRY_ROOT, ROOT, RepoOperation, RepoRoute, form_values, is_set},
    tree,
    view::CommitView,
    xet,
};

/// The longest request body, which is enough for a few thousand paths in `paths-info`. A body must
/// arrive within `BODY_TIMEOUT`.
const BODY_BYTES_MAX: usize = 256 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The model hub of one node.
pub struct Hub {
    /// `None` if the hub is off.
    node: Option<Arc<HubNode>>,
    cache: Arc<SnapshotCache>,
    registry: Option<ModelRegistry>,
    push_memory: PushMemory,
    /// The gateway refers to it weakly, because it holds the gateway.
    _bystander: Arc<Bystander>,
}

/// A process's part in the hubs that only other nodes serve. It reports the uses of their commits.
struct Bystander {
    gateway: GatewayService,
    clock: Arc<dyn Clock>,
    config: HubConfig,
    nodes: Mutex<Vec<Arc<HubNode>>>,
}

impl Bystander {
    fn view(&self, bucket: &str) -> Arc<dyn BucketView> {
        let gateway = self.gateway.clone();
        let bucket = ServedBucket { gateway, name: bucket.to_owned(), clock: self.clock.clone() };
        let node = owner::create_node(bucket, self.config.as_bystander());
        self.nodes.lock().push(node.clone());
        Arc::new(CommitView::new(&node, Arc::default()))
    }
}

impl Hub {
    /// Creates the hub. If `config` names no bucket, every response says how to turn the hub on.
    #[must_use]
    pub fn new(gateway: GatewayService, clock: Arc<dyn Clock>, config: HubConfig) -> Self {
        let push_memory = PushMemory::new(config.memory_bytes);
        let hub_buckets = gateway.hub_buckets();
        let bystander = Arc::new(Bystander {
            gateway: gateway.clone(),
            clock: clock.clone(),
            config: config.as_bystander(),
            nodes: Mutex::default(),
        });
        let weak = Arc::downgrade(&bystander);
        let factory: ViewFactory = Box::new(move |bucket| Some(weak.upgrade()?.view(bucket)));
        let node = config.bucket.clone().map(|name| {
            let workers = gateway.services().workers.clone();
            let has_drives = !config.is_gateway;
            let has_upstream = config.pull.is_some() && has_drives;
            let node = owner::create_node(ServedBucket { gateway, name, clock }, config);
            node.bucket.gateway.services().usage.include(Box::new(StagedUsage::new(&node)));
            if has_drives {
                workers.start(PushExpiry(node.clone()));
                workers.start(HubPruning::new(node.clone()));
            }
            if has_upstream {
                workers.start(FetchCleanup(node.clone()));
            }
            node
        });
        let cache = Arc::<SnapshotCache>::default();
        let view = node.as_ref().map(|node| CommitView::new(node, cache.clone()));
        hub_buckets.install(view.map(|view| Arc::new(view) as Arc<dyn BucketView>), factory);
        let registry = node.clone().map(|node| {
            let images = Arc::new(ImageStore::new(node.clone()));
            ModelRegistry { node, cache: cache.clone(), images }
        });
        Self { node, cache, registry, push_memory, _bystander: bystander }
    }

    /// The operations for the admin API; `None` if the hub is off.
    #[must_use]
    pub fn node(&self) -> Option<Arc<HubNode>> {
        self.node.clone()
    }

    /// Serves one request. Its extensions must have the gateway's `ClientAddress`.
    pub fn handle(&self, request: Request<Incoming>) -> BoxFuture<'_, Response<HubBody>> {
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let mut response = if parts.uri.path().starts_with(REGISTRY_ROOT) {
                Box::pin(registry::serve(self.registry.as_ref(), parts, body)).await
            } else {
                self.route(parts, body).await.unwrap_or_else(HubError::into_response)
            };
            set_header(&mut response, "x-content-type-options", "nosniff");
            // A proxy that compresses a file hides its length from the client.
            set_header(&mut response, "cache-control", "no-store, no-transform");
            response
        })
    }

    async fn route(&self, parts: Parts, mut body: Incoming) -> HubResult {
        let Some(node) = &self.node else {
            // Clients report other codes as a network problem.
            return Err(HubError::new(StatusCode::NOT_FOUND, "RepoNotFound", HUB_IS_OFF));
        };
        let bucket = &node.bucket;
        let uri = parts.uri.clone();
        let path = uri.path().strip_prefix(ROOT).unwrap_or_default().trim_start_matches('/');
        if let Some(route) = PushRoute::parse(&parts.method, path) {
            let pushing = async {
                let client = HubClient::authenticate(bucket.clone(), parts).await?;
                push::dispatch::serve(node, &self.push_memory, client, route, &mut body).await
            };
            let response = pushing.await;
            discard_body(&mut body).await;
            return response;
        }
        let route = RepoRoute::parse(&parts.method, path);
        let is_query = route.as_ref().is_some_and(|it| it.operation == RepoOperation::PathsInfo);
        match parts.method {
            Method::GET | Method::HEAD => {}
            Method::POST if is_query => {}
            Method::POST if path == PEER_PATH => {
                return node.serve_peer(&parts.headers, &read_body(body).await?).await;
            }
            _ => {
                discard_body(&mut body).await;
                return Err(HubError::no_route());
            }
        }
        let client = HubClient::authenticate(bucket.clone(), parts).await?;
        let request = RepoRequest { client: &client, node, cache: &self.cache };
        match (route, path.split('/').collect::<Vec<_>>().as_slice()) {
            (Some(route), _) => serve_repository(&request, route, body).await,
            (None, ["api", "holdfast"]) => {
                let version = if bucket.stores_by_content() { 3 } else { 2 };
                let json = json!({ "bucket": bucket.name, "list_version": version });
                Ok(json_response(json.to_string()))
            }
            (None, ["api", "whoami-v2"]) => describe_caller(&client),
            (None, ["api", "organizations", name, "overview"]) if is_revision(name) => {
                // The `kernels` library runs code only from publishers that the hub vouches for.
                let marker = client.current_etag(&format!("kernels/{name}/.trusted")).await?;
                let json = json!({ "name": name, "trustedKernelPublisher": marker.is_some() });
                Ok(json_response(json.to_string()))
            }
            (None, ["api", "settings", "repositories"]) => {
                listing::list_with_sizes(&client, None).await
            }
            (None, ["api", "organizations", name, "settings", "repositories"]) => {
                listing::list_with_sizes(&client, Some(name)).await
            }
            (None, ["api", plural]) => {
                let kind = RepoKind::from_plural(plural).ok_or_else(HubError::no_route)?;
                listing::list(&client, kind).await
            }
            (None, _) => Err(HubError::no_route()),
        }
    }
}

async fn serve_repository(
    request: &RepoRequest<'_>,
    mut route: RepoRoute,
    body: Incoming,
) -> HubResult {
    let snapshot = match request.locate(&mut route).await? {
        RouteTarget::Revision(snapshot) => snapshot,
        RouteTarget::Json(json) => return Ok(json_response(json)),
    };
    let RepoRoute { operation, repository, revision, path } = &route;
    if snapshot.list_etag.is_some() && *operation != RepoOperation::Commits {
        uses::note_use(request.node, repository, &snapshot.commit);
    }
    let access = request.access(repository);
    let query = request.client.request.uri.query().unwrap_or_default();
    match operation {
        RepoOperation::File => download::serve(&access, &snapshot, revision, path).await,
        RepoOperation::XetToken => {
            let route = format!("xet-read/{}", snapshot.commit);
            xet::describe_access(request.client, repository, &route, xet::READ_SECONDS)
        }
        RepoOperation::Xet => Box::pin(xet::download::serve(&access, &snapshot, path)).await,
        RepoOperation::Commits => history::list(&access, &snapshot).await,
        RepoOperation::Tree => tree::list(snapshot, path, is_set(query, "recursive")),
        RepoOperation::PathsInfo => {
            let paths = requested_paths(&read_body(body).await?)?;
            let paths = paths.iter().map(|it| it.trim_matches('/')).collect();
            Ok(json_response(tree::describe(&snapshot, &paths)))
        }
        _ => {
            let fields = info::fields(&access, &snapshot).await?;
            Ok(tree::info(&fields, snapshot, is_set(query, "blobs")))
        }
    }
}

fn describe_caller(client: &HubClient) -> HubResult {
    let name = client.access_key();
    let name = name.ok_or_else(|| HubError::bad_token("the request has no Holdfast token"))?;
    let role = if client.may_write { "write" } else { "read" };
    let token = json!({ "displayName": format!("holdfast-{name}"), "role": role });
    let auth = json!({ "type": "access_token", "accessToken": token });
    Ok(json_response(json!({ "type": "user", "name": name, "orgs": [], "auth": auth }).to_string()))
}

async fn read_body(body: Incoming) -> HubResult<String> {
    match tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await {
        Ok(Ok(whole)) => Ok(String::from_utf8_lossy(&whole.to_bytes()).into_owned()),
        _ => Err(HubError::bad_request(format!(
            "the request body is incomplete or larger than {BODY_BYTES_MAX} bytes"
        ))),
    }
}

/// The Python client sends a form, and the JavaScript client sends JSON.
pub(crate) fn requested_paths(body: &str) -> HubResult<Vec<String>> {
    if !body.starts_with('{') {
        return Ok(form_values(body, "paths"));
    }
    serde_json::from_str::<Value>(body)
        .and_then(|mut json| serde_json::from_value(json["paths"].take()))
        .map_err(|_| HubError::bad_request("`paths` must be a list of strings"))
}
