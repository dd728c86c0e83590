//! Requests to single drives, sent as another node would send them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail};
use holdfast_drive_api::{DriveReply, DriveRequest, MemberReply, MemberRequest, node::Node as _};
use holdfast_fabric::{LocalNodeInfo, RemoteConfig, RemoteNode, wire::auth::CallKey};
use holdfast_types::{DriveId, SetEpoch, SetIndex, seam::SeededRandom};
use serde_json::Value as Json;
use tokio::sync::watch;

use crate::machines::ClientHost;

/// A drive of a quiet cluster replies within this time.
const DEADLINE: Duration = Duration::from_secs(10);

/// A drive, and a connection to its node.
pub(crate) struct DirectDrive {
    /// Its node's URL and its path.
    pub place: String,
    pub set: SetIndex,
    id: DriveId,
    node: Arc<RemoteNode>,
    /// The connection ends when this is dropped.
    _identity: watch::Sender<LocalNodeInfo>,
}

impl DirectDrive {
    /// Connects to the drives in `rows`, which come from the admin API.
    pub(crate) fn all(host: &ClientHost, secret: &str, rows: &[Json]) -> Result<Vec<Self>> {
        let identity = LocalNodeInfo { name: "testbed".to_owned(), ..LocalNodeInfo::default() };
        let identity = watch::Sender::new(identity);
        let connect = |url: &str| {
            RemoteNode::start(RemoteConfig {
                url: url.to_owned(),
                key: CallKey::of_secret(secret.as_bytes()),
                here: identity.subscribe(),
                clock: host.clock.clone(),
                // Nodes refuse a handshake whose nonce they have seen.
                random: Arc::new(SeededRandom::new(host.clock.wall_micros())),
                dialer: host.dialer.clone(),
                read_chunk_bytes: holdfast_types::limits::CHUNK_BYTES,
                progress: None,
            })
        };
        let mut nodes = BTreeMap::new();
        let mut drives = Vec::new();
        for row in rows {
            let [url, path, id] =
                ["node", "path", "drive"].map(|name| row[name].as_str().unwrap_or_default());
            drives.push(Self {
                place: format!("{url}{path}"),
                set: SetIndex(row["set"].as_u64().unwrap_or(0).try_into()?),
                id: DriveId(u128::from_str_radix(id, 16).with_context(|| format!("drive {id}"))?),
                node: nodes.entry(url).or_insert_with(|| Arc::new(connect(url))).clone(),
                _identity: identity.clone(),
            });
        }
        Ok(drives)
    }

    /// Sends one request. A failure contains the [`holdfast_drive_api::DriveError`].
    pub(crate) async fn call(&self, request: DriveRequest) -> Result<DriveReply> {
        Ok(self.node.call(DEADLINE, vec![(self.id, request)]).await.pop().context("no reply")??)
    }

    /// The epoch of its set that the drive has adopted.
    pub(crate) async fn set_epoch(&self) -> Result<SetEpoch> {
        match self.call(DriveRequest::Member(MemberRequest::Membership)).await? {
            DriveReply::Member(MemberReply::Membership { epoch, .. }) => Ok(epoch),
            other => bail!("the drive reports its set epoch as {other:?}"),
        }
    }
}
