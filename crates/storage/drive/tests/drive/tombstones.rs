//! A drive with many tombstones and repair records, as while another drive of its set is offline.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_drive::{
    DriveOptions,
    device::sim::SimDisk,
    drive::run_jobs,
    lsm::{base::REMOVED_MAX, manifest::ManifestStore, runs::RunMeta},
};
use holdfast_drive_api::{
    DigestInput, DriveError, DriveReply, DriveRequest, DriveResult, Install, ListIndex,
    ListPending, MemberReply, MemberRequest, PendingKind, Scan, ScanPage, Scope, Settle,
    ShardSource,
};
use holdfast_register::{HolderMask, Recheck, Refusal};
use holdfast_types::{
    BucketId, BucketStamp, Entry, EntryKind, Geometry, Keyspace, OperationId, ShardIndex,
    VersionId,
    seam::{Random, SeededRandom},
};

use crate::rig::*;

/// A drive whose records are soon in sorted runs, and the last ballot used.
pub struct Subject {
    pub rig: Rig,
    pub ballots: u64,
    /// Whether background jobs run.
    pub is_tended: bool,
}

/// The live names that a scan found, and what that cost.
#[derive(Default)]
pub struct Listed {
    pub names: Vec<Bytes>,
    pub requests: usize,
    pub pages_read: usize,
}

fn name(n: u64) -> String {
    format!("q/{n:07}")
}

pub fn live_scan(start: Bytes, limit: u32) -> Scan {
    Scan {
        scope: scope(),
        space: Keyspace::Object,
        start,
        end: None,
        limit,
        metadata: false,
        skip_deleted: true,
        skip_markers: false,
        rollup: None,
        versions_from: None,
        digest: false,
    }
}

impl Subject {
    pub fn new() -> Self {
        let options = DriveOptions { memtable_bytes_max: 256 << 10, ..options() };
        Self {
            rig: Rig::with(std::sync::Arc::new(SimDisk::new(1 << 30)), options),
            ballots: 0,
            is_tended: true,
        }
    }

    pub fn send(&mut self, request: DriveRequest) {
        self.rig.drive.handle(request, Box::new(|result| assert!(result.is_ok(), "{result:?}")));
        self.rig.look_up();
    }

    /// Writes and settles an entry that two of the set's three drives hold.
    pub fn write(&mut self, name: &str, kind: EntryKind) {
        self.ballots += 1;
        let entry = Entry { kind, ..entry(self.ballots, Geometry::EMPTY) };
        self.send(DriveRequest::Accept(Box::new(accept(name, entry, ShardSource::NoData))));
        self.settle(name, self.ballots, 0b011);
        if self.ballots.is_multiple_of(200) {
            match self.is_tended {
                true => run_jobs(&mut self.rig.drive),
                false => self.rig.drive.flush(),
            }
        }
    }

    fn settle(&mut self, name: &str, ballot: u64, holders: u16) {
        self.send(DriveRequest::Settle(Settle {
            scope: scope(),
            key: key(name),
            version: VersionId::NULL,
            operation: OperationId(ballot.into()),
            holders: HolderMask(holders),
            set_size: 3,
        }));
    }

    fn page(&mut self, start: Bytes, limit: u32, listed: &mut Listed) -> ScanPage {
        self.scan(live_scan(start, limit), listed)
    }

    pub fn scan(&mut self, scan: Scan, listed: &mut Listed) -> ScanPage {
        let (sender, receiver) = std::sync::mpsc::channel();
        let drive = &mut self.rig.drive;
        drive.handle(DriveRequest::Scan(scan), Box::new(move |reply| sender.send(reply).unwrap()));
        while let Some(job) = drive.take_load_jobs().pop() {
            listed.pages_read += 1;
            drive.on_loaded(job.run());
        }
        drive.flush();
        listed.requests += 1;
        let Ok(Ok(DriveReply::Page(page))) = receiver.try_recv() else { panic!("no page") };
        *page
    }

    /// Lists the bucket, and checks that the pages name the `deleted` keys, and no live one, as
    /// skipped (INV-LIST-3).
    fn list(&mut self, limit: u32, deleted: &BTreeSet<Bytes>) -> Listed {
        let mut listed = Listed::default();
        let mut start = Some(Bytes::new());
        while let Some(from) = start {
            let page = self.page(from.clone(), limit, &mut listed);
            let is_skipped = |name: &Bytes| page.skipped.iter().any(|range| range.holds(name));
            let behind_last = page.keys.last().map(|key| [&key.name[..], &[0]].concat().into());
            start = page.next.clone().or(behind_last).filter(|_| page.more);
            assert_eq!(start.is_some(), page.more, "a page says where the next one begins");
            let is_covered = |name: &&Bytes| start.as_ref().is_none_or(|next| *name < next);
            assert!(deleted.range(from..).take_while(is_covered).all(is_skipped));
            assert!(!page.keys.iter().any(|key| is_skipped(&key.name)));
            listed.names.extend(page.keys.iter().map(|key| key.name.clone()));
        }
        listed
    }

