//! `/minio/admin/v3/...` and `/v4/...`: what MinIO's own client `mc`, and programs made for MinIO, ask of a cluster.
//!
//! Requests are signed as S3's are, for no region. Answers are JSON; those that may hold secrets are sealed with the
//! caller's secret key ([`sealed`]). A call that cannot be carried out answers 501 and one sentence on what there is
//! instead, which `mc` prints ([`refusals`]): an answer that pretends would be worse than none.
//!
//! | module | answers |
//! |---|---|
//! | `cluster` | nodes, drives, sets and pools |
//! | `usage` | how much is in each bucket |
//! | `heal` | what is being healed; heals now |
//! | `trace` | requests of all nodes as they end |
//! | `logs` | the logs of all nodes |
//! | `service` | restarts and stops all nodes |
//! | `buckets` | the settings of buckets as an archive |
//! | `settings` | the settings that there are |
//! | `identity` | users, groups, policies and access keys |
//!
//! Below `/minio/admin/holdfast/v1/` adminctl administers users ([`crate::admin::identity`]).
//!
//! A call that changes something brings no ticket, so that [`ReplayGuard`] remembers its signature, here and at all
//! other nodes.

mod buckets;
mod cluster;
mod heal;
mod identity;
mod incoming;
mod logs;
mod refusals;
mod sealed;
mod service;
mod settings;
mod trace;
mod usage;

use std::sync::Arc;

use bytes::Bytes;
use holdfast_engine::ObjectStore;
use holdfast_types::{
    seam::{Clock, Random},
    view::{ClusterView, NodeQuestion},
};
use http::{HeaderValue, Response, StatusCode, header, request::Parts};
use s3s::{Body, S3Result};
use serde_json::{Value, json};

use crate::{
    activity,
    admin::{
        AdminView,
        identity::UserAdmin,
        replay_guard::ReplayGuard,
        reports::{self, NodeReports},
    },
    body::{memory_budget::HeldBytes, request_body::RequestBody},
    config::GatewayConfig,
    error::{coded, not_implemented, s3_error},
    identity::credentials::CredentialSource as _,
    identity::{Caller, authority::Authorizer},
    ops::Operations,
    request::{
        context::RequestInfo,
        query::{self, Pair},
    },
    usage::UsageCounter,
};

use self::{heal::HealRuns, sealed::SealedBodies};

/// What calls of adminctl begin with. Their bodies may hold a policy of the longest kind, which is escaped there.
const OURS: &str = "/minio/admin/holdfast/v1/";

/// What the versions have in common with each other, and all that is answered here.
const VERSIONS: [&str; 2] = ["v3", "v4"];

/// A request whose signature was verified.
#[derive(Clone, Copy)]
pub(crate) struct AdminRequest<'r> {
    /// The whole path.
    pub(crate) path: &'r str,
    /// Its head, with what is known of the request.
    pub(crate) parts: &'r Parts,
    pub(crate) query: &'r [Pair<'r>],
    /// The access key of whoever signed.
    pub(crate) signer: &'r str,
}

impl AdminRequest<'_> {
    /// A parameter of the query; empty when there is none.
    fn value(&self, name: &str) -> &str {
        query::value(self.query, name).unwrap_or_default()
    }

    fn is_true(&self, name: &str) -> bool {
        self.value(name) == "true"
    }
}

/// What calls are answered from.
pub(crate) struct MinioAdmin {
    store: Arc<dyn ObjectStore>,
    /// The operations of S3, for settings of buckets.
    s3: Operations,
    view: Option<Arc<dyn AdminView>>,
    reports: Option<Arc<dyn NodeReports>>,
    replay_guard: Arc<ReplayGuard>,
    users: UserAdmin,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    region: String,
    /// This node's URL.
    node: String,
    /// Counts what is in the buckets.
    pub(crate) usage: UsageCounter,
    heals: HealRuns,
    service_turn: service::RestartTurn,
    sealed: SealedBodies,
}

