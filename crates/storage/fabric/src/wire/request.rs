//! Converts between drive requests and gRPC messages. The requests of one message refer to keys and
//! entries by index, so a batch for all drives of a node carries each key and entry only once.

use std::time::Duration;

use bytes::Bytes;
use holdfast_drive_api::{
    Accept, DriveRequest, Guard, Install, ListPending, PendingKind, Pin, Prepare, Purge, Read,
    Rollup, Scan, Settle, ShardRead, UploadTarget, Verify,
};
use holdfast_proto::{WireError, v1, value};
use holdfast_register::{HolderMask, KeyExtent, Recheck};
use holdfast_types::{
    BucketId, DriveId, Entry, EntryId, HybridTime, Keyspace, OperationId, RegisterKey, ShardIndex,
    VersionId,
    codec::{Reader, Writer},
    limits,
};

use super::{
    Tables, at, read_all, read_scope, scope,
    values::{operation, read_source, source},
};

/// The most operations of one [`Pin`]: one for each part of a multipart object, and one for the
/// object itself.
const PIN_OPERATIONS_MAX: usize = limits::PARTS_MAX + 1;

/// A call's deadline and requests, as received.
pub type CallParts = (Duration, Vec<(DriveId, DriveRequest)>);

/// A batch as a message.
#[must_use]
pub fn call(deadline: Duration, batch: &[(DriveId, DriveRequest)]) -> v1::CallRequest {
    let mut tables = Tables::default();
    let requests = batch.iter().map(|(drive, command)| v1::DriveRequest {
        drive: value::id(drive.to_bytes()),
        request: Some(request(command, &mut tables)),
        usage_of: match command {
            DriveRequest::Usage(buckets) => {
                Some(buckets.iter().flat_map(|id| id.to_bytes()).collect())
            }
            _ => None,
        },
    });
    let requests = requests.collect();
    let Tables { keys, entries, .. } = tables;
    let deadline_micros = u64::try_from(deadline.as_micros()).unwrap_or(u64::MAX);
    v1::CallRequest { deadline_micros, entries, keys, requests, ..Default::default() }
}

/// The inverse of [`call`].
///
/// # Errors
/// [`WireError`] when the message is malformed or beyond a limit.
pub fn read_call(message: v1::CallRequest) -> Result<CallParts, WireError> {
    let deadline = Duration::from_micros(message.deadline_micros);
    if !message.packed.is_empty() {
        let batch = super::packed::read_batch(&message.packed, message.shards);
        return Ok((
            deadline,
            batch.map_err(|source| WireError::Record { field: "batch", source })?,
        ));
    }
    if message.requests.len() > limits::BATCH_REQUESTS_MAX {
        return Err(WireError::TooLong("batch"));
    }
    let read = DecodedRecords::new(&message.keys, &message.entries)?;
    let one = |request: v1::DriveRequest| {
        let drive = DriveId::from_bytes(value::read_id(&request.drive, "drive")?);
        let command = request.request.ok_or(WireError::Missing("request"))?;
        match (read.request(command)?, request.usage_of) {
            (DriveRequest::Facts, Some(buckets)) => Ok((drive, read_usage_request(&buckets)?)),
            (command, _) => Ok((drive, command)),
        }
    };
    let batch = read_all(message.requests, one)?;
    Ok((deadline, batch))
}

/// The targets of an upload as a message.
#[must_use]
pub fn open_upload(targets: &[UploadTarget]) -> v1::OpenUpload {
    let mut tables = Tables::default();
    let target = |target: &'_ UploadTarget, key| v1::UploadTarget {
        drive: value::id(target.drive.to_bytes()),
        scope: Some(scope(&target.scope)),
        key,
        operation: value::id(target.operation.to_bytes()),
        shard: target.shard.0.into(),
        geometry: value::geometry(&target.geometry),
    };
    let targets = targets.iter().map(|t| target(t, tables.key(&t.key))).collect();
    v1::OpenUpload { targets, keys: tables.keys }
}

