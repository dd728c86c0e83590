//! Converts the replies of drives to and from messages.

use holdfast_drive_api::{
    DeviceFacts, DriveFacts, DriveReply, DriveResult, InlineShard, PendingItem, ScanPage,
    ScannedKey,
};
use holdfast_proto::{WireError, v1, value};
use holdfast_register::{
    HolderMask, KeyView,
    state::{Held, RegisterState, Registers, Remembered},
};
use holdfast_types::{
    BucketUsage, DriveCause, DriveId, DriveIo, DriveState, Footprint, HybridTime, OperationId,
    ShardIndex, error::limit_message,
};

use super::{
    error::{drive_error, read_drive_error},
    member, read_all,
    values::read_status,
};

/// Encodes one drive's result for one request.
#[must_use]
pub fn result(result: &DriveResult) -> v1::DriveResult {
    use v1::drive_result::Result as Kind;
    let kind = match result {
        Ok(answer) => Kind::Reply(reply(answer)),
        Err(error) => Kind::Error(drive_error(error)),
    };
    v1::DriveResult { result: Some(kind) }
}

/// The inverse of [`result`].
///
/// # Errors
/// [`WireError`] when the message is malformed.
pub fn read_result(message: v1::DriveResult) -> Result<DriveResult, WireError> {
    use v1::drive_result::Result as Kind;
    match message.result.ok_or(WireError::Missing("result"))? {
        Kind::Reply(answer) => read_reply(answer).map(Ok),
        Kind::Error(error) => read_drive_error(&error).map(Err),
    }
}

fn reply(reply: &DriveReply) -> v1::DriveReply {
    use v1::drive_reply::Reply;
    let kind = match reply {
        DriveReply::Accepted(status) => Reply::Accepted(u32::from(*status as u8)),
        DriveReply::View { view: seen, inline } => {
            let inline = inline.iter().map(inline_shard).collect();
            Reply::View(v1::View { view: Some(view(seen)), inline })
        }
        DriveReply::Page(scanned) => Reply::Page(page(scanned)),
        DriveReply::Pending(items) => {
            Reply::Pending(v1::PendingItems { items: items.iter().map(pending).collect() })
        }
        DriveReply::Facts(known) => Reply::Facts(Box::new(facts(known))),
        DriveReply::Usage(usage) => Reply::Usage(v1::Usage {
            known: usage.is_some(),
            counters: usage.iter().flatten().flat_map(|usage| usage.to_counters()).collect(),
        }),
        DriveReply::Done => Reply::Done(true),
        DriveReply::Scrub(status) => Reply::Scrub(Box::new(super::scrub::status(status))),
        DriveReply::Member(of_member) => Reply::Member(Box::new(super::member::reply(of_member))),
    };
    v1::DriveReply { reply: Some(kind) }
}

fn read_reply(message: v1::DriveReply) -> Result<DriveReply, WireError> {
    use v1::drive_reply::Reply;
    Ok(match message.reply.ok_or(WireError::Missing("reply"))? {
        Reply::Accepted(status) => DriveReply::Accepted(read_status(status)?),
        Reply::View(seen) => DriveReply::View {
            view: read_view(seen.view.ok_or(WireError::Missing("view"))?)?,
            inline: seen.inline.into_iter().map(read_inline_shard).collect::<Result<_, _>>()?,
        },
        Reply::Page(scanned) => DriveReply::Page(Box::new(read_page(scanned)?)),
        Reply::Pending(list) => {
            DriveReply::Pending(list.items.iter().map(read_pending).collect::<Result<_, _>>()?)
        }
        Reply::Facts(known) => DriveReply::Facts(read_facts(*known)?),
        Reply::Usage(usage) => {
            let (each, []) = usage.counters.as_chunks() else {
                return Err(WireError::Malformed("usage"));
            };
            let each = each.iter().copied().map(BucketUsage::from_counters);
            DriveReply::Usage(usage.known.then(|| each.collect()))
        }
        Reply::Done(_) => DriveReply::Done,
        Reply::Scrub(status) => DriveReply::Scrub(Box::new(super::scrub::read_status(&status)?)),
        Reply::Member(of_member) => DriveReply::Member(super::member::read_reply(*of_member)?),
    })
}

