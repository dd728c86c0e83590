//! Once a drive was replaced, no drive listens any more to who believes in the old membership (INV-MEMBER-1): its
//! word could complete a quorum with what the lost drive had said. Whether clients would notice is a matter of
//! moments that no load meets, so the drives are asked, as a coordinator would that has heard nothing.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use holdfast_drive_api::{
    DriveError, DriveReply, DriveRequest, MemberReply, MemberRequest, Read, Scope, node::Node as _,
};
use holdfast_fabric::{LocalNodeInfo, RemoteConfig, RemoteNode, wire::auth::CallKey};
use holdfast_register::{KeyExtent, Refusal};
use holdfast_types::{BucketStamp, DriveId, RegisterKey, SetEpoch, SetIndex, seam::SeededRandom};
use serde_json::Value as Json;
use tokio::sync::watch;

use crate::machines::ClientHost;

/// A drive of a quiet moment answers within this time.
const DEADLINE: Duration = Duration::from_secs(10);

/// Asks every one of `drives` (as the admin service lists them) under the epoch before its own.
///
/// # Errors
/// A drive that answers, or cannot be asked.
pub(crate) async fn former_ones_are_refused(
    host: &ClientHost,
    secret: &str,
    drives: &[Json],
) -> Result<()> {
    let clock = &host.clock;
    let (_tell, here) =
        watch::channel(LocalNodeInfo { name: "testbed".to_owned(), ..LocalNodeInfo::default() });
    let urls: BTreeSet<&str> = drives.iter().filter_map(|drive| drive["node"].as_str()).collect();
    for url in urls {
        let node = RemoteNode::start(RemoteConfig {
            url: url.to_owned(),
            key: CallKey::of_secret(secret.as_bytes()),
            here: here.clone(),
            clock: clock.clone(),
            // Nodes refuse a handshake whose nonce they have seen.
            random: Arc::new(SeededRandom::new(clock.wall_micros())),
            dialer: host.dialer.clone(),
            read_chunk_bytes: holdfast_types::limits::CHUNK_BYTES,
            progress: None,
        });
        for drive in drives.iter().filter(|drive| drive["node"] == url) {
            let id = drive["drive"].as_str().unwrap_or_default();
            let id = u128::from_str_radix(id, 16).with_context(|| format!("drive {id}"))?;
            let set = SetIndex(drive["set"].as_u64().unwrap_or(0).try_into()?);
            check(&node, set, DriveId(id))
                .await
                .with_context(|| format!("{url}{}", drive["path"]))?;
        }
    }
    Ok(())
}

async fn check(node: &RemoteNode, set: SetIndex, drive: DriveId) -> Result<()> {
    let ask = async |request| node.call(DEADLINE, vec![(drive, request)]).await.pop();
    let member = ask(DriveRequest::Member(MemberRequest::Membership)).await;
    let Some(Ok(DriveReply::Member(MemberReply::Membership { epoch, .. }))) = member else {
        bail!("asked for its set epoch it says {member:?}");
    };
    let Some(former) = epoch.0.checked_sub(1) else { return Ok(()) };
    let key = RegisterKey::object(BucketStamp::REGISTRY.id, Bytes::from_static(b"nobody"));
    let set_epoch = SetEpoch(former);
    let scope = Scope { bucket: BucketStamp::REGISTRY, set, set_epoch, ahead_of_clock: false };
    let read = Read { scope, key, extent: KeyExtent::Front, inline: false, known: None };
    match ask(DriveRequest::Read(read)).await {
        Some(Err(DriveError::Refused { refusal: Refusal::SetOutdated { .. }, .. })) => Ok(()),
        other => bail!("set epoch {} is adopted, and under {former} it says {other:?}", epoch.0),
    }
}
