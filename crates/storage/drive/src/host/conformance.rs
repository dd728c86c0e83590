//! A test suite for the rules that every [`Node`] must follow, whether it reaches its drives
//! directly or over gRPC.
//!
//! If the node breaks a rule, [`Rig::check`] panics with the rule's name. The drives keep the
//! suite's data, so another run needs a later `now_micros`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::StreamExt as _;
use holdfast_drive_api::{
    Accept, DriveError, DriveReply, DriveRequest, DriveResult, Excerpt, InlineShard, Prepare, Read,
    Scan, Scope, Settle, ShardRead, ShardSource, UploadHandle, UploadTarget, Verify, node::Node,
};
use holdfast_erasure::{Salt, encode_body, open_block};
use holdfast_register::{HolderMask, KeyExtent, Refusal, ShardStatus};
use holdfast_types::{
    Ballot, DriveId, Entry, EntryKind, ErrorClass, Geometry, HybridTime, Keyspace, OperationId,
    PartList, RegisterKey, ShardIndex, VersionId, WriterId,
};

use crate::{
    device::{Disk, identity::Identity, sim::SimDisk},
    drive::Drive,
    host::supervisor::Seat,
    options::DriveOptions,
};

/// The deadline of the suite's calls. It is longer than any reply takes, and shorter than a test's
/// time limit.
const DEADLINE: Duration = Duration::from_secs(10);

/// A drive that no cluster has.
const UNKNOWN_DRIVE: DriveId = DriveId(0xdead_0000_dead);

/// The node under test, and the set and bucket that its drives belong to.
pub struct Rig {
    /// The node under test.
    pub node: Arc<dyn Node>,
    /// Its drives, at least two, all in service. Shard i of the suite's entries is on drive i.
    pub drives: Vec<DriveId>,
    /// A live bucket and the set of the drives.
    pub scope: Scope,
    /// The time on the drives' wall clock. Each run of the suite needs a later time than the last.
    pub now_micros: u64,
    /// One more drive of the node, which the suite makes hang.
    pub hanging: Hanging,
}

/// A drive on a simulated disk that can be made to hang.
pub struct Hanging {
    drive: DriveId,
    disk: SimDisk,
}

impl Hanging {
    /// Formats the drive, and returns it with the seat to add to the node.
    ///
    /// # Panics
    /// When it cannot be formatted.
    #[must_use]
    pub fn format(identity: &Identity, options: &DriveOptions) -> (Self, Seat) {
        let disk = SimDisk::new(1 << 40);
        let device: Arc<dyn Disk> = Arc::new(disk.clone());
        Drive::format(&device, identity, options).expect("a blank device");
        let path = "in memory".to_owned();
        let open = move || Ok(device.clone());
        let seat =
            Seat { path, disk: Arc::new(open), expected: Some(identity.drive), options: None };
        (Self { drive: identity.drive, disk }, seat)
    }
}

/// One version the suite writes.
struct SampleVersion {
    key: RegisterKey,
    entry: Entry,
    shards: Vec<Bytes>,
    body: Vec<u8>,
}

impl Rig {
    /// Runs the whole suite.
    ///
    /// # Panics
    /// When the node breaks a rule.
    pub async fn check(&self) {
        assert!(self.drives.len() >= 2, "the suite needs two drives");
        self.answers_come_in_order_one_a_request().await;
        self.what_was_accepted_is_read_and_scanned().await;
        self.refusals_keep_their_meaning().await;
        self.settle_is_seen().await;
        self.uploads_become_shards().await;
        self.a_suspected_shard_is_looked_at().await;
        self.a_lost_target_disturbs_nobody().await;
        self.what_is_not_there_is_an_error().await;
        self.deadlines_hold().await;
        self.a_hung_drive_holds_up_no_answers_but_its_own().await;
    }

    /// A version named `name`, whose ballot is `tick` clock ticks after the start of this run.
    fn sample(&self, name: &str, tick: u64, body_len: usize) -> SampleVersion {
        let name = format!("conformance/{}/{name}", self.now_micros);
        let key = RegisterKey::object(self.scope.bucket.id, name);
        let time = HybridTime(HybridTime::from_micros(self.now_micros).0 + tick);
        let ballot = Ballot { generation: 1, time, writer: WriterId(7) };
        let operation = OperationId(u128::from(self.now_micros) << 64 | u128::from(tick));
        let count = self.drives.len().min(16) as u8;
        let geometry = Geometry::new(1.max(count - 1), count, body_len as u64);
        let entry = Entry {
            ballot,
            order: ballot,
            operation,
            kind: EntryKind::Put,
            geometry: if body_len == 0 { Geometry::EMPTY } else { geometry },
            metadata: Bytes::from_static(b"about it"),
            parts: PartList::EMPTY,
        };
        let body: Vec<u8> = (0..body_len).map(|at| (at * 7 + tick as usize) as u8).collect();
        let salts = self.drives.iter().zip(0_u8..).take(count.into());
        let salts: Vec<Salt> = salts
            .map(|(drive, shard)| Salt { operation, drive: *drive, shard: ShardIndex(shard) })
            .collect();
        let shards = if body_len == 0 {
            vec![Bytes::new(); salts.len()]
        } else {
            encode_body(&geometry, &body, &salts)
        };
        SampleVersion { key, entry, shards, body }
    }