/// The inverse of [`open_upload`].
///
/// # Errors
/// [`WireError`] when the message is malformed, or names more drives than a set can have.
pub fn read_open_upload(message: &v1::OpenUpload) -> Result<Vec<UploadTarget>, WireError> {
    const TARGETS_MAX: usize = 16;
    if message.targets.len() > TARGETS_MAX {
        return Err(WireError::TooLong("upload targets"));
    }
    let read = DecodedRecords::new(&message.keys, &[])?;
    let target = |target: &v1::UploadTarget| {
        Ok(UploadTarget {
            drive: DriveId::from_bytes(value::read_id(&target.drive, "drive")?),
            scope: read_scope(target.scope.as_ref())?,
            key: read.key(target.key)?,
            operation: operation(&target.operation)?,
            shard: ShardIndex(value::narrow(target.shard, "shard")?),
            geometry: value::read_geometry(&target.geometry)?,
        })
    };
    message.targets.iter().map(target).collect()
}

/// A range of a shard as a message.
#[must_use]
pub fn shard_read(read: &ShardRead) -> v1::ShardRead {
    v1::ShardRead {
        drive: value::id(read.drive.to_bytes()),
        scope: Some(scope(&read.scope)),
        operation: value::id(read.operation.to_bytes()),
        shard: read.shard.0.into(),
        geometry: value::geometry(&read.geometry),
        first_block: read.first_block,
        block_count: read.block_count,
        excerpt_offset: read.excerpt.map_or(0, |excerpt| excerpt.offset),
        excerpt_len: read.excerpt.map_or(0, |excerpt| excerpt.len),
        large_chunks: read.flow.has_room_for_large_chunks,
    }
}

/// The inverse of [`shard_read`].
///
/// # Errors
/// [`WireError`] when the message is malformed.
pub fn read_shard_read(message: &v1::ShardRead) -> Result<ShardRead, WireError> {
    let excerpt =
        holdfast_drive_api::Excerpt { offset: message.excerpt_offset, len: message.excerpt_len };
    Ok(ShardRead {
        drive: DriveId::from_bytes(value::read_id(&message.drive, "drive")?),
        scope: read_scope(message.scope.as_ref())?,
        operation: operation(&message.operation)?,
        shard: ShardIndex(value::narrow(message.shard, "shard")?),
        geometry: value::read_geometry(&message.geometry)?,
        first_block: message.first_block,
        block_count: message.block_count,
        verify: false,
        excerpt: (excerpt.len > 0).then_some(excerpt),
        flow: holdfast_drive_api::ReadFlow {
            window_bytes: None,
            has_room_for_large_chunks: message.large_chunks,
        },
    })
}

fn request<'a>(command: &'a DriveRequest, to: &mut Tables<'a>) -> v1::drive_request::Request {
    use v1::drive_request::Request as Kind;
    match command {
        DriveRequest::Accept(accept) => Kind::Accept(accepted(accept, to)),
        DriveRequest::Install(install) => Kind::Install(installed(install, to)),
        DriveRequest::Prepare(prepare) => Kind::Prepare(v1::Prepare {
            scope: Some(scope(&prepare.scope)),
            key: to.key(&prepare.key),
            ballot: value::ballot(&prepare.ballot),
            since: prepare.since.0,
            inline: prepare.inline,
            version: only(prepare.extent),
            through: through(prepare.extent),
        }),
        DriveRequest::Read(read) => Kind::Read(v1::Read {
            scope: Some(scope(&read.scope)),
            key: to.key(&read.key),
            version: only(read.extent),
            through: through(read.extent),
            inline: read.inline,
            known: read.known.as_deref().map(entry_id),
        }),
        DriveRequest::Settle(settle) => Kind::Settle(v1::Settle {
            scope: Some(scope(&settle.scope)),
            register: Some(register(&settle.key, settle.version, to)),
            operation: value::id(settle.operation.to_bytes()),
            holders: settle.holders.0.into(),
            set_size: settle.set_size.into(),
        }),
        DriveRequest::SettleBatch(batch) => {
            let mut out = Writer::with_capacity(128 * batch.items.len());
            super::packed::write_settle_batch(batch, &mut out);
            Kind::SettleBatch(out.into_bytes().into())
        }
        DriveRequest::Purge(purge) => Kind::Purge(v1::Purge {
            scope: Some(scope(&purge.scope)),
            register: Some(register(&purge.key, purge.version, to)),
            ballot: value::ballot(&purge.ballot),
        }),
        DriveRequest::Scan(scan) => Kind::Scan(scanned(scan)),
        DriveRequest::ListPending(list) => Kind::ListPending(v1::ListPending {
            kind: pending_kind(list.kind),
            age_micros: list.age_micros,
            after: list.after.clone(),
            limit: list.limit,
            only_new: list.kind == PendingKind::NewRepairs,
        }),
        DriveRequest::InstallBucket(at) => Kind::InstallBucket(scope(at)),
        DriveRequest::Pin(pin) => Kind::Pin(v1::Pin {
            operations: pin.operations.iter().map(|id| value::id(id.to_bytes())).collect(),
            lease: value::id(pin.lease.to_bytes()),
            ttl_micros: pin.ttl_micros,
            discards_uploads: pin.discards_uploads,
            discarded_upload: pin.discarded_upload.map(super::handle),
        }),
        DriveRequest::Facts | DriveRequest::Usage(_) => Kind::Facts(true),
        DriveRequest::Verify(verify) => Kind::Verify(v1::Verify {
            scope: Some(scope(&verify.scope)),
            register: Some(register(&verify.key, verify.version, to)),
            operation: value::id(verify.operation.to_bytes()),
            shard: verify.shard.0.into(),
        }),
        DriveRequest::Scrub(order) => Kind::Scrub(super::scrub::order(*order)),
        DriveRequest::Member(asked) => Kind::Member(super::member::request(asked)),
    }
}

