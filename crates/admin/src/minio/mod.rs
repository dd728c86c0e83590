//! `/minio/admin/v3/...` and `/v4/...`: what MinIO's own client `mc`, and programs made for MinIO, ask of a cluster.
//!
//! Requests are signed as S3's are, for no region. Answers are JSON; those that may hold secrets are sealed with the
//! caller's secret key ([`crate::sealed`]). A call that cannot be carried out answers 501 and one
//! sentence on what there is instead, which `mc` prints ([`refusals`]).
//!
//! | module | answers |
//! |---|---|
//! | `cluster` | nodes, drives, sets and pools |
//! | `pools` | decommissioning and rebalancing |
//! | `usage` | how much is in each bucket |
//! | `quota` | the quota of a bucket |
//! | `heal` | what is being healed; heals now |
//! | `trace` | requests of all nodes as they end |
//! | `logs` | the logs of all nodes |
//! | `service` | restarts and stops all nodes |
//! | `buckets` | the settings of buckets as an archive |
//! | `kms` | encryption keys |
//! | `settings` | the settings that there are |
//! | `targets` | the settings of notification targets |
//! | `remote_targets`, `replication` | the destinations of `mc replicate`, and their state |
//! | `identity` | users, groups, policies and access keys |
//!
//! A call that changes something brings no ticket, so the replay guard remembers its signature,
//! here and at all other nodes.

mod buckets;
pub(crate) mod cluster;
mod heal;
mod identity;
mod kms;
mod logs;
mod pools;
mod quota;
mod refusals;
mod remote_targets;
pub(crate) mod replication;
mod service;
mod settings;
mod targets;
mod trace;
mod usage;

use bytes::Bytes;
use holdfast_s3_gateway::{
    CredentialSource as _,
    admin::{
        AdminBody, AdminRequest,
        error::{AdminResult, coded},
    },
    identity::Caller,
};
use http::{Response, StatusCode};
use serde_json::json;

use self::heal::HealRuns;
use crate::{operations::Admin, response};

/// What the versions have in common with each other, and all that is answered here.
const VERSIONS: [&str; 2] = ["v3", "v4"];

/// MinIO's admin API.
pub(crate) struct MinioApi {
    heals: HealRuns,
}

impl MinioApi {
    pub(crate) fn new(admin: &Admin) -> Self {
        Self { heals: HealRuns::new(admin) }
    }

    /// Carries out an authorized call.
    pub(crate) async fn answer(
        &self,
        admin: &Admin,
        request: &AdminRequest<'_>,
        call: &str,
        body: &Bytes,
    ) -> AdminResult<Response<AdminBody>> {
        if let Some(answer) = identity::answer(admin, request, call, body).await? {
            return Ok(answer);
        }
        let (name, rest) = call.split_once('/').unwrap_or((call, ""));
        let answer = match (request.method.as_str(), name, rest) {
            ("GET", "info", "") => cluster::info(admin).await?,
            ("GET", "storageinfo", "") => cluster::storage(&admin.cluster().await?),
            (_, "pools" | "rebalance", _) => pools::answer(admin, request, call).await?,
            ("GET", "datausageinfo", "") => usage::answer(admin).await?,
            ("POST", "background-heal", "status") => heal::status(admin).await?,
            ("POST", "heal", target) => {
                heal::call(admin, &self.heals, request, target, body).await?
            }
            (_, "kms", call) => kms::answer(admin, request, call).await?,
            ("GET", "trace", "") => return trace::follow(admin, request).await,
            ("GET", "log", "") => return logs::follow(admin, request).await,
            ("POST", "service", "") => return service::order(admin, request).await,
            ("GET", "get-bucket-quota", "") => {
                quota::document(admin.store.settings(request.value("bucket")).await?.quota())
            }
            ("PUT", "set-bucket-quota", "") => {
                admin.look_for(request.value("bucket")).await?;
                let bytes = quota::parse(body)?;
                admin.replay_guard.admit_request(request, None).await?;
                crate::quota::set_quota(admin, request.value("bucket"), bytes).await?;
                return Ok(Response::new(AdminBody::empty()));
            }
            ("GET", "list-remote-targets", "") => {
                Box::pin(remote_targets::list(admin, request.value("bucket"))).await?
            }
            ("PUT", "set-remote-target", "") => {
                Box::pin(remote_targets::set(admin, request, body.clone())).await?
            }
            ("DELETE", "remove-remote-target", "") => {
                return Box::pin(remote_targets::remove(admin, request)).await;
            }
            ("GET", "replication", "mrf") | ("POST", "replication", "diff") => {
                return Box::pin(replication::backlog(admin, request)).await;
            }
            ("GET", "tier" | "tier-stats", "") => json!([]),
            ("GET", "site-replication", "info") => json!({ "enabled": false }),
            ("GET", "export-bucket-metadata", "") => return buckets::export(admin, request).await,
            ("PUT", "import-bucket-metadata", "") => buckets::import(admin, request, body).await?,
            ("GET", "help-config-kv", "") => settings::help(request)?,
            ("PUT", "set-config-kv", "") | ("DELETE", "del-config-kv", "") => {
                return settings::change(admin, request, body.clone()).await;
            }
            ("GET", "get-config-kv" | "config" | "list-config-history-kv" | "idp-config", _) => {
                let text = settings::secret_answer(admin, request, call).await?;
                return admin.seal(request, text).await;
            }
            _ => return Err(refusals::of(request.method, call)),
        };
        Ok(response::json(&answer))
    }
}

/// The forms in which MinIO's clients exchange secrets and times.
impl Admin {
    /// An answer that the caller alone can read.
    async fn seal(
        &self,
        request: &AdminRequest<'_>,
        text: String,
    ) -> AdminResult<Response<AdminBody>> {
        let secret = self.secret(request).await?;
        let sealed = self.sealed.seal(secret, text, &*self.random).await?;
        Ok(response::typed("application/octet-stream", AdminBody::whole(sealed)))
    }

    /// A body that the caller has sealed.
    async fn open(&self, request: &AdminRequest<'_>, body: Bytes) -> AdminResult<Vec<u8>> {
        self.sealed.open(self.secret(request).await?, body).await
    }

    async fn secret(&self, request: &AdminRequest<'_>) -> AdminResult<String> {
        let users = &self.users.users;
        let secret = match request.permissions.caller() {
            Caller::Session(session) => {
                let directory = users.directory().await?;
                let now = self.clock.wall_micros();
                directory.session(session, now).map(|caller| caller.secret.to_owned())
            }
            _ => users.secret_key(request.signer).await,
        };
        secret.ok_or_else(|| coded("InvalidAccessKeyId", StatusCode::FORBIDDEN, ""))
    }

    /// The time as clients are told it.
    fn now(&self) -> String {
        rfc_3339(self.clock.wall_micros())
    }
}

/// The call that a path names, without its version.
pub(crate) fn call_of(path: &str) -> AdminResult<&str> {
    if path.starts_with("/minio/kms/") {
        return Ok(&path["/minio/".len()..]);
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

/// A time as MinIO's clients read it.
fn rfc_3339(micros: u64) -> String {
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_micros(micros);
    humantime::format_rfc3339_micros(time).to_string()
}