impl MinioAdmin {
    pub(crate) fn new(
        store: Arc<dyn ObjectStore>,
        config: &GatewayConfig,
        replay_guard: Arc<ReplayGuard>,
        authorizer: Arc<Authorizer>,
    ) -> Self {
        Self {
            s3: Operations::new(store.clone(), config),
            usage: UsageCounter::new(store.clone(), config.clock.clone()),
            heals: HealRuns::default(),
            service_turn: service::RestartTurn::default(),
            sealed: SealedBodies::new(),
            view: config.admin.clone(),
            reports: config.reports.clone(),
            users: UserAdmin {
                authorizer,
                replay_guard: replay_guard.clone(),
                random: config.random.clone(),
            },
            store,
            replay_guard,
            clock: config.clock.clone(),
            random: config.random.clone(),
            region: config.region.clone(),
            node: (config.sizes)().node,
        }
    }

    /// Carries out a call. `held` has the memory for its body.
    ///
    /// # Errors
    /// Why it is not, in one sentence for whoever sits at `mc`.
    pub(crate) async fn answer(
        &self,
        request: AdminRequest<'_>,
        incoming: RequestBody,
        mut held: HeldBytes,
    ) -> S3Result<Response<Body>> {
        if let Some(known) = request.parts.extensions.get::<Arc<RequestInfo>>() {
            known.activity.name(activity::ADMIN);
        }
        if let Some(path) = request.path.strip_prefix(OURS) {
            let body = incoming::read(incoming, path, &mut held).await?;
            return self.users.answer(request.parts, path, body).await;
        }
        let call = call_of(request.path)?;
        let body = incoming::read(incoming, call, &mut held).await?;
        self.carry_out(&request, call, &body).await
    }

    async fn carry_out(
        &self,
        request: &AdminRequest<'_>,
        call: &str,
        body: &Bytes,
    ) -> S3Result<Response<Body>> {
        if let Some(answer) = identity::answer(self, request, call, body).await? {
            return Ok(answer);
        }
        let (name, rest) = call.split_once('/').unwrap_or((call, ""));
        let answer = match (request.parts.method.as_str(), name, rest) {
            ("GET", "info", "") => cluster::info(self).await?,
            ("GET", "storageinfo", "") => cluster::storage(&self.cluster().await?),
            ("GET", "pools", "list") => cluster::pools(self).await?,
            ("GET", "datausageinfo", "") => usage::answer(self).await?,
            ("POST", "background-heal", "status") => heal::status(self).await?,
            ("POST", "heal", target) => heal::call(self, request, target, body).await?,
            ("GET", "trace", "") => return trace::follow(self, request).await,
            ("GET", "log", "") => return logs::follow(self, request).await,
            ("POST", "service", "") => return service::order(self, request).await,
            ("GET", "get-bucket-quota", "") => {
                self.look_for(request.value("bucket")).await?;
                json!({ "quota": 0, "size": 0, "rate": 0, "requests": 0 })
            }
            ("PUT", "set-bucket-quota", "") => {
                self.look_for(request.value("bucket")).await?;
                return refusals::quota(body);
            }
            ("GET", "list-remote-targets", "") => {
                self.look_for(request.value("bucket")).await?;
                json!([])
            }
            ("GET", "tier" | "tier-stats", "") => json!([]),
            ("GET", "site-replication", "info") => json!({ "enabled": false }),
            ("GET", "rebalance", "status") => return Err(refusals::no_rebalance()),
            ("GET", "export-bucket-metadata", "") => return buckets::export(self, request).await,
            ("PUT", "import-bucket-metadata", "") => buckets::import(self, request, body).await?,
            ("GET", "help-config-kv", "") => settings::help(request)?,
            ("PUT", "set-config-kv", "") => {
                return settings::set(self, request, body.clone()).await;
            }
            ("GET", "get-config-kv" | "config" | "list-config-history-kv" | "idp-config", _) => {
                let text = settings::secret_answer(self, request, call).await?;
                return self.seal(request, text).await;
            }
            _ => return Err(refusals::of(&request.parts.method, call)),
        };
        Ok(json_body(&answer))
    }

