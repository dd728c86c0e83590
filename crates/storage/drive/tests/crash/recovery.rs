//! Crashes, corruption and recovery in a sequence, and the comparison with the model.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use holdfast_drive::{
    Drive, DriveFault,
    device::{BLOCK, sim::InjectedFault},
    index::MemoryMedium,
    volume::VolumeSizes,
};
use holdfast_drive_api::{
    Accept, CorruptRange, DriveReply, DriveRequest, DriveResult, Filled, Issue, MemberReply,
    MemberRequest, Read, Scope, Settle, ShardRead, ShardSource, scrub::ScrubPhase,
};
use holdfast_register::{HolderMask, KeyExtent, ShardStatus};
use holdfast_types::{
    DriveState, EntryKind, Geometry, OperationId, RegisterKey, ScrubOrder, SetEpoch, SetIndex,
    VersionId,
};

use crate::{
    model::Model,
    world::{BUCKET, DRIVE, Plan, RESERVE, SHARD, World, options},
};

/// The shards that were moved between volumes. This total over all sequences, like the following
/// ones, lets the tests check that they reach these cases.
pub static MOVED: AtomicU64 = AtomicU64::new(0);
/// The volumes that were removed.
pub static VOLUMES_GONE: AtomicU64 = AtomicU64::new(0);
/// The crashes at which the disk had holes.
pub static WITH_HOLES: AtomicU64 = AtomicU64::new(0);
/// The log segments that were removed.
pub static SEGMENTS_GONE: AtomicU64 = AtomicU64::new(0);
/// The recoveries that found a scrub pass in progress.
pub static SCRUBS: AtomicU64 = AtomicU64::new(0);
/// The audits after corruption in a run.
pub static RECOUNTED: AtomicU64 = AtomicU64::new(0);

impl World {
    /// Ends the process, with or without a power cut.
    pub fn fall(&mut self) {
        if let Some(drive) = self.drive.take() {
            let reclaimed = drive.reclaimed();
            MOVED.fetch_add(reclaimed.shards, Ordering::Relaxed);
            VOLUMES_GONE.fetch_add(reclaimed.volumes, Ordering::Relaxed);
            SEGMENTS_GONE.fetch_add(reclaimed.segments, Ordering::Relaxed);
            let facts = drive.facts();
            // Nothing tampers with an open index, so sampling must find no fault (INV-INDEX-1).
            let hurt = self.plan == Plan::Corruption || self.disk.is_off();
            let hurt = hurt || facts.state == DriveState::Faulty;
            assert!(hurt || facts.index_faults == 0, "seed {}: the index is accused", self.seed);
        }
        assert_eq!(self.disk.written_holes(), 0, "seed {}: INV-VOL-5", self.seed);
        WITH_HOLES.fetch_add(u64::from(self.disk.hole_bytes() > 0), Ordering::Relaxed);
        self.batch = None;
        self.outcome = None;
        self.jobs.clear();
        self.job_outcomes.clear();
        self.check_answers();
        self.answers = Arc::default();
        let killed_only = !self.disk.is_off() && self.one_in(3);
        if !killed_only {
            self.disk.crash(&self.random);
        }
        self.disk.plan_nothing();
        if self.one_in(5) {
            self.medium = MemoryMedium::default();
        }
        if self.plan == Plan::Crashes && self.one_in(3) {
            self.spoil_pages();
        }
    }

    /// Makes the pages that both manifests reference unreadable. The drive must rebuild their
    /// contents at any start (INV-MANIFEST-2).
    fn spoil_pages(&self) {
        for pages in ["manifest/pages", "manifest/segments"] {
            let len = self.disk.len_of(pages).unwrap_or(0);
            (0..len).step_by(BLOCK).for_each(|at| self.disk.make_sector_unreadable(pages, at));
        }
    }

    pub fn open(&self) -> Result<Drive, DriveFault> {
        let disk = Arc::new(self.disk.clone());
        let mut options = options(&self.medium);
        if self.plan == Plan::Holes {
            options.volumes = VolumeSizes { first: 1 << 20, max: 1 << 20, reserve: RESERVE };
        }
        Drive::open(disk, options, Arc::new(self.clock.clone()))
    }

