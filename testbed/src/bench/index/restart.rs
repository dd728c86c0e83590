//! The step that opens the drive again and asks it for what it holds.

use std::time::Instant;

use anyhow::{Result, bail};
use holdfast_drive_api::{
    DriveError, DriveReply, DriveRequest, ListPending, PendingKind, Scan, ShardSource,
};
use holdfast_types::{
    HybridTime, Keyspace, RegisterKey,
    seam::{Random, SeededRandom},
};

use super::{
    Args, entries,
    grow::{SET_SIZE, accept, check, write},
    meter::{Timed, Timer, forget_cached, memory_mib, process_cpu_nanos},
    report::{Opening, Restarted},
    subject::Subject,
};

/// Cold look-ups: each brings a block in, so that many of them warm the drive up.
const COLD_LOOKUPS: u64 = 1_000;

/// Names of a page of a list.
const PAGE: u32 = 1_000;

/// Pages listed.
const PAGES: u64 = 500;

/// Opens the drive with a cold cache and asks.
pub fn run(args: &Args) -> Result<Restarted> {
    let (mut subject, Opening { seconds, cpu_seconds }) = open_cold(args)?;
    let mut found =
        Restarted { open_seconds: seconds, open_cpu_seconds: cpu_seconds, ..Restarted::default() };
    (found.opened_mib, _) = memory_mib();
    let (began, cpu) = (Instant::now(), process_cpu_nanos());
    subject.settle();
    found.index_seconds = began.elapsed().as_secs_f64();
    found.index_cpu_seconds = (process_cpu_nanos() - cpu) as f64 / 1e9;
    (found.index_mib, _) = memory_mib();
    let random = SeededRandom::new(args.count());
    let names = args.names();
    let any = || random.next_u64() % args.count();
    found.cold = reads(&mut subject, COLD_LOOKUPS, || (names.key(any()), true))?;
    found.hit = reads(&mut subject, args.lookups, || (names.key(any()), true))?;
    found.miss = reads(&mut subject, args.lookups, || (names.absent(any()), false))?;
    found.list = list(&mut subject)?;
    found.repairs = repairs(&mut subject)?;
    found.delete = delete(&mut subject, args.lookups.min(args.count() / 10), any)?;
    (found.resident_mib, found.peak_mib) = memory_mib();
    Ok(found)
}

/// Opens the drive without its page cache.
pub(crate) fn open_cold(args: &Args) -> Result<(Subject, Opening)> {
    forget_cached(&args.dir);
    let (began, cpu) = (Instant::now(), process_cpu_nanos());
    let subject = Subject::open(args)?;
    let cpu_seconds = (process_cpu_nanos() - cpu) as f64 / 1e9;
    Ok((subject, Opening { seconds: began.elapsed().as_secs_f64(), cpu_seconds }))
}

/// Reads keys that are there, or are not.
fn reads(
    subject: &mut Subject,
    count: u64,
    mut next: impl FnMut() -> (RegisterKey, bool),
) -> Result<Timed> {
    let mut timer = Timer::start();
    for _ in 0..count {
        let (key, is_there) = next();
        let read = entries::read(key);
        let (reply, waited) = timer.time(|| subject.answer(read))?;
        let DriveReply::View { view, .. } = reply else { bail!("a read was answered otherwise") };
        if view.registers.is_empty() == is_there {
            bail!("a look-up was answered wrongly");
        }
        if waited {
            timer.waited();
        }
    }
    Ok(timer.end(1))
}

/// Lists names in order; CPU counts by name.
fn list(subject: &mut Subject) -> Result<Timed> {
    let (mut timer, mut names, mut start) = (Timer::start(), 0, bytes::Bytes::new());
    for _ in 0..PAGES {
        let scan = Scan {
            scope: entries::scope(),
            space: Keyspace::Object,
            start: start.clone(),
            end: None,
            limit: PAGE,
            metadata: true,
            skip_deleted: false,
            skip_markers: false,
            rollup: None,
            versions_from: None,
            digest: false,
        };
        let (reply, _) = timer.time(|| subject.answer(DriveRequest::Scan(scan)))?;
        let DriveReply::Page(page) = reply else { bail!("a scan was answered otherwise") };
        let Some(last) = page.keys.last() else { break };
        start = [&last.name[..], b"\0"].concat().into();
        names += page.keys.len() as u64;
        if !page.more {
            break;
        }
    }
    let pages = timer.count();
    Ok(timer.end(names / pages.max(1)))
}

/// Lists the first repairs that are left, as a healer does.
fn repairs(subject: &mut Subject) -> Result<Timed> {
    let mut timer = Timer::start();
    for _ in 0..20 {
        let kind = PendingKind::Repairs;
        let list = ListPending { kind, age_micros: 0, after: None, limit: 100 };
        timer.time(|| subject.answer(DriveRequest::ListPending(list)))?;
    }
    Ok(timer.end(1))
}

/// Deletes objects as a bulk delete does, a tombstone and its settling each.
fn delete(subject: &mut Subject, count: u64, mut any: impl FnMut() -> u64) -> Result<Timed> {
    let mut above = above(subject, any())?;
    let mut timer = Timer::start();
    let mut slots = Vec::new();
    for n in 0..count {
        let object = any();
        above = above.max(HybridTime::from_micros(subject.wall_micros())).tick();
        let tombstone = (entries::tombstone(object, above), ShardSource::NoData);
        slots.push(timer.time(|| write(subject, object, tombstone, SET_SIZE)));
        if n.is_multiple_of(256) {
            subject.flush();
            check(std::mem::take(&mut slots))?;
        }
    }
    subject.flush();
    check(slots)?;
    Ok(timer.end(1))
}

/// A time above what the drive promised before it was restarted.
pub fn above(subject: &mut Subject, object: u64) -> Result<HybridTime> {
    let now = HybridTime::from_micros(subject.wall_micros());
    let asked = accept(subject.names, object, entries::tombstone(object, now), ShardSource::NoData);
    debug_assert!(matches!(&asked, DriveRequest::Accept(_)));
    let (slot, _) = subject.ask(asked);
    subject.flush();
    let answer = slot.lock().expect("nobody panics with it").take();
    match answer {
        Some(Ok(_)) => Ok(now),
        Some(Err(DriveError::Refused { refusal, .. })) => match refusal.winner() {
            Some(winner) => Ok(winner.time),
            None => bail!("a delete was refused: {refusal}"),
        },
        Some(Err(error)) => Err(error.into()),
        None => bail!("a delete was not answered"),
    }
}