    fn accept(&self, sample: &SampleVersion, shard: usize, source: ShardSource) -> DriveRequest {
        DriveRequest::Accept(Box::new(Accept {
            scope: self.scope,
            key: sample.key.clone(),
            version: VersionId::NULL,
            entry: sample.entry.clone(),
            shard: ShardIndex(shard as u8),
            source,
            guard: None,
        }))
    }

    fn read(&self, sample: &SampleVersion) -> DriveRequest {
        let (scope, key) = (self.scope, sample.key.clone());
        DriveRequest::Read(Read { scope, key, extent: KeyExtent::Front, inline: true, known: None })
    }

    async fn one(&self, drive: DriveId, request: DriveRequest) -> DriveResult {
        let mut answers = self.node.call(DEADLINE, vec![(drive, request)]).await;
        assert_eq!(answers.len(), 1, "each request gets one reply");
        answers.remove(0)
    }

    /// Sends every drive an Accept with its shard of `sample` inline, and checks that it accepts.
    async fn put(&self, sample: &SampleVersion) {
        let inline = |shard: usize| ShardSource::Inline(sample.shards[shard].clone());
        let request = |shard| (self.drives[shard], self.accept(sample, shard, inline(shard)));
        let batch = (0..sample.shards.len()).map(request).collect();
        for answer in self.node.call(DEADLINE, batch).await {
            assert_eq!(answer, Ok(DriveReply::Accepted(ShardStatus::Present)), "accept inline");
        }
    }

    async fn answers_come_in_order_one_a_request(&self) {
        assert_eq!(self.node.call(DEADLINE, Vec::new()).await, [], "an empty batch");
        let sample = self.sample("order", 1, 0);
        let mut batch = Vec::new();
        for (shard, drive) in self.drives.iter().enumerate() {
            batch.push((*drive, DriveRequest::Facts));
            batch.push((*drive, self.accept(&sample, shard, ShardSource::NoData)));
            batch.push((UNKNOWN_DRIVE, DriveRequest::Facts));
            batch.push((*drive, self.read(&sample)));
        }
        let answers = self.node.call(DEADLINE, batch).await;
        assert_eq!(answers.len(), self.drives.len() * 4, "each request gets one reply");
        for (four, drive) in answers.chunks(4).zip(&self.drives) {
            let [Ok(DriveReply::Facts(facts)), accepted, unknown, Ok(read)] = four else {
                panic!("answers come in the order of their requests: {four:?}");
            };
            assert_eq!(facts.drive, *drive, "facts of the drive asked");
            assert_eq!(accepted, &Ok(DriveReply::Accepted(ShardStatus::NoData)));
            let class =
                unknown.as_ref().map_err(DriveError::class).expect_err("the drive is unknown");
            assert_eq!(class, ErrorClass::Unavailable, "a drive that is not there");
            assert_eq!(entries_of(read), [&sample.entry], "requests to one drive in order");
        }
    }

    async fn what_was_accepted_is_read_and_scanned(&self) {
        let names = ["scan/a", "scan/a/b", "scan/b"];
        let samples: Vec<_> =
            names.iter().zip(10_u64..).map(|(name, tick)| self.sample(name, tick, 5_000)).collect();
        for sample in samples.iter().rev() {
            self.put(sample).await;
        }
        for (shard, drive) in self.drives.iter().enumerate().take(samples[0].shards.len()) {
            for sample in &samples {
                let read = self.one(*drive, self.read(sample)).await.expect("read");
                assert_eq!(entries_of(&read), [&sample.entry], "what was accepted is read");
                let DriveReply::View { inline, .. } = read else { panic!("a read is a view") };
                let expected = InlineShard {
                    operation: sample.entry.operation,
                    shard: ShardIndex(shard as u8),
                    bytes: sample.shards[shard].clone(),
                };
                assert_eq!(inline, [expected], "inline shards come along when asked for");
            }
            self.scan_pages(*drive, &samples).await;
        }
    }