fn accepted<'a>(accept: &'a Accept, to: &mut Tables<'a>) -> v1::Accept {
    let guard = accept.guard.as_ref();
    v1::Accept {
        scope: Some(scope(&accept.scope)),
        register: Some(register(&accept.key, accept.version, to)),
        entry: to.entry(&accept.entry),
        shard: accept.shard.0.into(),
        source: Some(source(&accept.source)),
        guard: guard.map(|g| v1::Guard { key: to.key(&g.key), prefix: g.prefix.clone() }),
    }
}

fn installed<'a>(install: &'a Install, to: &mut Tables<'a>) -> v1::Install {
    let id = |(Recheck::Begin(id) | Recheck::Done(id)): Recheck| value::id(id.to_bytes());
    v1::Install {
        scope: Some(scope(&install.scope)),
        register: Some(register(&install.key, install.version, to)),
        entry: to.entry(&install.entry),
        shard: install.shard.0.into(),
        source: Some(source(&install.source)),
        holders: install.holders.0.into(),
        recheck: install.recheck.map(id),
        recheck_done: matches!(install.recheck, Some(Recheck::Done(_))),
    }
}

fn register<'a>(key: &'a RegisterKey, version: VersionId, to: &mut Tables<'a>) -> v1::Register {
    v1::Register { key: to.key(key), version: value::version(version) }
}

fn only(extent: KeyExtent) -> Option<Bytes> {
    if let KeyExtent::Only(version) = extent { Some(value::version(version)) } else { None }
}

fn through(extent: KeyExtent) -> Option<Bytes> {
    if let KeyExtent::Through(version) = extent { Some(value::version(version)) } else { None }
}

fn read_extent(only: Option<Bytes>, through: Option<Bytes>) -> Result<KeyExtent, WireError> {
    match (only, through) {
        (None, None) => Ok(KeyExtent::Front),
        (Some(only), None) => value::read_version(&only).map(KeyExtent::Only),
        (None, Some(through)) => value::read_version(&through).map(KeyExtent::Through),
        (Some(_), Some(_)) => Err(WireError::Malformed("extent")),
    }
}

fn scanned(scan: &Scan) -> v1::Scan {
    v1::Scan {
        scope: Some(scope(&scan.scope)),
        space: u32::from(scan.space as u8),
        start: scan.start.clone(),
        end: scan.end.clone(),
        limit: scan.limit,
        metadata: scan.metadata,
        skip_deleted: scan.skip_deleted,
        skip_markers: scan.skip_markers,
        versions_from: scan.versions_from.map(value::version),
        digest: scan.digest,
        delimiter: scan.rollup.as_deref().map(Rollup::delimiter).cloned().unwrap_or_default(),
        prefix_bytes: scan.rollup.as_deref().map_or(0, Rollup::prefix_bytes),
    }
}

const fn pending_kind(kind: PendingKind) -> u32 {
    match kind {
        PendingKind::Repairs | PendingKind::NewRepairs => 1,
        PendingKind::Unsettled => 2,
        PendingKind::Tombstones => 3,
        PendingKind::Buckets => 4,
        PendingKind::Narrow => 5,
        PendingKind::UploadBuckets => 6,
    }
}

