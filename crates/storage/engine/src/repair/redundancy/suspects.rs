//! Tracks the drives whose indexes are not trusted until a scrub has read every shard.
//!
//! Here a drive is *suspect* if a sample on it was corrupt, or if its scrub finds many corrupt
//! shards. (In the glossary, the word describes a slow drive.) The shards of a suspect drive do not
//! count as redundancy. Its scrub marks the corrupt ones as missing, and a new comparison then
//! heals and counts them.

use holdfast_drive_api::{
    DriveReply, DriveRequest,
    scrub::{ScrubPhase, ScrubStatus},
};
use holdfast_engine_api::StoreError;
use holdfast_register::HolderMask;
use holdfast_types::ScrubOrder;

use crate::{
    repair::comparison_record::{ComparisonRecord, Shortfall, SuspectDrive},
    set::Set,
};

/// A running scrub makes its drive suspect only after it has found this many corrupt shards.
const FOUND_MIN: u64 = 8;

/// The corrupt shards must also be at least one in this many of the shards read.
const READ_PER_FOUND_MAX: u64 = 100;

/// Makes the drives in `corrupt` suspect, starts the scrubs that suspects need, and requests a
/// comparison when a suspect's scrub has finished. `seen` is a recent copy of the record.
pub(super) async fn follow_scrubs(
    set: &Set,
    seen: &ComparisonRecord,
    corrupt: HolderMask,
) -> Result<(), StoreError> {
    let scrubs = scrub_states(set).await;
    let change = |record: &mut ComparisonRecord| revise(set, record, &scrubs, corrupt);
    let mut record = seen.clone();
    change(&mut record);
    if record != *seen {
        record = ComparisonRecord::update(set, &change).await?;
    }
    let mut starts = Vec::new();
    for slot in record.suspect_slots().iter().map(usize::from) {
        // Skip a paused scrub, because starting it would also end the operator's pause.
        if scrubs[slot].is_some_and(|scrub| scrub.phase == ScrubPhase::Idle && !scrub.paused) {
            let drive = set.drives.address(slot);
            tracing::warn!(set = %set.index(), drive, "found corrupt shards; scrubbing the drive");
            starts.push((slot, DriveRequest::Scrub(ScrubOrder::Start)));
        }
    }
    set.drives.ask_slots(starts).await;
    Ok(())
}

/// The earliest start, in Unix seconds, among the drives' last complete scrubs. Every byte of the
/// set has been read since then. Returns 0 if a drive has no such scrub or does not reply.
pub(super) async fn scrubbed_since(set: &Set) -> u64 {
    let scrubs = scrub_states(set).await.into_iter();
    scrubs.map(|scrub| Some(scrub?.complete?.started_at / 1_000_000)).min().flatten().unwrap_or(0)
}

fn revise(
    set: &Set,
    record: &mut ComparisonRecord,
    scrubs: &[Option<ScrubStatus>],
    corrupt: HolderMask,
) {
    for (slot, scrub) in (0_u8..).zip(scrubs) {
        let drive = set.drives.slot(usize::from(slot)).drive.to_string();
        let is_cleared = |suspect: &SuspectDrive| {
            let finished = scrub.and_then(|it| it.last).zip(suspect.scrub_pass);
            suspect.drive != drive || finished.is_some_and(|(last, needed)| last.pass >= needed)
        };
        if record.suspects.get(&slot).is_some_and(is_cleared) {
            record.suspects.remove(&slot);
            record.requested = true;
        }
        let scrub_pass = scrub.filter(finds_much).map(|it| it.pass.pass);
        if corrupt.has(slot) || scrub_pass.is_some() {
            record.suspects.entry(slot).or_insert(SuspectDrive { drive, scrub_pass });
        }
        if let (Some(suspect), Some(scrub)) = (record.suspects.get_mut(&slot), scrub) {
            // Require the next scrub pass, because the one in progress may have read the shards
            // before they were damaged.
            suspect.scrub_pass.get_or_insert(scrub.pass.pass + 1);
        }
    }
    if !record.suspects.is_empty() {
        let slots = HolderMask::full(set.drives.n()).0 & !record.suspect_slots().0;
        record.reported.add(Shortfall { slots, need: set.quorum().data() });
    }
}

fn finds_much(scrub: &ScrubStatus) -> bool {
    scrub.phase != ScrubPhase::Idle
        && scrub.pass.found >= FOUND_MIN.max(scrub.pass.read.shards / READ_PER_FOUND_MAX)
}

/// The scrub status of each drive, by slot; `None` for drives that do not reply.
async fn scrub_states(set: &Set) -> Vec<Option<ScrubStatus>> {
    let drives = &set.drives;
    let mut scrubs = vec![None; usize::from(drives.n())];
    let online = (0..scrubs.len()).filter(|slot| !drives.health.is_down(*slot));
    let requests = online.map(|slot| (slot, DriveRequest::Scrub(ScrubOrder::Status))).collect();
    for (slot, reply) in drives.ask_slots(requests).await {
        if let Ok(DriveReply::Scrub(status)) = reply {
            scrubs[slot] = Some(*status);
        }
    }
    scrubs
}