    fn new_repairs(&mut self) -> Vec<Bytes> {
        let kind = PendingKind::NewRepairs;
        let list = ListPending { kind, age_micros: 0, after: None, limit: 10 };
        let listed = self.rig.call(DriveRequest::ListPending(list));
        let Ok(DriveReply::Pending(items)) = listed else { panic!("{listed:?}") };
        items.into_iter().map(|item| item.key.name).collect()
    }

    fn install(&mut self, name: &str, ballot: u64, recheck: Option<Recheck>) -> DriveResult {
        self.rig.call(DriveRequest::Install(Box::new(Install {
            scope: scope(),
            key: key(name),
            version: VersionId::NULL,
            entry: entry(ballot, Geometry::EMPTY),
            shard: ShardIndex(0),
            source: ShardSource::NoData,
            holders: HolderMask(0b111),
            recheck,
        })))
    }

    /// Writes the memtable to a run, and drops any merge that is due.
    pub fn checkpoint_without_merging(&mut self) {
        self.rig.drive.begin_checkpoint();
        for _ in 0..4 {
            self.rig.drive.flush();
            for job in self.rig.drive.tick().into_iter().filter(|job| job.name != "merge runs") {
                self.rig.drive.job_done(job.run());
            }
            self.rig.look_up();
        }
    }

    fn runs(&self) -> Vec<RunMeta> {
        ManifestStore::open(self.rig.disk.clone(), DRIVE).unwrap().1.runs
    }

    /// Deletes the keys with these numbers, and purges them once their tombstones are in a run.
    fn purge_from_runs(&mut self, numbers: std::ops::Range<u64>) {
        let first = self.ballots + 1;
        numbers.clone().for_each(|n| self.write(&name(n), EntryKind::Tombstone));
        self.checkpoint_without_merging();
        for (n, ballot) in numbers.zip(first..) {
            self.send(purge(&name(n), ballot));
            if n.is_multiple_of(200) {
                self.rig.drive.flush();
            }
        }
        self.checkpoint_without_merging();
    }

    fn delete_and_purge(&mut self, name: &str) {
        self.write(name, EntryKind::Tombstone);
        self.rig.call(purge(name, self.ballots)).unwrap();
    }
}

/// The work of finding one key does not grow with the tombstones before it, not even for the first
/// list; after a restart only the first list reads them. The test counts requests and pages read
/// behind 2,000 and 20,000 tombstones.
#[test]
fn listing_behind_tombstones_takes_constant_work() {
    let mut subject = Subject::new();
    subject.write("z", EntryKind::Put);
    let mut deleted = BTreeSet::<Bytes>::new();
    let assert_cheap = |listed: Listed| {
        assert_eq!(listed.names, ["z"]);
        let Listed { requests, pages_read, .. } = listed;
        assert!(requests == 1 && pages_read <= 6, "{requests} requests, {pages_read} pages");
    };
    for span in [0..2_000, 2_000..20_000] {
        for n in span {
            subject.write(&name(n), EntryKind::Put);
            subject.write(&name(n), EntryKind::Tombstone);
            deleted.insert(name(n).into());
        }
        assert_cheap(subject.list(16, &deleted));
    }
    subject.rig.drive.flush();
    subject.rig.reopen();
    let cold = subject.list(16, &deleted);
    assert!(cold.names == ["z"] && cold.requests > 1, "one request does a limited share");
    assert_cheap(subject.list(16, &deleted));
    for n in (0..20_000).step_by(1_999) {
        subject.write(&name(n), EntryKind::Put);
        deleted.remove(name(n).as_bytes());
        assert_eq!(subject.list(16, &deleted).names, [name(n).as_str(), "z"]);
        subject.write(&name(n), EntryKind::Tombstone);
        deleted.insert(name(n).into());
        assert_cheap(subject.list(16, &deleted));
    }
}

/// A drive with the default memtable, whose background jobs the test runs.
fn untended() -> Subject {
    Subject { rig: Rig::sim().1, ballots: 0, is_tended: false }
}