    async fn scan_pages(&self, drive: DriveId, samples: &[SampleVersion]) {
        let mut start = samples[0].key.name.clone();
        let end = Bytes::from([&samples[2].key.name[..], b"\0"].concat());
        for (at, sample) in samples.iter().enumerate() {
            let scan = Scan {
                scope: self.scope,
                space: Keyspace::Object,
                start,
                end: Some(end.clone()),
                limit: 1,
                metadata: true,
                skip_deleted: false,
                skip_markers: false,
                rollup: None,
                versions_from: None,
                digest: false,
            };
            let digest = DriveRequest::Scan(Scan { digest: true, ..scan.clone() });
            let digest = self.one(drive, digest).await;
            let page = self.one(drive, DriveRequest::Scan(scan)).await;
            let Ok(DriveReply::Page(page)) = page else { panic!("a scan is a page: {page:?}") };
            assert_eq!(page.keys.len(), 1, "a page has at most its limit");
            assert_eq!(page.keys[0].name, sample.key.name, "keys come in order");
            assert_eq!(page.more, at + 1 < samples.len(), "whether more follow");
            assert!(page.counts, "a healthy drive counts");
            start = [&page.keys[0].name[..], b"\0"].concat().into();
            let input = holdfast_drive_api::DigestInput::of(&page.keys);
            let expected = Some(xxhash_rust::xxh3::xxh3_128(input.bytes()).to_be_bytes());
            let expected =
                holdfast_drive_api::ScanPage { keys: Vec::new(), digest: expected, ..*page };
            assert_eq!(
                digest,
                Ok(DriveReply::Page(Box::new(expected))),
                "a digest stands for the keys"
            );
        }
    }

    async fn refusals_keep_their_meaning(&self) {
        let new = self.sample("refused", 31, 0);
        let mut old = self.sample("refused", 30, 0);
        let drive = self.drives[0];
        let accept = |sample: &SampleVersion| self.accept(sample, 0, ShardSource::NoData);
        let done = Ok(DriveReply::Accepted(ShardStatus::NoData));
        assert_eq!(self.one(drive, accept(&new)).await, done);
        assert_eq!(self.one(drive, accept(&new)).await, done, "accept is idempotent");
        let refusal = Refusal::Stale { highest: new.entry.ballot };
        let refused = Err(DriveError::Refused { drive, refusal });
        assert_eq!(self.one(drive, accept(&old)).await, refused, "the winner is named");
        let promised = Ballot { time: HybridTime(new.entry.ballot.time.0 + 8), ..new.entry.ballot };
        let prepare = Prepare {
            extent: KeyExtent::Front,
            scope: self.scope,
            key: new.key.clone(),
            ballot: promised,
            since: new.entry.ballot.time,
            inline: false,
        };
        let view =
            self.one(drive, DriveRequest::Prepare(Box::new(prepare))).await.expect("promise");
        assert_eq!(entries_of(&view), [&new.entry], "a promise tells what is held");
        old.entry.ballot.time = HybridTime(promised.time.0 - 1);
        let refusal = Refusal::Promised { promise: promised };
        let refused = Err(DriveError::Refused { drive, refusal });
        assert_eq!(self.one(drive, accept(&old)).await, refused, "promises bind");
    }

    async fn settle_is_seen(&self) {
        let sample = self.sample("settled", 40, 900);
        self.put(&sample).await;
        let settle = DriveRequest::Settle(Settle {
            scope: self.scope,
            key: sample.key.clone(),
            version: VersionId::NULL,
            operation: sample.entry.operation,
            holders: HolderMask::full(sample.shards.len() as u8),
            set_size: sample.shards.len() as u8,
        });
        let drive = self.drives[1];
        assert_eq!(self.one(drive, settle).await, Ok(DriveReply::Done), "settle");
        let read = self.one(drive, self.read(&sample)).await.expect("read");
        let DriveReply::View { view, .. } = read else { panic!("a read is a view") };
        let settled = view.registers.values().filter_map(|register| register.settled()).count();
        assert_eq!(settled, 1, "settled entries are flagged");
    }

    fn target(&self, sample: &SampleVersion, shard: usize) -> UploadTarget {
        UploadTarget {
            drive: self.drives[shard],
            scope: self.scope,
            key: sample.key.clone(),
            operation: sample.entry.operation,
            shard: ShardIndex(shard as u8),
            geometry: sample.entry.geometry,
        }
    }

