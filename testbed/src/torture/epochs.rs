//! Once a drive was replaced, no drive listens any more to who believes in the old membership (INV-MEMBER-1): its
//! word could complete a quorum with what the lost drive had said. Whether clients would notice is a matter of
//! moments that no load meets, so the drives are asked, as a coordinator would that has heard nothing.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use holdfast_drive_api::{
    DriveError, DriveReply, DriveRequest, MemberReply, MemberRequest, Read, Scope, node::Node as _,
};
use holdfast_fabric::{LocalNodeInfo, RemoteConfig, RemoteNode, TcpDialer, wire::auth::CallKey};
use holdfast_register::{KeyExtent, Refusal};
use holdfast_types::{
    BucketStamp, DriveId, RegisterKey, SetEpoch, SetIndex,
    seam::{Clock as _, SeededRandom},
};
use serde_json::Value as Json;
use tokio::sync::watch;

use crate::{clock::RealClock, cluster::Cluster};

/// A drive of a quiet moment answers within this time.
const DEADLINE: Duration = Duration::from_secs(10);

/// Asks every one of `drives` (as the admin service lists them) under the epoch before its own.
///
/// # Errors
/// A drive that answers, or cannot be asked.
pub(crate) async fn former_ones_are_refused(cluster: &Cluster, drives: &[Json]) -> Result<()> {
    let secret = cluster.env.get("HOLDFAST_CLUSTER_SECRET").context("the cluster has no secret")?;
    let clock = Arc::new(RealClock::new());
    let (_tell, here) =
        watch::channel(LocalNodeInfo { name: "testbed".to_owned(), ..LocalNodeInfo::default() });
    for url in &cluster.endpoints {
        let node = RemoteNode::start(RemoteConfig {
            url: url.clone(),
            key: CallKey::of_secret(secret.as_bytes()),
            here: here.clone(),
            clock: clock.clone(),
            // Nodes refuse a handshake whose nonce they have seen.
            random: Arc::new(SeededRandom::new(clock.wall_micros())),
            dialer: Arc::new(TcpDialer),
            read_chunk_bytes: holdfast_types::limits::CHUNK_BYTES,
        });
        for drive in drives.iter().filter(|drive| drive["node"] == url.as_str()) {
            let id = drive["drive"].as_str().unwrap_or_default();
            let id = u128::from_str_radix(id, 16).with_context(|| format!("drive {id}"))?;
            check(&node, DriveId(id)).await.with_context(|| format!("{url}{}", drive["path"]))?;
        }
    }
    Ok(())
}

async fn check(node: &RemoteNode, drive: DriveId) -> Result<()> {
    let ask = async |request| node.call(DEADLINE, vec![(drive, request)]).await.pop();
    let member = ask(DriveRequest::Member(MemberRequest::Membership)).await;
    let Some(Ok(DriveReply::Member(MemberReply::Membership { epoch, .. }))) = member else {
        bail!("asked for its set epoch it says {member:?}");
    };
    let Some(former) = epoch.0.checked_sub(1) else { return Ok(()) };
    let key = RegisterKey::object(BucketStamp::REGISTRY.id, Bytes::from_static(b"nobody"));
    let (set, set_epoch) = (SetIndex(0), SetEpoch(former));
    let scope = Scope { bucket: BucketStamp::REGISTRY, set, set_epoch, ahead_of_clock: false };
    let read = Read { scope, key, extent: KeyExtent::Front, inline: false, known: None };
    match ask(DriveRequest::Read(read)).await {
        Some(Err(DriveError::Refused { refusal: Refusal::SetOutdated { .. }, .. })) => Ok(()),
        other => bail!("set epoch {} is adopted, and under {former} it says {other:?}", epoch.0),
    }
}