fn read_pending_kind(number: u32) -> Result<PendingKind, WireError> {
    [
        PendingKind::Repairs,
        PendingKind::Unsettled,
        PendingKind::Tombstones,
        PendingKind::Buckets,
        PendingKind::Narrow,
        PendingKind::UploadBuckets,
    ]
    .into_iter()
    .find(|kind| pending_kind(*kind) == number)
    .ok_or(WireError::Malformed("kind of pending items"))
}

/// The keys and entries that the requests of one message name, each decoded once.
struct DecodedRecords {
    keys: Vec<RegisterKey>,
    entries: Vec<Entry>,
}

impl DecodedRecords {
    fn new(keys: &[Bytes], entries: &[Bytes]) -> Result<Self, WireError> {
        // A request names at most two keys (its own and a guard's) and one entry.
        let most = limits::BATCH_REQUESTS_MAX;
        if keys.len() > 2 * most || entries.len() > most {
            return Err(WireError::TooLong("records"));
        }
        Ok(Self {
            keys: read_all(keys, |key| value::read_key(key))?,
            entries: read_all(entries, |entry| value::read_entry(entry))?,
        })
    }

    fn key(&self, index: u32) -> Result<RegisterKey, WireError> {
        at(&self.keys, index, "key index").cloned()
    }

    fn entry(&self, index: u32) -> Result<Entry, WireError> {
        at(&self.entries, index, "entry index").cloned()
    }

    fn register(
        &self,
        message: Option<&v1::Register>,
    ) -> Result<(RegisterKey, VersionId), WireError> {
        let message = message.ok_or(WireError::Missing("register"))?;
        Ok((self.key(message.key)?, value::read_version(&message.version)?))
    }

    fn request(&self, message: v1::drive_request::Request) -> Result<DriveRequest, WireError> {
        use v1::drive_request::Request as Kind;
        Ok(match message {
            Kind::Accept(accept) => DriveRequest::Accept(Box::new(self.accept(accept)?)),
            Kind::Install(install) => DriveRequest::Install(Box::new(self.install(install)?)),
            Kind::Prepare(prepare) => DriveRequest::Prepare(Box::new(Prepare {
                scope: read_scope(prepare.scope.as_ref())?,
                key: self.key(prepare.key)?,
                extent: read_extent(prepare.version, prepare.through)?,
                ballot: value::read_ballot(&prepare.ballot)?,
                since: HybridTime(prepare.since),
                inline: prepare.inline,
            })),
            Kind::Read(read) => DriveRequest::Read(Read {
                scope: read_scope(read.scope.as_ref())?,
                key: self.key(read.key)?,
                extent: read_extent(read.version, read.through)?,
                inline: read.inline,
                known: read.known.as_ref().map(read_entry_id).transpose()?.map(Box::new),
            }),
            Kind::Settle(settle) => DriveRequest::Settle(self.settle(&settle)?),
            Kind::SettleBatch(packed) => {
                super::packed::read_settle_batch(&mut Reader::new(&packed))
                    .map_err(|source| WireError::Record { field: "settles", source })?
            }
            Kind::Purge(purge) => {
                let (key, version) = self.register(purge.register.as_ref())?;
                let scope = read_scope(purge.scope.as_ref())?;
                let ballot = value::read_ballot(&purge.ballot)?;
                DriveRequest::Purge(Purge { scope, key, version, ballot })
            }
            Kind::Scan(scan) => DriveRequest::Scan(read_scan(scan)?),
            Kind::ListPending(list) => DriveRequest::ListPending(ListPending {
                kind: match read_pending_kind(list.kind)? {
                    PendingKind::Repairs if list.only_new => PendingKind::NewRepairs,
                    kind => kind,
                },
                age_micros: list.age_micros,
                after: list.after,
                limit: read_limit(list.limit)?,
            }),
            Kind::InstallBucket(at) => DriveRequest::InstallBucket(read_scope(Some(&at))?),
            Kind::Pin(pin) => DriveRequest::Pin(read_pin(&pin)?),
            Kind::Facts(_) => DriveRequest::Facts,
            Kind::Verify(verify) => DriveRequest::Verify(self.verify(&verify)?),
            Kind::Scrub(order) => DriveRequest::Scrub(super::scrub::read_order(&order)?),
            Kind::Member(asked) => DriveRequest::Member(super::member::read_request(asked)?),
        })
    }