    /// Opens the drive, possibly with a power cut during the opening, and compares it with the
    /// model.
    pub fn recover(&mut self) {
        // Move past the promise ceiling of the previous incarnation.
        self.clock.advance_micros(11_000_000);
        if self.plan != Plan::Corruption && self.one_in(4) {
            self.disk.plan(self.below(12), InjectedFault::PowerOff);
        }
        let drive = loop {
            match self.open() {
                Ok(drive) => break drive,
                Err(_) if self.disk.is_off() => self.disk.crash(&self.random),
                Err(error) => panic!("seed {}: {error}", self.seed),
            }
        };
        self.disk.plan_nothing();
        self.drive = Some(drive);
        let states = std::mem::take(&mut self.states);
        let mut differences = Vec::new();
        // Try the oldest state first, because a read with a newer bucket epoch would install it.
        for (at, state) in states.into_iter().enumerate().skip(self.acknowledged) {
            self.states = vec![state];
            match self.compare() {
                Ok(()) => return self.settle_in(),
                Err(difference) => differences.push(format!("{at}: {difference}")),
            }
        }
        let (seed, acknowledged) = (self.seed, self.acknowledged);
        panic!("seed {seed}: acknowledged {acknowledged}, but: {differences:#?}");
    }

    pub fn settle_in(&mut self) {
        self.acknowledged = 0;
        self.accepted_at.clear();
        self.expected.clear();
        self.uploads.clear();
        self.past.retain(|accept| !matches!(accept.source, ShardSource::Upload(_)));
        let seed = self.seed;
        let drive = self.drive();
        let audit = drive.audit().and_then(|()| drive.audit_blocks());
        audit.unwrap_or_else(|cause| panic!("seed {seed}: audit: {cause}"));
        let scrub = drive.scrub_status();
        let whole = scrub.last.is_none_or(|last| last.is_complete());
        assert!(whole && scrub.pass.found == 0, "seed {seed}: nothing is rotten: {scrub:?}");
        SCRUBS.fetch_add(u64::from(scrub.phase != ScrubPhase::Idle), Ordering::Relaxed);
        let view = self.call_read(&RegisterKey::object(BUCKET, &b"untouched"[..]));
        let now = self.now();
        self.states[0].restart(view.expect("the epoch is the drive's").promise, now);
        // Only a key with versions shows their bound. Without one, no old write may create one.
        match Self::keys().into_iter().find(|key| self.model().has_versions(key)) {
            Some(key) => {
                self.states[0].common_bound = self.call_read(&key).expect("it was read").promise;
            }
            None => self.past.retain(|accept| accept.version.is_null()),
        }
    }

    pub fn call_read(&mut self, key: &RegisterKey) -> Result<holdfast_register::KeyView, String> {
        let scope = self.current_scope();
        let read =
            Read { scope, key: key.clone(), extent: KeyExtent::Front, inline: false, known: None };
        let slot = Arc::new(Mutex::new(None));
        let filled = slot.clone();
        let done = Box::new(move |result| *filled.lock().unwrap() = Some(result));
        self.drive().handle(DriveRequest::Read(read), done);
        self.look_up();
        self.drive().flush();
        let answer = slot.lock().unwrap().take();
        match answer {
            Some(Ok(DriveReply::View { view, .. })) => Ok(view),
            other => Err(format!("{other:?}")),
        }
    }

    /// Whether the drive shows exactly the state of the model.
    pub fn compare(&mut self) -> Result<(), String> {
        let state = self.model().clone();
        let facts = self.drive().durable_facts();
        let used: u64 = state.shards.values().map(|shard| shard.len() as u64).sum();
        let have = (facts.registers, facts.used_bytes, facts.purge_floor);
        let want = (state.registers(), used, state.purge_floor);
        if have != want {
            return Err(format!("registers, bytes, purge floor: {have:?}, not {want:?}"));
        }
        for key in Self::keys() {
            let view = self.call_read(&key)?;
            if view.registers != state.registers_of(&key) {
                return Err(format!("{key:?}: {:?}", view.registers));
            }
        }
        for (operation, shard) in &state.shards {
            match self.read_shard(*operation, shard.len()) {
                Ok(bytes) if bytes == *shard => {}
                other => return Err(format!("shard of {operation}: {:?}", other.err())),
            }
        }
        Ok(())
    }

    pub fn read_shard(&mut self, operation: OperationId, len: usize) -> Result<Bytes, String> {
        // The inverse of `encode`: every block has 16 bytes of checksum.
        let size = len as u64 - (len as u64).div_ceil(8192) * 16;
        let geometry = Geometry { data_shards: 1, total_shards: 1, block_bytes: 8192, size };
        let read = ShardRead {
            drive: DRIVE,
            scope: self.drive_scope(),
            operation,
            shard: SHARD,
            geometry,
            first_block: 0,
            block_count: geometry.stripe_count(),
            verify: false,
            excerpt: None,
            flow: Default::default(),
        };
        let slot = Arc::new(Mutex::new(None));
        let filled = slot.clone();
        let done = Box::new(move |reader| *filled.lock().unwrap() = Some(reader));
        self.drive().open_shard(&read, done);
        self.look_up();
        // A recount's change to the location may not be durable yet.
        self.drive().flush();
        let reader = slot.lock().unwrap().take().expect("nothing waits after recovery");
        let reader = reader.map_err(|e| e.to_string())?;
        reader.read(0, read.block_count).map_err(|e| e.to_string())
    }