/// Purged keys stayed in the runs until a merge reached the oldest run, and the first listing after
/// each restart read all of them.
#[test]
fn purged_keys_are_merged_away_above_a_large_old_run() {
    let mut subject = untended();
    for n in 0..500 {
        subject.ballots += 1;
        let metadata = vec![0; 16 << 10].into();
        let entry = Entry { metadata, ..entry(subject.ballots, Geometry::EMPTY) };
        // On both sides of the purged keys, so that only the filter can exclude those.
        let name = format!("{}/{n}", ["a", "z"][n % 2]);
        subject.send(DriveRequest::Accept(Box::new(accept(&name, entry, ShardSource::NoData))));
        subject.settle(&name, subject.ballots, 0b111);
        subject.rig.drive.flush();
    }
    subject.checkpoint_without_merging();
    let old = subject.runs();
    subject.purge_from_runs(0..3_000);
    subject.rig.reopen();
    run_jobs(&mut subject.rig.drive);
    assert_eq!(subject.runs(), old, "only the old run is left, and it was not rewritten");
    subject.rig.reopen();
    let mut listed = Listed::default();
    assert_eq!(subject.page("q/".into(), 1, &mut listed).keys[0].name, "z/1");
    assert_eq!(listed.pages_read, 1);
}

/// Every kind of scan does a limited share of work behind removed keys that no merge has dropped,
/// finds what is behind them, and a listing reads them only once.
#[test]
fn scans_are_bounded_behind_purged_keys() {
    const PURGED: usize = 4 * REMOVED_MAX;
    let mut subject = untended();
    subject.write("z", EntryKind::Put);
    subject.purge_from_runs(0..PURGED as u64);
    subject.write("zz", EntryKind::Tombstone);
    for (skip_deleted, all_versions) in [(false, false), (false, true), (true, true), (true, false)]
    {
        subject.rig.drive.flush();
        subject.rig.reopen();
        let versions_from = all_versions.then_some(VersionId::NULL);
        let mut listed = Listed::default();
        let mut start = Bytes::new();
        let page = loop {
            let scan = Scan { skip_deleted, versions_from, ..live_scan(start, 1) };
            let page = subject.scan(scan, &mut listed);
            let Some(next) = page.next.clone().filter(|_| page.keys.is_empty()) else { break page };
            start = next;
        };
        assert_eq!(page.keys[0].name, "z");
        assert!((4..=5).contains(&listed.requests), "{} requests", listed.requests);
    }
    let mut listed = Listed::default();
    assert_eq!(subject.page(Bytes::new(), 1, &mut listed).keys[0].name, "z");
    assert_eq!(listed.pages_read, 1);

    let list = ListIndex { scope: scope(), start: Bytes::from_static(&[1]), end: None, limit: 9 };
    let listed = subject.rig.call(DriveRequest::Member(MemberRequest::ListIndex(list)));
    let Ok(DriveReply::Member(MemberReply::Index(page))) = listed else { panic!("{listed:?}") };
    assert!(page.lines.is_empty() && page.next.is_some());
    let list = ListPending { kind: PendingKind::Tombstones, age_micros: 0, after: None, limit: 9 };
    let listed = subject.rig.call(DriveRequest::ListPending(list));
    assert!(matches!(&listed, Ok(DriveReply::Pending(items)) if items.len() == 1), "{listed:?}");
}

/// Skipping never hides a live key. Random spans of keys are written and deleted, and each list is
/// compared with a set of the live names.
#[test]
fn a_scan_that_skips_shows_exactly_the_live_keys() {
    let random = SeededRandom::new(7);
    let below = |bound: u64| random.next_u64() % bound;
    let mut subject = Subject::new();
    let mut live = BTreeSet::<Bytes>::new();
    let mut deleted = BTreeSet::<Bytes>::new();
    for round in 0..120 {
        let first = below(4_000);
        let (kind, count, from, to) = match below(3) {
            0 => (EntryKind::Tombstone, below(700), &mut live, &mut deleted),
            _ => (EntryKind::Put, 1 + below(12), &mut deleted, &mut live),
        };
        for n in first..first + count {
            subject.write(&name(n), kind);
            from.remove(name(n).as_bytes());
            to.insert(Bytes::from(name(n)));
        }
        let limit = [1, 16, 1_000][below(3) as usize];
        assert!(subject.list(limit, &deleted).names.iter().eq(&live), "round {round}");
    }
}

