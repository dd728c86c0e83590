//! Once a drive was replaced, no drive listens any more to who believes in the old membership (INV-MEMBER-1): its
//! word could complete a quorum with what the lost drive had said. Whether clients would notice is a matter of
//! moments that no load meets, so the drives are asked, as a coordinator would that has heard nothing.

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use holdfast_drive_api::{DriveError, DriveRequest, Read, Scope};
use holdfast_register::{KeyExtent, Refusal};
use holdfast_types::{BucketStamp, RegisterKey, SetEpoch};
use serde_json::Value as Json;

use super::direct::DirectDrive;
use crate::machines::ClientHost;

/// Asks every one of `drives` (as the admin service lists them) under the epoch before its own.
///
/// # Errors
/// A drive that answers, or cannot be asked.
pub(crate) async fn former_ones_are_refused(
    host: &ClientHost,
    secret: &str,
    drives: &[Json],
) -> Result<()> {
    for drive in DirectDrive::all(host, secret, drives)? {
        check(&drive).await.context(drive.place)?;
    }
    Ok(())
}

async fn check(drive: &DirectDrive) -> Result<()> {
    let epoch = drive.set_epoch().await?;
    let Some(former) = epoch.0.checked_sub(1) else { return Ok(()) };
    let key = RegisterKey::object(BucketStamp::REGISTRY.id, Bytes::from_static(b"nobody"));
    let set_epoch = SetEpoch(former);
    let scope =
        Scope { bucket: BucketStamp::REGISTRY, set: drive.set, set_epoch, ahead_of_clock: false };
    let read = Read { scope, key, extent: KeyExtent::Front, inline: false, known: None };
    match drive.call(DriveRequest::Read(read)).await.map_err(anyhow::Error::downcast) {
        Err(Ok(DriveError::Refused { refusal: Refusal::SetOutdated { .. }, .. })) => Ok(()),
        Err(Ok(failed @ DriveError::Failed { .. })) => Err(failed.into()),
        other => bail!("set epoch {} is adopted, and under {former} it says {other:?}", epoch.0),
    }
}