    fn accept(&self, message: v1::Accept) -> Result<Accept, WireError> {
        let (key, version) = self.register(message.register.as_ref())?;
        let guard = |guard: v1::Guard| {
            Ok::<_, WireError>(Guard { key: self.key(guard.key)?, prefix: guard.prefix })
        };
        Ok(Accept {
            scope: read_scope(message.scope.as_ref())?,
            key,
            version,
            entry: self.entry(message.entry)?,
            shard: ShardIndex(value::narrow(message.shard, "shard")?),
            source: read_source(message.source)?,
            guard: message.guard.map(guard).transpose()?,
        })
    }

    fn install(&self, message: v1::Install) -> Result<Install, WireError> {
        let (key, version) = self.register(message.register.as_ref())?;
        let step = if message.recheck_done { Recheck::Done } else { Recheck::Begin };
        Ok(Install {
            scope: read_scope(message.scope.as_ref())?,
            key,
            version,
            entry: self.entry(message.entry)?,
            shard: ShardIndex(value::narrow(message.shard, "shard")?),
            source: read_source(message.source)?,
            holders: HolderMask(value::narrow(message.holders, "holders")?),
            recheck: message.recheck.map(|id| operation(&id)).transpose()?.map(step),
        })
    }

    fn verify(&self, message: &v1::Verify) -> Result<Verify, WireError> {
        let (key, version) = self.register(message.register.as_ref())?;
        Ok(Verify {
            scope: read_scope(message.scope.as_ref())?,
            key,
            version,
            operation: operation(&message.operation)?,
            shard: ShardIndex(value::narrow(message.shard, "shard")?),
        })
    }

    fn settle(&self, message: &v1::Settle) -> Result<Settle, WireError> {
        let (key, version) = self.register(message.register.as_ref())?;
        Ok(Settle {
            scope: read_scope(message.scope.as_ref())?,
            key,
            version,
            operation: operation(&message.operation)?,
            holders: HolderMask(value::narrow(message.holders, "holders")?),
            set_size: value::narrow(message.set_size, "set size")?,
        })
    }
}

/// Checks the limit that a request sets on its results. A limit that is too high is refused,
/// because memory is reserved for the results.
fn read_limit(limit: u32) -> Result<u32, WireError> {
    let most = limits::BATCH_REQUESTS_MAX as u32;
    if limit <= most { Ok(limit) } else { Err(WireError::TooLong("limit")) }
}

fn read_scan(message: v1::Scan) -> Result<Scan, WireError> {
    let space = value::narrow::<u8>(message.space, "keyspace")?;
    Ok(Scan {
        scope: read_scope(message.scope.as_ref())?,
        space: Keyspace::try_from(space)
            .map_err(|source| WireError::Record { field: "keyspace", source })?,
        start: message.start,
        end: message.end,
        limit: message.limit,
        metadata: message.metadata,
        skip_deleted: message.skip_deleted,
        skip_markers: message.skip_markers,
        versions_from: message.versions_from.map(|from| value::read_version(&from)).transpose()?,
        digest: message.digest,
        rollup: Rollup::new(message.prefix_bytes, message.delimiter).map(Box::new),
    })
}

fn read_usage_request(ids: &[u8]) -> Result<DriveRequest, WireError> {
    let (ids, []) = ids.as_chunks() else { return Err(WireError::Malformed("bucket IDs")) };
    if ids.len() > limits::BATCH_REQUESTS_MAX {
        return Err(WireError::TooLong("bucket IDs"));
    }
    Ok(DriveRequest::Usage(ids.iter().copied().map(BucketId::from_bytes).collect()))
}

fn read_pin(message: &v1::Pin) -> Result<Pin, WireError> {
    if message.operations.len() > PIN_OPERATIONS_MAX {
        return Err(WireError::TooLong("pinned operations"));
    }
    Ok(Pin {
        operations: message.operations.iter().map(|id| operation(id)).collect::<Result<_, _>>()?,
        lease: operation(&message.lease)?,
        ttl_micros: message.ttl_micros,
        discards_uploads: message.discards_uploads,
        discarded_upload: message.discarded_upload.map(super::read_handle),
    })
}

fn entry_id(id: &EntryId) -> v1::EntryId {
    v1::EntryId { operation: value::id(id.operation.to_bytes()), ballot: value::ballot(&id.ballot) }
}

fn read_entry_id(id: &v1::EntryId) -> Result<EntryId, WireError> {
    let operation = OperationId::from_bytes(value::read_id(&id.operation, "operation")?);
    Ok(EntryId { operation, ballot: value::read_ballot(&id.ballot)? })
}
