//! `--purged`: what a listing costs after a restart, behind many purged keys and behind none.

use std::{fmt, time::Instant};

use anyhow::{Result, bail};
use bytes::Bytes;
use holdfast_drive_api::{Accept, DriveReply, DriveRequest, Purge, Scan, Settle, ShardSource};
use holdfast_register::HolderMask;
use holdfast_types::{Entry, HybridTime, Keyspace, RegisterKey, ShardIndex, VersionId};

use super::{
    Args, entries,
    grow::{SET_SIZE, check},
    subject::Subject,
};

/// Requests that share a write of the log.
const GROUP: u64 = 256;

/// Listings of each prefix after the first.
const LISTINGS: usize = 1_000;

/// The cost of listing one key of a prefix.
#[derive(serde::Serialize)]
pub struct ListingCost {
    pub first_micros: f64,
    pub first_requests: u64,
    pub median_micros: f64,
}

#[derive(serde::Serialize)]
pub struct PurgedReport {
    pub purged: u64,
    pub behind_none: ListingCost,
    pub behind_purged: ListingCost,
}

/// Writes the older entries, then writes, deletes and purges a queue of `purged` keys.
pub fn run(args: &Args, purged: u64) -> Result<PurgedReport> {
    Subject::format(args)?;
    let mut subject = Subject::open(args)?;
    let began = subject.wall_micros();
    let old = args.count();
    // Each pass over the queue has ballots above those of the one before.
    let time = |pass: u64| HybridTime::from_micros(began + pass);
    let queued = |n: u64| RegisterKey::object(entries::BUCKET, format!("jobs/{n:012}"));
    let survivors = ["idle/z", "jobs/z", "warm/z"];
    send_each(&mut subject, old, |n| {
        let survivor =
            survivors.get(n as usize).map(|it| RegisterKey::object(entries::BUCKET, *it));
        write(survivor.unwrap_or_else(|| args.names().key(n)), entries::entry(n, time(0)))
    })?;
    send_each(&mut subject, purged, |n| write(queued(n), entries::entry(old + n, time(1))))?;
    send_each(&mut subject, purged, |n| write(queued(n), entries::tombstone(n, time(2))))?;
    send_each(&mut subject, purged, |n| {
        let ballot = entries::ballot(time(2));
        let version = VersionId::NULL;
        vec![DriveRequest::Purge(Purge {
            scope: entries::scope(),
            key: queued(n),
            version,
            ballot,
        })]
    })?;
    drop(subject);
    let behind_none = listing_cost(args, "idle/")?;
    Ok(PurgedReport { purged, behind_none, behind_purged: listing_cost(args, "jobs/")? })
}

/// Sends the requests for each number below `count`, and waits for the merges that follow.
fn send_each(
    subject: &mut Subject,
    count: u64,
    requests: impl Fn(u64) -> Vec<DriveRequest>,
) -> Result<()> {
    for first in (0..count).step_by(GROUP as usize) {
        let group = (first..count.min(first + GROUP)).flat_map(&requests);
        let slots = group.map(|request| subject.ask(request).0).collect();
        subject.flush();
        check(slots)?;
        subject.tend();
    }
    subject.checkpoint();
    Ok(())
}

fn write(key: RegisterKey, entry: Entry) -> Vec<DriveRequest> {
    let scope = entries::scope();
    let version = VersionId::NULL;
    let settle = Settle {
        scope,
        key: key.clone(),
        version,
        operation: entry.operation,
        holders: HolderMask::full(SET_SIZE),
        set_size: SET_SIZE,
    };
    let source = ShardSource::NoData;
    let accept = Accept { scope, key, version, entry, shard: ShardIndex(0), source, guard: None };
    vec![DriveRequest::Accept(Box::new(accept)), DriveRequest::Settle(settle)]
}

/// Restarts the drive, so that neither prefix finds its blocks in the cache.
fn listing_cost(args: &Args, prefix: &'static str) -> Result<ListingCost> {
    let subject = &mut Subject::open(args)?;
    // The first request of a process also pays for loading its code.
    list_first_key(subject, "warm/")?;
    let (first_micros, first_requests) = list_first_key(subject, prefix)?;
    let later = (0..LISTINGS).map(|_| Ok(list_first_key(subject, prefix)?.0));
    let mut later: Vec<f64> = later.collect::<Result<_>>()?;
    later.sort_by(f64::total_cmp);
    Ok(ListingCost { first_micros, first_requests, median_micros: later[LISTINGS / 2] })
}

/// The microseconds and requests until the first key of a prefix is found.
fn list_first_key(subject: &mut Subject, prefix: &'static str) -> Result<(f64, u64)> {
    let began = Instant::now();
    let mut start = Bytes::from(prefix);
    let mut requests = 0;
    loop {
        requests += 1;
        let scan = Scan {
            scope: entries::scope(),
            space: Keyspace::Object,
            start,
            end: Some(prefix.replace('/', "0").into()),
            limit: 16,
            metadata: true,
            skip_deleted: true,
            skip_markers: false,
            rollup: None,
            versions_from: None,
            digest: false,
        };
        let (DriveReply::Page(page), _) = subject.answer(DriveRequest::Scan(scan))? else {
            bail!("a scan did not return a page")
        };
        start = match (&page.keys[..], page.next) {
            ([key], _) if key.name.ends_with(b"/z") => break,
            ([], Some(next)) => next,
            _ => bail!("the listing of {prefix} is wrong"),
        };
    }
    Ok((began.elapsed().as_secs_f64() * 1e6, requests))
}

impl fmt::Display for PurgedReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { purged, behind_none, behind_purged } = self;
        writeln!(f, "purged keys  first listing (us)  its requests  later listings (us)")?;
        for (count, cost) in [(0, behind_none), (*purged, behind_purged)] {
            let ListingCost { first_micros, first_requests, median_micros } = cost;
            writeln!(
                f,
                "{count:>11}{first_micros:>20.1}{first_requests:>14}{median_micros:>21.1}"
            )?;
        }
        let first = behind_purged.first_micros / behind_none.first_micros;
        let later = behind_purged.median_micros / behind_none.median_micros;
        write!(f, "{:>11}{first:>20.2}{later:>35.2}", "ratio")
    }
}