    /// The cluster as adminctl shows it.
    async fn cluster(&self) -> S3Result<ClusterView> {
        let view =
            self.view.as_ref().ok_or_else(|| not_implemented("the admin API on this node"))?;
        Ok(view.cluster().await)
    }

    /// Checks that a bucket is there.
    async fn look_for(&self, bucket: &str) -> S3Result<()> {
        self.store.bucket(bucket).await.map(drop).map_err(s3_error)
    }

    /// An answer that the caller alone can read.
    async fn seal(&self, request: &AdminRequest<'_>, text: String) -> S3Result<Response<Body>> {
        let secret = self.secret(request).await?;
        let sealed = self.sealed.seal(secret, text, &*self.random).await?;
        Ok(body_of("application/octet-stream", sealed.into()))
    }

    /// A body that the caller has sealed.
    async fn open(&self, request: &AdminRequest<'_>, body: Bytes) -> S3Result<Vec<u8>> {
        self.sealed.open(self.secret(request).await?, body).await
    }

    async fn secret(&self, request: &AdminRequest<'_>) -> S3Result<String> {
        let users = &self.users.authorizer.users;
        let secret = match request.parts.extensions.get::<Caller>() {
            Some(Caller::Session(session)) => {
                let (directory, now) = (users.directory().await, self.clock.wall_micros());
                let directory = directory.map_err(s3_error)?;
                directory.session(session, now).map(|caller| caller.secret.to_owned())
            }
            _ => users.secret_key(request.signer).await,
        };
        secret.ok_or_else(|| coded("InvalidAccessKeyId", StatusCode::FORBIDDEN, ""))
    }

    /// What each node that answers says to a question.
    async fn said_by_all(&self, question: &NodeQuestion) -> Vec<Bytes> {
        let Some(nodes) = &self.reports else { return Vec::new() };
        reports::first_documents(nodes.as_ref(), question).await
    }

    /// The time as clients are told it.
    fn now(&self) -> String {
        rfc_3339(self.clock.wall_micros())
    }
}

/// The call that a path names, without its version.
fn call_of(path: &str) -> S3Result<&str> {
    if path.starts_with("/minio/kms/") {
        return Ok("kms");
    }
    let call = path.strip_prefix("/minio/admin/").and_then(|rest| rest.split_once('/'));
    match call {
        Some((version, call)) if VERSIONS.contains(&version) => Ok(call),
        // Newer clients ask again as older ones do.
        _ => Err(coded(
            "XMinioAdminVersionMismatch",
            StatusCode::UPGRADE_REQUIRED,
            "only admin API versions 3 and 4 are supported",
        )),
    }
}

fn body_of(kind: &'static str, bytes: Bytes) -> Response<Body> {
    let mut answer = Response::new(Body::from(bytes));
    answer.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    answer
}

fn json_body(value: &Value) -> Response<Body> {
    body_of("application/json", value.to_string().into())
}

/// A time as MinIO's clients read it.
fn rfc_3339(micros: u64) -> String {
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_micros(micros);
    humantime::format_rfc3339_micros(time).to_string()
}

/// Writes an error as MinIO does. Clients show the message alone.
pub(crate) fn write_error(
    request_info: &RequestInfo,
    answer: &mut Response<Body>,
    (code, message, detail): (&str, &str, Option<&str>),
) {
    let message = match detail {
        Some(detail) => format!("{}: {detail}", message.trim_end_matches('.')),
        None => message.to_owned(),
    };
    let error = json!({
        "Code": code,
        "Message": message,
        "Resource": request_info.path,
        "RequestId": request_info.request_id,
        "HostId": request_info.request_id,
    });
    *answer.body_mut() = Body::from(error.to_string());
    let kind = HeaderValue::from_static("application/json");
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
}