/// The short path returns the keys of the general one, and their digest (INV-LIST-4). The test
/// reads random pages over runs and memtables, some of them cut by the size of their metadata. A
/// scan that keeps tombstones always takes the general path.
#[test]
fn plain_pages_and_their_digests_agree_with_the_general_path() {
    let random = SeededRandom::new(11);
    let below = |bound: u64| random.next_u64() % bound;
    let mut subject = Subject::new();
    let mut listed = Listed::default();
    let mut cut_by_size = 0;
    for round in 0..120 {
        for _ in 0..20 {
            subject.ballots += 1;
            let name = format!("{}\0", name(below(900)));
            let metadata = vec![0; below(6_000) as usize].into();
            let entry = Entry { metadata, ..entry(subject.ballots, Geometry::EMPTY) };
            subject.send(DriveRequest::Accept(Box::new(accept(&name, entry, ShardSource::NoData))));
            if below(10) > 0 {
                subject.settle(&name, subject.ballots, 0b111);
            }
        }
        let has_tombstones = round >= 90;
        if has_tombstones {
            subject.write(&name(below(900)), EntryKind::Tombstone);
        }
        run_jobs(&mut subject.rig.drive);
        let limit = [1, 64, 1_001][round % 3];
        let scan = Scan { metadata: below(4) > 0, ..live_scan(name(below(900)).into(), limit) };
        let full = subject.scan(scan.clone(), &mut listed);
        let short = subject.scan(Scan { digest: true, ..scan.clone() }, &mut listed);
        let digest = xxhash_rust::xxh3::xxh3_128(DigestInput::of(&full.keys).bytes()).to_be_bytes();
        assert_eq!((short.digest, short.more), (Some(digest), full.more), "round {round}");
        if !has_tombstones {
            let general = subject.scan(Scan { skip_deleted: false, ..scan }, &mut listed);
            assert!(full == general, "round {round}");
            cut_by_size += usize::from(full.more && full.keys.len() < limit as usize);
        }
    }
    assert!(cut_by_size > 0 && listed.pages_read > 0);
}

/// A repair record is listed as new once, and again only when there is more to repair.
#[test]
fn new_repairs_are_listed_once() {
    let mut subject = Subject::new();
    for name in ["a", "b", "healed"] {
        subject.write(name, EntryKind::Put);
    }
    subject.settle("healed", 3, 0b111);
    assert_eq!(subject.new_repairs(), ["a", "b"]);
    subject.settle("a", 1, 0b011);
    assert!(subject.new_repairs().is_empty());
    subject.write("b", EntryKind::Put);
    assert_eq!(subject.new_repairs(), ["b"]);
}

/// An entry below the purge floor is installed only at the end of a recheck that no purge of its
/// register and no restart has interrupted (INV-PURGE-2).
#[test]
fn a_recheck_installs_below_the_purge_floor() {
    let mut subject = Subject::new();
    subject.ballots = 10;
    subject.delete_and_purge("other");
    let begin = Some(Recheck::Begin(OperationId(77)));
    let done = Some(Recheck::Done(OperationId(77)));
    let is_purged = |result: DriveResult| {
        matches!(result, Err(DriveError::Refused { refusal: Refusal::Purged { .. }, .. }))
    };
    assert!(is_purged(subject.install("kept", 1, done)), "it was never begun");
    assert!(is_purged(subject.install("kept", 1, begin)));
    assert!(is_purged(subject.install("deleted", 2, begin)));
    assert!(is_purged(subject.install("restarted", 3, begin)));
    subject.delete_and_purge("deleted");
    assert!(is_purged(subject.install("deleted", 2, done)));
    assert!(is_purged(subject.install("kept", 1, None)));
    assert!(subject.install("kept", 1, done).is_ok());
    subject.rig.reopen();
    assert!(is_purged(subject.install("restarted", 3, done)));
    assert_eq!(subject.rig.drive.facts().registers, 1);
}

/// Buckets that were deleted long ago do not delay the erasure of another one after a restart. Each
/// of them once took three ticks. The test has 3,000, on both sides of a live bucket and the new
/// one.
#[test]
fn old_deleted_buckets_do_not_delay_erasure() {
    let mut subject = Subject::new();
    let scope_of = |bucket| Scope { bucket, ..scope() };
    let delete = |id| DriveRequest::InstallBucket(scope_of(BucketStamp::gone(BucketId(id))));
    subject.write("kept", EntryKind::Put);
    let mut doomed = accept("k", entry(9, Geometry::EMPTY), ShardSource::NoData);
    doomed.scope = scope_of(BucketStamp { id: BucketId(2_000), ..BUCKET });
    doomed.key.bucket = BucketId(2_000);
    subject.send(DriveRequest::Accept(Box::new(doomed)));
    for id in (1..=3_000).filter(|id| *id != BUCKET.id.0) {
        subject.send(delete(id));
    }
    subject.rig.drive.flush();
    subject.rig.reopen();
    assert_eq!(subject.rig.drive.facts().registers, 2);
    for _ in 0..3 {
        drop(subject.rig.drive.tick());
        subject.rig.look_up();
    }
    assert_eq!(subject.rig.drive.facts().registers, 1);
    assert_eq!(subject.rig.read("kept").0.registers.len(), 1);
}