    /// Closes the drive cleanly, and then flips a bit, makes a sector unreadable or loses a file.
    /// Checks that replies are correct or errors across restarts, checkpoints and merges, and that
    /// a corrupt run never keeps the drive from opening.
    pub fn corrupt_at_random(&mut self) {
        self.drive().flush();
        self.drive = None;
        let truth = self.model().clone();
        // Inject only one fault. A corrupt last batch looks like a torn one, which is harmless only
        // because the last batch of a drive that was just opened changes nothing.
        let all = self.disk.files();
        let runs: Vec<String> = all.iter().filter(|path| path.ends_with(".run")).cloned().collect();
        let in_runs = !runs.is_empty() && self.one_in(2);
        let files = if in_runs { runs } else { all };
        let path = &files[self.below(files.len() as u64) as usize];
        let len = self.disk.len_of(path).unwrap_or(0);
        if len > 0 {
            // Most files are mostly zeros, with their data at the start.
            let reach = if self.one_in(2) { len } else { len.min(8192) };
            match self.below(12) {
                bit @ 0..8 => self.disk.flip_bits(path, self.below(reach), 1 << bit),
                8..11 => self.disk.make_sector_unreadable(path, self.below(reach)),
                _ => self.disk.lose(path),
            }
        }
        for last in [false, false, true] {
            self.clock.advance_micros(11_000_000);
            let opened = self.open();
            if let (Err(fault), true) = (&opened, in_runs) {
                panic!("seed {}: a rotten run keeps the drive from opening: {fault}", self.seed);
            }
            let Ok(drive) = opened else { return };
            self.drive = Some(drive);
            for _ in 0..2 {
                self.compare_what_is_answered(&truth, !in_runs);
                self.drive().begin_checkpoint();
                self.background();
            }
            if in_runs && last {
                self.is_known_again();
            }
            self.drive = None;
        }
    }

    /// Checks that the drive rebuilds locations and pending items by itself (INV-FILL-2). Then
    /// fills the ranges of registers with nothing, and checks that the audits pass and no range is
    /// left.
    fn is_known_again(&mut self) {
        let seed = self.seed;
        for epoch in 1.. {
            // A small corrupt block may not have been read yet. The audit reads everything up to
            // the first one, so each round finds the next.
            let _ = self.drive().audit();
            self.background();
            let ranges = self.ranges();
            let silent = ranges.iter().any(|range| range.is_silent() && !range.is_of_registers());
            assert!(!silent, "seed {seed}: {ranges:?}");
            if !ranges.iter().any(CorruptRange::is_hidden) {
                break;
            }
            let (epoch, membership) = (SetEpoch(epoch), Bytes::from_static(b"members"));
            let issue = Issue { set: SetIndex(0), epoch, membership };
            let filled = self.ask_member(MemberRequest::Fill(issue));
            assert_eq!(filled, Ok(DriveReply::Done), "seed {seed}");
            let ranges = self.ranges();
            let filled = self.ask_member(MemberRequest::Filled(Filled { epoch, ranges }));
            assert_eq!(filled, Ok(DriveReply::Done), "seed {seed}");
        }
        self.background();
        if !self.ranges().is_empty() {
            self.delete_objects_without_shards();
            self.background();
        }
        if self.drive().audit().is_err_and(|cause| cause.starts_with("what the scrub owes")) {
            self.pass_ends_incomplete();
        }
        for _ in 0..2 {
            self.background();
            let audit = self.drive().audit().and_then(|()| self.drive().audit_blocks());
            audit.unwrap_or_else(|cause| panic!("seed {seed}: after rot: {cause}"));
            assert_eq!(self.ranges(), [], "seed {seed}");
            self.drive = None;
            self.drive = Some(self.open().unwrap_or_else(|error| panic!("seed {seed}: {error}")));
        }
        RECOUNTED.fetch_add(1, Ordering::Relaxed);
    }

    /// A drive keeps its unlocated shards for as long as an entry needs one (INV-FILL-2).
    fn delete_objects_without_shards(&mut self) {
        let model = self.model().clone();
        for (key, state) in &model.keys {
            for (version, register) in &state.registers {
                let mut named = register.entries.iter().flat_map(|it| it.entry.data_operations());
                let is_readable = |operation| {
                    let shard = model.shards.get(&operation);
                    shard.is_some_and(|shard| self.read_shard(operation, shard.len()).is_ok())
                };
                if !named.all(is_readable) {
                    self.delete(key, *version);
                    // Without checkpoints, the deletes fill the memtable and are refused.
                    self.background();
                }
            }
        }
    }