fn view(view: &KeyView) -> v1::KeyView {
    let register = |(version, state): (_, &RegisterState)| v1::RegisterState {
        version: value::version(version),
        entries: state.entries.iter().map(held).collect(),
    };
    let remembered = |memory: &Remembered| v1::Remembered {
        operation: value::id(memory.operation.to_bytes()),
        ballot: value::ballot(&memory.ballot),
        at: memory.at.0,
    };
    v1::KeyView {
        registers: view.registers.iter().map(|(v, state)| register((*v, state))).collect(),
        highest: value::ballot(&view.highest),
        promise: value::ballot(&view.promise),
        memory: view.memory.iter().map(remembered).collect(),
        remembers: view.remembers,
        purge_floor: view.purge_floor.as_deref().map(value::ballot),
        counts: view.counts,
        more: view.more,
    }
}

fn read_view(message: v1::KeyView) -> Result<KeyView, WireError> {
    let mut registers = Registers::with_capacity(message.registers.len());
    for register in message.registers {
        let version = value::read_version(&register.version)?;
        let entries = read_all(&register.entries, read_held)?;
        if registers.insert(version, RegisterState { entries }).is_some() {
            return Err(WireError::Malformed("view: a version named twice"));
        }
    }
    let remembered = |memory: &v1::Remembered| {
        Ok(Remembered {
            operation: OperationId::from_bytes(value::read_id(&memory.operation, "operation")?),
            ballot: value::read_ballot(&memory.ballot)?,
            at: HybridTime(memory.at),
        })
    };
    let purge_floor = message.purge_floor.as_deref().map(value::read_ballot).transpose()?;
    Ok(KeyView {
        registers,
        more: message.more,
        highest: value::read_ballot(&message.highest)?,
        promise: value::read_ballot(&message.promise)?,
        memory: message.memory.iter().map(remembered).collect::<Result<_, WireError>>()?,
        remembers: message.remembers,
        purge_floor: purge_floor.map(Box::new),
        counts: message.counts,
    })
}

fn held(held: &Held) -> v1::Held {
    v1::Held {
        entry: held.entry.to_bytes(),
        shard: u32::from(held.shard as u8),
        settled: held.settled,
        holders: held.holders.0.into(),
    }
}

fn read_held(message: &v1::Held) -> Result<Held, WireError> {
    Ok(Held {
        entry: value::read_entry(&message.entry)?,
        shard: read_status(message.shard)?,
        settled: message.settled,
        holders: HolderMask(value::narrow(message.holders, "holders")?),
    })
}

fn inline_shard(shard: &InlineShard) -> v1::InlineShard {
    v1::InlineShard {
        operation: value::id(shard.operation.to_bytes()),
        shard: shard.shard.0.into(),
        bytes: shard.bytes.clone(),
    }
}

fn read_inline_shard(message: v1::InlineShard) -> Result<InlineShard, WireError> {
    Ok(InlineShard {
        operation: OperationId::from_bytes(value::read_id(&message.operation, "operation")?),
        shard: ShardIndex(value::narrow(message.shard, "shard")?),
        bytes: message.bytes,
    })
}

fn page(page: &ScanPage) -> v1::ScanPage {
    let key =
        |key: &ScannedKey| v1::ScannedKey { name: key.name.clone(), view: Some(view(&key.view)) };
    v1::ScanPage {
        keys: page.keys.iter().map(key).collect(),
        more: page.more,
        counts: page.counts,
        gaps: page.gaps.iter().map(member::gap).collect(),
        skipped: page.skipped.iter().map(member::gap).collect(),
        next: page.next.clone(),
        next_version: (!page.next_version.is_null()).then(|| value::version(page.next_version)),
        digest: page.digest.map(value::id),
    }
}

fn read_page(message: v1::ScanPage) -> Result<ScanPage, WireError> {
    let key = |v1::ScannedKey { name, view }| {
        Ok(ScannedKey { name, view: read_view(view.ok_or(WireError::Missing("view"))?)? })
    };
    let keys = read_all(message.keys, key)?;
    let next_version = message.next_version.map(|next| value::read_version(&next)).transpose()?;
    let digest = message.digest.map(|digest| value::read_id(&digest, "digest")).transpose()?;
    Ok(ScanPage {
        keys,
        gaps: message.gaps.into_iter().map(member::read_gap).collect(),
        more: message.more,
        counts: message.counts,
        skipped: message.skipped.into_iter().map(member::read_gap).collect(),
        next: message.next,
        next_version: next_version.unwrap_or_default(),
        digest,
    })
}

