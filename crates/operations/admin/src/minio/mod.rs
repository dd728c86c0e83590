//! MinIO's admin API (`/minio/admin/v3/...` and `/v4/...`), for `mc` and other programs that were
//! written for MinIO.
//!
//! Requests are signed like S3 requests, but without a region. Most responses are JSON. Some, such
//! as those with settings or new credentials, are encrypted with the caller's secret key
//! ([`crate::sealed`]). An unsupported call gets status 501 with an explanation, which `mc` prints
//! ([`refusals`]).
//!
//! | module | serves |
//! |---|---|
//! | `cluster` | nodes, drives, sets and pools |
//! | `pools` | decommissioning and rebalancing |
//! | `usage` | the usage of each bucket |
//! | `quota` | the quota of a bucket |
//! | `heal` | the state of healing, and healing on request |
//! | `trace` | the requests of all nodes as they finish |
//! | `logs` | the logs of all nodes |
//! | `service` | restarting and stopping all nodes |
//! | `buckets` | the settings of buckets as an archive |
//! | `kms` | encryption keys |
//! | `settings` | `mc admin config` and `mc idp` |
//! | `targets` | the settings of notification targets |
//! | `remote_targets`, `replication` | the destinations of `mc replicate`, and their state |
//! | `tiers` | `mc ilm tier` |
//! | `identity` | users, groups, policies and access keys |
//!
//! MinIO's clients send no tickets (see [`crate::replay_guard`]), so the replay guard remembers the
//! signature of each request that changes something, on this node and on all others.

pub(crate) mod buckets;
pub(crate) mod cluster;
pub(crate) mod heal;
pub(crate) mod identity;
pub(crate) mod kms;
pub(crate) mod logs;
pub(crate) mod pools;
pub(crate) mod quota;
pub(crate) mod refusals;
pub(crate) mod remote_targets;
pub(crate) mod replication;
pub(crate) mod service;
pub(crate) mod settings;
mod targets;
pub(crate) mod tiers;
pub(crate) mod trace;
pub(crate) mod usage;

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

use crate::{operations::Admin, response};

/// The API versions that are served. They do not differ in the calls that Holdfast supports.
const VERSIONS: [&str; 2] = ["v3", "v4"];

/// Helpers for the encrypted bodies and the timestamps that MinIO's clients use.
impl Admin {
    /// Builds a response that is encrypted with the caller's secret key.
    pub(crate) async fn seal(
        &self,
        request: &AdminRequest<'_>,
        text: String,
    ) -> AdminResult<Response<AdminBody>> {
        let secret = self.secret(request).await?;
        let sealed = self.sealed.seal(secret, text, &*self.random).await?;
        Ok(response::typed("application/octet-stream", AdminBody::whole(sealed)))
    }

    /// Decrypts a body that the caller has encrypted with their secret key.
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

    /// The current time in RFC 3339 format.
    fn now(&self) -> String {
        rfc_3339(self.clock.wall_micros())
    }
}

/// Rejects a version of the admin API that is not in [`VERSIONS`]. Newer clients then retry with an
/// older one.
pub(crate) fn check_version(path: &str) -> AdminResult<()> {
    let call = path.strip_prefix("/minio/admin/").and_then(|rest| rest.split_once('/'));
    if path.starts_with("/minio/kms/") || call.is_some_and(|(it, _)| VERSIONS.contains(&it)) {
        return Ok(());
    }
    let message = "only admin API versions 3 and 4 are supported";
    Err(coded("XMinioAdminVersionMismatch", StatusCode::UPGRADE_REQUIRED, message))
}

/// Formats a time as MinIO's clients expect it.
fn rfc_3339(micros: u64) -> String {
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_micros(micros);
    humantime::format_rfc3339_micros(time).to_string()
}