    fn delete(&mut self, key: &RegisterKey, version: VersionId) {
        self.clock.advance_micros(20_000_000);
        let operation = self.fresh_operation();
        let entry = self.entry(EntryKind::Tombstone, Geometry::EMPTY, operation);
        let scope = self.drive_scope();
        let source = ShardSource::NoData;
        let key = key.clone();
        let holders = HolderMask::full(1);
        let settle = Settle { scope, key: key.clone(), version, operation, holders, set_size: 1 };
        let accept = Accept { scope, key, version, entry, shard: SHARD, source, guard: None };
        for request in [DriveRequest::Accept(Box::new(accept)), DriveRequest::Settle(settle)] {
            self.call(request).unwrap_or_else(|error| panic!("seed {}: {error}", self.seed));
        }
    }

    /// The scope with the set epoch that the drive has adopted.
    fn drive_scope(&mut self) -> Scope {
        let set_epoch = self.drive().durable_facts().set_epoch;
        Scope { set_epoch, ..self.current_scope() }
    }

    /// Checks that the current pass ends as incomplete (INV-SCRUB-1). Its ledger may be wrong,
    /// because a run was corrupted during the pass.
    fn pass_ends_incomplete(&mut self) {
        let (seed, pass) = (self.seed, self.drive().scrub_status().pass.pass);
        self.drive().handle(DriveRequest::Scrub(ScrubOrder::Resume), Box::new(|_| ()));
        for _ in 0..100 {
            self.clock.advance_micros(1_000_000);
            self.background();
            if let Some(last) = self.drive().scrub_status().last.filter(|last| last.pass == pass) {
                assert!(!last.is_complete(), "seed {seed}: {last:?}");
                return;
            }
        }
        panic!("seed {seed}: the pass does not end: {:?}", self.drive().scrub_status());
    }

    fn ranges(&mut self) -> Vec<CorruptRange> {
        match self.ask_member(MemberRequest::Ranges) {
            Ok(DriveReply::Member(MemberReply::Ranges(ranges))) => ranges,
            other => panic!("seed {}: {other:?}", self.seed),
        }
    }

    fn ask_member(&mut self, request: MemberRequest) -> DriveResult {
        self.call(DriveRequest::Member(request))
    }

    fn call(&mut self, request: DriveRequest) -> DriveResult {
        let slot = Arc::new(Mutex::new(None));
        let filled = slot.clone();
        let done = Box::new(move |result| *filled.lock().unwrap() = Some(result));
        self.drive().handle(request, done);
        self.look_up();
        self.drive().flush();
        let answer = slot.lock().unwrap().take();
        answer.expect("what it rests on is durable")
    }

    /// Runs a fixed number of ticks with their jobs and lookups. A tick without jobs does not mean
    /// that the work is done, because a lookup may be pending.
    fn background(&mut self) {
        for _ in 0..40 {
            let jobs = self.drive().tick();
            self.drive().flush();
            for job in jobs {
                let outcome = job.run();
                self.drive().job_done(outcome);
            }
            self.look_up();
        }
    }

    /// Checks that every successful read agrees with `truth`, except that a shard may be `Missing`.
    ///
    /// That is allowed if `corrupt_shards` is set, because a move may have found the shard corrupt.
    /// It is also allowed if a shard of the entry is unreadable: its location was lost, or a
    /// recount found that a part never arrived.
    fn compare_what_is_answered(&mut self, truth: &Model, corrupt_shards: bool) {
        let read = |(operation, shard): (&OperationId, &Bytes)| {
            self.read_shard(*operation, shard.len()).is_ok().then_some(*operation)
        };
        let readable: Vec<OperationId> = truth.shards.iter().filter_map(read).collect();
        for key in Self::keys() {
            if let Ok(view) = self.call_read(&key) {
                let mut known = truth.registers_of(&key);
                for (version, register) in &view.registers {
                    let held = known.get_mut(version).into_iter().flat_map(|r| &mut r.entries);
                    for (known, said) in held.zip(&register.entries) {
                        let named = known.entry.data_operations();
                        let may =
                            corrupt_shards || named.into_iter().any(|op| !readable.contains(&op));
                        if may && said.shard == ShardStatus::Missing {
                            known.shard = ShardStatus::Missing;
                        }
                    }
                }
                assert_eq!(view.registers, known, "seed {}", self.seed);
            }
        }
        for (operation, shard) in &truth.shards {
            if let Ok(bytes) = self.read_shard(*operation, shard.len()) {
                assert_eq!(bytes, *shard, "seed {}", self.seed);
            }
        }
    }
}
