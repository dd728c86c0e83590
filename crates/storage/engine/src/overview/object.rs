//! Finds the drives that store an object's shards, and checks whether each shard is present.

use futures::{StreamExt, stream};
use holdfast_drive_api::{DriveReply, DriveResult};
use holdfast_engine_api::StoreError;
use holdfast_register::{Candidate, KeyView, ShardStatus};
use holdfast_types::{
    BucketStamp, EntryKind, OperationId, RegisterKey, VersionId,
    view::{ObjectView, ShardState, ShardView},
};

use crate::{
    body::{
        is_inline_geometry,
        stored::{RegisterLocator, StoredBody},
    },
    drives::{
        messages::Calls,
        read_query::{ReadQuery, check_scope},
    },
    replica::register_of,
    set::Set,
};

/// Only the shards of this many parts are checked, because each part costs one block read on every
/// drive.
const PARTS_PROBED_MAX: usize = 64;

/// The number of shards that are checked at once.
const PROBES: usize = 16;

/// Where the shards of a version are, by default the current one.
pub(super) async fn locate(
    set: &Set,
    stamp: BucketStamp,
    bucket: &str,
    name: &[u8],
    version: Option<VersionId>,
) -> Result<ObjectView, StoreError> {
    let key = RegisterKey::object(stamp.id, name.to_vec());
    let version = match version {
        Some(id) => Some(register_of(set, stamp, &key, id).await?),
        None => None,
    };
    let found = set.read(stamp, &key, version).await?;
    let live = found.filter(|c| c.entry.kind == EntryKind::Put);
    let candidate = live.ok_or(StoreError::NoSuchKey { delete_marker: None })?;
    let (drives, route) = (set.drives.clone(), set.drives.route(&key)?);
    let register = RegisterLocator { drives, route, scope: stamp, version: candidate.version };
    let shards = if candidate.entry.parts.is_empty() {
        own_shards(&register, &candidate).await?
    } else {
        part_shards(&register, &candidate).await
    };
    let part = candidate.entry.parts.first().map(|part| part.geometry);
    let shape = part.unwrap_or(candidate.entry.geometry);
    Ok(ObjectView {
        bucket: bucket.to_owned(),
        key: String::from_utf8_lossy(name).into_owned(),
        set: set.drives.index.0.into(),
        size: candidate.entry.body_len(),
        data_shards: shape.data_shards.into(),
        parity_shards: (shape.total_shards - shape.data_shards).into(),
        block_bytes: shape.block_bytes,
        shards,
    })
}

/// The shards of an entry's own body, as its drives report them.
async fn own_shards(
    register: &RegisterLocator,
    candidate: &Candidate,
) -> Result<Vec<ShardView>, StoreError> {
    let (drives, route) = (&register.drives, &register.route);
    let version = Some(candidate.version);
    let query = ReadQuery { scope: register.scope, route: route.clone(), version, inline: false };
    let mut calls = Calls::default();
    let all = (0..drives.n()).map(|shard| (shard, query.request(drives)));
    drives.send(route, 0, all.collect(), &mut calls);
    let body = register.clone().own(&candidate.entry);
    let mut shards = Vec::new();
    for (shard, result) in calls.all().await {
        if let Err(error) = &result {
            check_scope(error)?;
        }
        let state = state_of(&result, candidate.version, candidate.entry.operation);
        shards.push(shard_view(&body, shard, None, state));
    }
    shards.sort_by_key(|view| view.shard);
    Ok(shards)
}

/// The shards of an object's parts. Each is checked by reading its first block.
async fn part_shards(register: &RegisterLocator, candidate: &Candidate) -> Vec<ShardView> {
    let all = candidate.entry.parts.iter().enumerate();
    let each = all.flat_map(|part| (0..register.drives.n()).map(move |shard| (part, shard)));
    let probes = each.map(|((at, part), shard)| {
        let (body, number) = (register.clone().part(part), part.number);
        async move {
            let state = if at < PARTS_PROBED_MAX {
                body.probe(shard, 0).await
            } else {
                ShardState::Unknown
            };
            shard_view(&body, shard, Some(number), state)
        }
    });
    stream::iter(probes.collect::<Vec<_>>()).buffered(PROBES).collect().await
}

fn shard_view(body: &StoredBody, shard: u8, part: Option<u16>, state: ShardState) -> ShardView {
    let (drives, slot) = (body.drives(), body.slot_of(shard));
    let place = match state {
        ShardState::Present if !body.geometry.has_data() => "",
        ShardState::Present if is_inline_geometry(&body.geometry) => "inline",
        ShardState::Present => "volume",
        ShardState::Missing | ShardState::Unknown => "",
    };
    ShardView {
        shard: shard.into(),
        part: part.map(u32::from),
        node: drives.node_of(slot).name().to_owned(),
        drive: drives.slot(slot).drive.to_string(),
        path: drives.slot(slot).path.to_string(),
        place: place.to_owned(),
        state,
    }
}

fn state_of(result: &DriveResult, version: VersionId, operation: OperationId) -> ShardState {
    let held = |view: &KeyView| {
        let register = view.registers.get(&version)?;
        register.of_operation(operation).map(|held| held.shard)
    };
    match result {
        Ok(DriveReply::View { view, .. }) => match held(view) {
            Some(ShardStatus::Present | ShardStatus::NoData) => ShardState::Present,
            Some(ShardStatus::Missing) | None => ShardState::Missing,
        },
        _ => ShardState::Unknown,
    }
}
