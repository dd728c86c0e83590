//! The routes `*/losses`, which list the data that a destructive command would give up, and change
//! nothing (INV-ACCEPT-3). Each returns a [`LossPage`], whose `next` is the `marker` of the next
//! request.

use bytes::Bytes;
use holdfast_engine::LossScope;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{ListObjects, ListUploads, ListVersions},
    keys::key_name,
    meta::{Envelope, Mode},
};
use holdfast_replication::site::{promotion_losses, rejoin_losses};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid, not_implemented},
};
use holdfast_services::{destinations::DestinationKind, site::SiteRevocation};
use holdfast_types::{
    SetIndex, VersionId,
    limits::PAGE_KEYS_MAX,
    view::{LossKind, LossPage, LossView},
};

use super::{cluster::drive_id, events::target_name, kms::removable_key, number};
use crate::{
    events::feed,
    operations::Admin,
    replication::{changes, select_one},
};

/// Lists the versions in the erasure set `set` that a command would give up. `scope` names a
/// [`LossScope`]. With `scope=needing`, the parameter `drives` is one drive's ID. With
/// `scope=accepted`, it is a comma-separated list of `ID:MICROS`: a drive, and the time up to which
/// it has recorded changes.
pub(crate) async fn of_set(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<LossPage> {
    let wrong = |name: &str| invalid("InvalidArgument", format!("{name} is not valid"));
    let finder = admin.view()?.losses().ok_or_else(|| not_implemented("this admin API path"))?;
    let set = SetIndex(u16::try_from(number(request, "set")?).map_err(|_| wrong("set"))?);
    let closed = |text: &str| {
        let (drive, micros) = text.split_once(':')?;
        drive.parse().ok().zip(micros.parse().ok())
    };
    let drives = request.value("drives");
    let scope = match request.required("scope")? {
        "stored" => LossScope::Stored,
        "owned" => LossScope::Owned,
        "short" => LossScope::Short,
        "moving" => LossScope::Moving,
        "needing" => LossScope::Needing(drive_id(drives)?),
        "accepted" => {
            let drives: Option<_> = drives.split_terminator(',').map(closed).collect();
            LossScope::Accepted(drives.ok_or_else(|| wrong("drives"))?)
        }
        _ => return Err(wrong("scope")),
    };
    Ok(finder.page(set, &scope, request.value("marker")).await?)
}

/// The events that wait for `target`.
pub(crate) async fn of_target(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<LossPage> {
    let target = target_name(request)?.to_string();
    Ok(feed(admin)?.waiting_keys(&target, request.value("marker")).await?)
}

/// The changes that wait for a destination of `bucket`.
pub(crate) async fn of_replica(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<LossPage> {
    let bucket = request.required("bucket")?;
    let destination = select_one(admin, bucket, request.parameter("destination")).await?;
    let ids = [destination.id.clone()];
    Ok(changes(admin)?.waiting_keys(&ids, request.value("marker")).await?)
}

/// The changes that wait for the other site. With `rejoin=true`, if this site no longer sends
/// changes, the result is instead the versions and revocations that only this site has. With
/// `promote=true`, the result is the revocations that only the other site has.
pub(crate) async fn of_site(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<LossPage> {
    if request.is_true("promote") {
        return Ok(promotion_losses(admin.local_site()?).await?);
    }
    if request.is_true("rejoin")
        && let Some(mut page) = rejoin_losses(admin.local_site()?, request.value("marker")).await?
    {
        if request.value("marker").is_empty() {
            let entries = admin.site().revocations.entries().await?;
            page.keys.extend(entries.into_iter().filter(SiteRevocation::is_lost_in_rejoin).map(
                |it| LossView {
                    bucket: String::new(),
                    key: format!("revocation: {}", it.what),
                    version: String::new(),
                    outcome: LossKind::Reverted,
                },
            ));
        }
        return Ok(page);
    }
    admin.destinations.refresh().await?;
    let sites = admin.destinations.all().into_iter().filter(|it| it.kind == DestinationKind::Site);
    let ids: Vec<_> = sites.map(|it| it.id.clone()).collect();
    Ok(changes(admin)?.waiting_keys(&ids, request.value("marker")).await?)
}

/// The versions and uploads that are encrypted with the key `name`, or with any key of the ring if
/// there is no such parameter. The marker `BUCKET` continues after that bucket, and
/// `BUCKET/VERSION/KEY` within it.
pub(crate) async fn of_key(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<LossPage> {
    let name = match request.parameter("name") {
        Some(_) => Some(removable_key(request).await?),
        None => None,
    };
    let store = &*admin.store;
    let marker = request.value("marker");
    let mut page = LossPage::default();
    let (bucket, version, key) = match marker.splitn(3, '/').collect::<Vec<_>>()[..] {
        [bucket, version, key] => (bucket.to_owned(), version.parse().ok(), key),
        _ => {
            let next = store.list_buckets("", marker, 1).await?.buckets.pop();
            let Some(bucket) = next else { return Ok(page) };
            page.keys = encrypted_uploads(store, &bucket.name, name).await?;
            (bucket.name, None, "")
        }
    };
    let list = ListObjects {
        bucket: bucket.clone(),
        after: Bytes::copy_from_slice(key.as_bytes()),
        limit: PAGE_KEYS_MAX,
        with_attributes: true,
        ..ListObjects::default()
    };
    let listed = store.list_versions(ListVersions { list, after_version: version }).await?;
    for version in listed.versions.iter().filter(|it| uses(it.object.envelope.as_deref(), name)) {
        page.keys.push(unreadable(&bucket, &version.object.key, version.object.version));
    }
    page.next = Some(listed.next.map_or(bucket.clone(), |(key, version)| {
        let version = version.map(|id| id.to_string()).unwrap_or_default();
        format!("{bucket}/{version}/{}", String::from_utf8_lossy(&key))
    }));
    Ok(page)
}

async fn encrypted_uploads(
    store: &dyn ObjectStore,
    bucket: &str,
    name: Option<&str>,
) -> Result<Vec<LossView>, StoreError> {
    let mut keys = Vec::new();
    let mut list =
        ListUploads { bucket: bucket.to_owned(), limit: PAGE_KEYS_MAX, ..ListUploads::default() };
    loop {
        let page = store.list_uploads(list.clone()).await?;
        for upload in page.uploads.iter().filter(|it| uses(it.envelope.as_ref(), name)) {
            let key = [&upload.key[..], b" (multipart upload)"].concat();
            keys.push(unreadable(bucket, &key, VersionId::NULL));
        }
        let Some(last) = page.uploads.last().filter(|_| page.truncated) else { return Ok(keys) };
        list.after_key = last.key.clone();
        list.after_upload = Some(last.upload);
    }
}

fn uses(envelope: Option<&Envelope>, name: Option<&str>) -> bool {
    envelope.is_some_and(|it| {
        it.mode() != Mode::Customer && name.is_none_or(|name| key_name(&it.key_id) == name)
    })
}

fn unreadable(bucket: &str, key: &[u8], version: VersionId) -> LossView {
    LossView {
        bucket: bucket.to_owned(),
        key: String::from_utf8_lossy(key).into_owned(),
        version: if version.is_null() { String::new() } else { version.to_string() },
        outcome: LossKind::Unreadable,
    }
}