    /// Streams a sample's shards in pieces that are not aligned with their blocks.
    async fn upload(&self, sample: &SampleVersion, targets: Vec<UploadTarget>) -> Vec<UploadEnd> {
        let count = targets.len();
        let mut upload = self.node.upload(targets).await.expect("open an upload");
        for at in (0..sample.shards[0].len()).step_by(300_000) {
            for target in 0..count {
                let shard = &sample.shards[target.min(sample.shards.len() - 1)];
                let piece = shard.slice(at..shard.len().min(at + 300_000));
                upload.send(target, piece).await.expect("the node is there");
            }
        }
        upload.finish().await
    }

    async fn uploads_become_shards(&self) {
        let sample = self.sample("uploaded", 50, 3_000_000);
        let targets = (0..sample.shards.len()).map(|shard| self.target(&sample, shard)).collect();
        let handles = self.upload(&sample, targets).await;
        let request = |(shard, handle): (usize, UploadEnd)| {
            let source = ShardSource::Upload(handle.expect("the shard is safe"));
            (self.drives[shard], self.accept(&sample, shard, source))
        };
        let batch = handles.into_iter().enumerate().map(request).collect();
        for answer in self.node.call(DEADLINE, batch).await {
            assert_eq!(answer, Ok(DriveReply::Accepted(ShardStatus::Present)), "by its handle");
        }
        let geometry = sample.entry.geometry;
        assert!(geometry.stripe_count() > 3 && !sample.body.is_empty());
        for (shard, bytes) in sample.shards.iter().enumerate() {
            let whole = self.stream(&sample, shard, 0, geometry.stripe_count()).await;
            assert_eq!(whole, Ok(bytes.clone()), "a shard is read as it was sent");
            let middle = self.stream(&sample, shard, 1, 2).await;
            let from = geometry.block_offset(1) as usize;
            let to = geometry.block_offset(3) as usize;
            assert_eq!(middle, Ok(bytes.slice(from..to)), "a range of blocks");
            self.check_excerpts(&sample, shard).await;
        }
    }

    /// Checks that an excerpt (a requested range within one block) has its own checksum
    /// (INV-BLOCK-1), and that a request for an empty or out-of-range excerpt returns the whole
    /// block.
    async fn check_excerpts(&self, sample: &SampleVersion, shard: usize) {
        let read = self.shard_read(sample, shard, 1, 1);
        let fetch = async |excerpt| {
            let opened = self.node.read_shard(ShardRead { excerpt, ..read.clone() }).await;
            opened.expect("opened").next().await.expect("a chunk").expect("read").bytes
        };
        let block = fetch(None).await;
        let excerpt = Excerpt { offset: 1000, len: 4096 };
        let sealed = fetch(Some(excerpt)).await;
        let salt = Salt { operation: read.operation, drive: read.drive, shard: read.shard };
        let payload = open_block(&salt, excerpt.checksum_number(&read.geometry, 1), &sealed);
        assert_eq!(payload, Ok(&block[1000..5096]), "an excerpt of a block");
        for (offset, len) in [(0, 0), (u32::MAX, u32::MAX), (read.geometry.block_payload(), 1)] {
            assert!(fetch(Some(Excerpt { offset, len })).await == block, "{offset}+{len}");
        }
    }

    async fn stream(
        &self,
        sample: &SampleVersion,
        shard: usize,
        first_block: u64,
        block_count: u64,
    ) -> Result<Bytes, DriveError> {
        let mut blocks =
            self.node.read_shard(self.shard_read(sample, shard, first_block, block_count)).await?;
        let mut whole = Vec::new();
        while let Some(chunk) = blocks.next().await {
            whole.extend_from_slice(&chunk?.bytes);
        }
        Ok(whole.into())
    }

    fn shard_read(
        &self,
        sample: &SampleVersion,
        shard: usize,
        first_block: u64,
        block_count: u64,
    ) -> ShardRead {
        ShardRead {
            drive: self.drives[shard],
            scope: self.scope,
            operation: sample.entry.operation,
            shard: ShardIndex(shard as u8),
            geometry: sample.entry.geometry,
            first_block,
            block_count,
            verify: true,
            excerpt: None,
            flow: Default::default(),
        }
    }

    async fn a_suspected_shard_is_looked_at(&self) {
        let sample = self.sample("suspected", 55, 9_000);
        self.put(&sample).await;
        let verify = |operation| {
            DriveRequest::Verify(Verify {
                scope: self.scope,
                key: sample.key.clone(),
                version: VersionId::NULL,
                operation,
                shard: ShardIndex(0),
            })
        };
        let drive = self.drives[0];
        let right = self.one(drive, verify(sample.entry.operation)).await;
        let present = Ok(DriveReply::Accepted(ShardStatus::Present));
        assert_eq!(right, present, "verification keeps an intact shard");
        let gone = self.one(drive, verify(OperationId(77))).await;
        assert_eq!(gone, Ok(DriveReply::Done), "verifying an unknown operation does nothing");
    }