fn pending(item: &PendingItem) -> v1::PendingItem {
    v1::PendingItem {
        cursor: item.cursor.clone(),
        key: value::key(&item.key),
        version: value::version(item.version),
        operation: value::id(item.operation.to_bytes()),
        ballot: value::ballot(&item.ballot),
        missing: item.missing.0.into(),
    }
}

fn read_pending(message: &v1::PendingItem) -> Result<PendingItem, WireError> {
    Ok(PendingItem {
        cursor: message.cursor.clone(),
        key: value::read_key(&message.key)?,
        version: value::read_version(&message.version)?,
        operation: OperationId::from_bytes(value::read_id(&message.operation, "operation")?),
        ballot: value::read_ballot(&message.ballot)?,
        missing: HolderMask(value::narrow(message.missing, "missing")?),
    })
}

fn facts(facts: &DriveFacts) -> v1::DriveFacts {
    v1::DriveFacts {
        drive: value::id(facts.drive.to_bytes()),
        path: facts.path.clone(),
        state: facts.state.name().to_owned(),
        reason: limit_message(facts.reason.as_str()),
        cause: Some(facts.cause as u32),
        capacity_bytes: facts.capacity_bytes,
        free_bytes: facts.free_bytes,
        used_bytes: facts.used_bytes,
        registers: facts.registers,
        repairs: facts.repairs,
        open_count: facts.open_count,
        syncs: facts.syncs,
        index_faults: facts.index_faults,
        io: Some(io(&facts.device.io)),
        file_system: facts.device.file_system,
        shared_free_bytes: facts.device.shared_free_bytes,
        lacks_inodes: facts.device.lacks_inodes,
        volume_free_bytes: facts.device.volume_free_bytes,
        log_spare_bytes: facts.device.log_spare_bytes,
        footprint: facts.device.footprint.into_iter().flat_map(Footprint::to_counters).collect(),
        stalled_micros: facts.device.stalled_micros,
    }
}

const fn io(io: &DriveIo) -> v1::DriveIo {
    v1::DriveIo {
        reads: io.reads,
        read_bytes: io.read_bytes,
        writes: io.writes,
        written_bytes: io.written_bytes,
        calls: io.calls,
        call_micros: io.call_micros,
        waiting: io.waiting,
    }
}

const fn read_io(message: v1::DriveIo) -> DriveIo {
    DriveIo {
        reads: message.reads,
        read_bytes: message.read_bytes,
        writes: message.writes,
        written_bytes: message.written_bytes,
        calls: message.calls,
        call_micros: message.call_micros,
        waiting: message.waiting,
    }
}

fn read_facts(message: v1::DriveFacts) -> Result<DriveFacts, WireError> {
    let state = DriveState::ALL.into_iter().find(|state| state.name() == message.state);
    Ok(DriveFacts {
        drive: DriveId::from_bytes(value::read_id(&message.drive, "drive")?),
        path: message.path,
        state: state.ok_or(WireError::Malformed("drive state"))?,
        cause: message.cause.map(DriveCause::numbered).unwrap_or_default(),
        reason: limit_message(message.reason),
        capacity_bytes: message.capacity_bytes,
        free_bytes: message.free_bytes,
        used_bytes: message.used_bytes,
        registers: message.registers,
        repairs: message.repairs,
        open_count: message.open_count,
        syncs: message.syncs,
        index_faults: message.index_faults,
        device: Box::new(DeviceFacts {
            io: message.io.map(read_io).unwrap_or_default(),
            file_system: message.file_system,
            shared_free_bytes: message.shared_free_bytes,
            lacks_inodes: message.lacks_inodes,
            volume_free_bytes: message.volume_free_bytes,
            log_spare_bytes: message.log_spare_bytes,
            footprint: message.footprint.first_chunk().copied().map(Footprint::from_counters),
            stalled_micros: message.stalled_micros,
        }),
    })
}