    async fn a_lost_target_disturbs_nobody(&self) {
        let sample = self.sample("half lost", 60, 1_000_000);
        let unknown = UploadTarget { drive: UNKNOWN_DRIVE, ..self.target(&sample, 1) };
        let ended = self.upload(&sample, vec![self.target(&sample, 0), unknown]).await;
        let [Ok(handle), Err(error)] = &ended[..] else { panic!("one is lost: {ended:?}") };
        assert_eq!(error.class(), ErrorClass::Unavailable, "a drive that is not there");
        let accept = self.accept(&sample, 0, ShardSource::Upload(*handle));
        let accepted = self.one(self.drives[0], accept).await;
        assert_eq!(accepted, Ok(DriveReply::Accepted(ShardStatus::Present)));
        let other = self.sample("dropped", 61, 1_000_000);
        let mut dropped =
            self.node.upload(vec![self.target(&other, 0)]).await.expect("open an upload");
        dropped.send(0, other.shards[0].slice(..100_000)).await.expect("the node is there");
        drop(dropped);
        assert!(self.stream(&other, 0, 0, 1).await.is_err(), "dropped unfinished: nothing is left");
    }

    async fn what_is_not_there_is_an_error(&self) {
        let sample = self.sample("nowhere", 70, 200_000);
        let drive = self.drives[0];
        let handle = UploadHandle { open: u64::MAX, upload: 1 };
        let lost = self.one(drive, self.accept(&sample, 0, ShardSource::Upload(handle))).await;
        let refused = Err(DriveError::Refused { drive, refusal: Refusal::UploadLost });
        assert_eq!(lost, refused, "a handle from another open of the drive is refused");
        assert!(self.stream(&sample, 0, 0, 1).await.is_err(), "a shard that is not there");
        let read = self.one(drive, self.read(&sample)).await.expect("read");
        assert_eq!(entries_of(&read), [] as [&Entry; 0], "nothing was accepted");
        let strange = ShardRead { drive: UNKNOWN_DRIVE, ..self.shard_read(&sample, 0, 0, 1) };
        let error =
            self.node.read_shard(strange).await.map(drop).expect_err("the drive is unknown");
        assert_eq!(error.class(), ErrorClass::Unavailable, "a drive that is not there");
    }

    async fn deadlines_hold(&self) {
        let sample = self.sample("late", 80, 0);
        let batch = vec![(self.drives[0], self.read(&sample)); 3];
        let call = self.node.call(Duration::ZERO, batch);
        let answers = tokio::time::timeout(DEADLINE, call).await.expect("the deadline holds");
        assert_eq!(answers.len(), 3, "each request gets one reply, even if late");
        for error in answers.into_iter().filter_map(Result::err) {
            let class = error.class();
            let expected = [ErrorClass::TimedOut, ErrorClass::Unavailable, ErrorClass::Overloaded];
            assert!(expected.contains(&class), "a late reply counts as a failure: {error}");
        }
    }

    async fn a_hung_drive_holds_up_no_answers_but_its_own(&self) {
        let sample = self.sample("hung", 90, 0);
        self.hanging.disk.hang();
        let drives = [self.hanging.drive, self.drives[0], self.drives[1]];
        let accept = |drive| (drive, self.accept(&sample, 0, ShardSource::NoData));
        let mut answers = self.node.ask(DEADLINE, drives.map(accept).into());
        let mut seen = Vec::new();
        while seen.len() < 2 {
            let part = answers.next().await.expect("every request is answered");
            seen.extend(part.iter().map(|(place, _)| *place));
            assert!(part.iter().all(|(_, result)| result.is_ok()), "siblings serve: {part:?}");
        }
        seen.sort_unstable();
        assert_eq!(seen, [1, 2], "the other drives reply while one hangs");
        self.hanging.disk.resume();
        let last = answers.next().await.expect("every request is answered");
        assert_eq!(last, [(0, Ok(DriveReply::Accepted(ShardStatus::NoData)))]);
        assert!(answers.next().await.is_none(), "each request gets one reply");
    }
}

type UploadEnd = Result<UploadHandle, DriveError>;

/// The entries in the reply to a Read or a Prepare.
fn entries_of(reply: &DriveReply) -> Vec<&Entry> {
    let DriveReply::View { view, .. } = reply else { panic!("not a view: {reply:?}") };
    let held = view.registers.values().flat_map(|register| &register.entries);
    held.map(|held| &held.entry).collect()
}
