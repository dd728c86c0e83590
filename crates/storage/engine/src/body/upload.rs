//! Streams the shards of a body to their drives, in constant memory.
//!
//! Each node has one stream, called a *lane*, for the shards of all its drives. While one stripe is
//! sent, the next is received and encoded.

use std::{collections::BTreeMap, slice::Chunks, sync::Arc};

use bytes::Bytes;
use futures::{
    StreamExt,
    future::{join_all, select_all},
    stream::FuturesUnordered,
};
use holdfast_drive_api::{DriveError, UploadHandle, UploadTarget, node::ShardUpload};
use holdfast_engine_api::{StoreError, waits};
use holdfast_erasure::Salt;
use holdfast_types::{BucketStamp, ErrorClass, Geometry, OperationId, ShardIndex};
use tokio::sync::Notify;

use crate::drives::{SetDrives, describe, health::Wait, placement::Route, reasons::FailureKinds};

use super::{
    Bodies,
    data::UploadedShards,
    incoming::{EncodedStripe, IncomingBody},
    lease::UploadLease,
    source::UploadSource,
};

/// The stream to one node, with the shards it carries.
struct NodeStream {
    shards: Vec<u8>,
    stream: Option<Box<dyn ShardUpload>>,
    /// The most shards whose blocks share a buffer and a message.
    group_len: usize,
}

impl NodeStream {
    fn groups(&self) -> Chunks<'_, u8> {
        self.shards.chunks(self.group_len)
    }

    /// Waits until the node ends the stream early. Returns the lost shards and the reason.
    async fn closed(&mut self) -> (Vec<u8>, DriveError) {
        let error = match &mut self.stream {
            Some(stream) => stream.closed().await,
            None => std::future::pending().await,
        };
        self.stream = None;
        (self.shards.clone(), error)
    }
}

/// One attempt to upload the shards of a body.
pub(super) struct BodyUpload {
    bodies: Bodies,
    route: Route,
    operation: OperationId,
    geometry: Geometry,
    salts: Arc<[Salt]>,
    lanes: Vec<NodeStream>,
    failures: Vec<(usize, String)>,
    /// The number of drives that were up when the upload began.
    opened: u8,
    /// The slots whose drives did not reply in time.
    silent: Vec<usize>,
    /// Whether the upload waited long for a node and then lost it.
    has_stalled: bool,
    reasons: FailureKinds,
}

impl BodyUpload {
    /// Opens one stream to each node, for the shards whose drives are up.
    pub(super) async fn open(
        bodies: &Bodies,
        scope: BucketStamp,
        route: &Route,
        operation: OperationId,
        geometry: Geometry,
    ) -> Self {
        let drives = &bodies.drives;
        assert_eq!(geometry.total_shards, drives.n(), "every drive of the set has a shard");
        let mut by_node: BTreeMap<u16, Vec<u8>> = BTreeMap::new();
        for shard in drives.up(route) {
            let slot = route.slot_of(shard);
            by_node.entry(drives.slot(slot).node.0).or_default().push(shard);
        }
        let salts: Arc<[Salt]> = drives.salts(route, operation).into();
        let target = |shard: u8| UploadTarget {
            // Target and salt name the same drive, even if it is being replaced (INV-BLOCK-1).
            drive: salts[usize::from(shard)].drive,
            scope: drives.scope(scope),
            key: route.key.clone(),
            operation,
            shard: ShardIndex(shard),
            geometry,
        };
        let opens = by_node.into_values().map(|shards| {
            let targets: Vec<UploadTarget> = shards.iter().map(|shard| target(*shard)).collect();
            let node = drives.node_of(route.slot_of(shards[0])).clone();
            async move {
                let call = drives.deadline(Wait::Call);
                let open = tokio::time::timeout(call, node.upload(targets)).await;
                (shards, open.unwrap_or_else(|_| Err(late(drives, route))))
            }
        });
        let mut upload = Self {
            bodies: bodies.clone(),
            route: route.clone(),
            operation,
            geometry,
            salts: salts.clone(),
            lanes: Vec::new(),
            failures: Vec::new(),
            opened: 0,
            silent: Vec::new(),
            has_stalled: false,
            reasons: FailureKinds::default(),
        };
        let began = drives.clock.monotonic_micros();
        for (shards, opened) in join_all(opens).await {
            let stream = opened.map_err(|error| upload.lost(&shards, &error)).ok();
            upload.opened += shards.len() as u8;
            let group_len = stream.as_ref().map_or(1, |stream| stream.joined_targets_max());
            upload.lanes.push(NodeStream { shards, stream, group_len });
        }
        upload.note_stall(began, 0);
        upload
    }

    /// Streams bytes from `source` until it ends or the upload [must restart](Self::must_restart).
    /// Returns the number of bytes taken. All of them were sent to the nodes that are left.
    pub(super) async fn send_body(
        &mut self,
        source: &mut UploadSource<'_, '_>,
    ) -> Result<u64, StoreError> {
        if self.must_restart() {
            return Ok(0);
        }
        let mut body = IncomingBody::new(self.geometry, self.salts.clone());
        let clock = self.drives().clock.clone();
        let stop = Notify::new();
        let admission = self.bodies.admission.clone();
        let groups: Vec<_> =
            self.lanes.iter().flat_map(NodeStream::groups).map(Vec::from).collect();
        let groups: Vec<&[u8]> = groups.iter().map(Vec::as_slice).collect();
        let mut stripe: Option<EncodedStripe> = None;
        loop {
            let has_come = Notify::new();
            let sending = async {
                let lost = self.send_stripe(stripe.take()).await;
                let sent_at = clock.monotonic_micros();
                tokio::select! {
                    biased;
                    () = self.until_restart() => stop.notify_one(),
                    () = has_come.notified() => {}
                }
                (lost, sent_at)
            };
            let coming = async {
                let coming = body.next_blocks(&groups, &admission, source, &stop).await;
                has_come.notify_one();
                (coming, clock.monotonic_micros())
            };
            let ((lost, sent_at), (coming, came_at)) = tokio::join!(sending, coming);
            // Only the time by which the drives were slower than the client counts as a wait.
            waits::waited(sent_at.saturating_sub(came_at), || self.late_drives(lost.iter()));
            stripe = coming?;
            if stripe.is_none() {
                return Ok(body.size());
            }
        }
    }

    /// Sends a stripe, if there is one. Returns the shards that could not be sent. The stripe's
    /// memory is released here, because the next stripe may be waiting for it.
    async fn send_stripe(&mut self, stripe: Option<EncodedStripe>) -> Vec<u8> {
        let Some(EncodedStripe { blocks, .. }) = &stripe else { return Vec::new() };
        let need = self.needed();
        let began = self.drives().clock.monotonic_micros();
        let failures_before = self.failures.len();
        let lost = send(&self.bodies.drives, &self.route, need, &mut self.lanes, blocks).await;
        for (shards, error) in &lost {
            self.lost(shards, error);
        }
        self.note_stall(began, failures_before);
        lost.into_iter().flat_map(|(shards, _)| shards).collect()
    }

    /// Watches the streams, and returns when the upload must restart. Noticing a closed stream only
    /// at the next stripe could be too late: a client may pause for so long that two nodes are
    /// restarted meanwhile.
    async fn until_restart(&mut self) {
        while !self.must_restart() {
            let watches = self.lanes.iter_mut().map(|lane| Box::pin(lane.closed()));
            let (shards, error) = select_all(watches).await.0;
            self.lost(&shards, &error);
        }
    }

    /// Whether the upload must restart. That is the case if too few drives are left to acknowledge
    /// it. It is also the case if [`Self::has_lost_drives`] holds, and the loss of one more node
    /// could leave too few shards to read the body back.
    fn must_restart(&self) -> bool {
        let open = self.lanes.iter().filter(|lane| lane.stream.is_some());
        let sizes = open.map(|lane| lane.shards.len() as u8);
        let have: u8 = sizes.clone().sum();
        let after_next_loss = have - sizes.max().unwrap_or(0);
        have < self.needed()
            || (self.has_lost_drives() && after_next_loss < self.geometry.data_shards)
    }

    /// Ends all streams and gathers the handles. There may be too few of them.
    pub(super) async fn finish(&mut self, size: u64) -> UploadedShards {
        self.geometry.size = size;
        if size == 0 {
            self.lanes.clear();
        }
        let mut lease = UploadLease::new(self.drives().clone(), self.operation);
        let mut handles: Vec<Option<UploadHandle>> = vec![None; usize::from(self.drives().n())];
        let lanes = std::mem::take(&mut self.lanes);
        let (drives, route) = (self.drives().clone(), self.route.clone());
        let mut unheard: Vec<Vec<u8>> = Vec::new();
        let ends = lanes.into_iter().filter_map(|lane| {
            let stream = lane.stream?;
            unheard.push(lane.shards.clone());
            let idle = drives.deadline(Wait::Stream);
            Some(async move {
                let done = tokio::time::timeout(idle, stream.finish()).await.unwrap_or_default();
                let good = done.iter().filter(|result| result.is_ok()).count() as u8;
                (good, (lane.shards, done))
            })
        });
        let (need, began) = (self.needed(), drives.clock.monotonic_micros());
        let failures_before = self.failures.len();
        let ended = collect_lane_results(&drives, need, ends.collect()).await;
        let last = ended.last().map(|(shards, _)| shards.clone()).unwrap_or_default();
        for (shards, results) in ended {
            // A lane without results counts as one that did not reply.
            unheard.retain(|lane| *lane != shards || results.is_empty());
            for (shard, result) in shards.into_iter().zip(results) {
                match result {
                    Ok(handle) => {
                        handles[usize::from(shard)] = Some(handle);
                        lease.slots = lease.slots.with(route.slot_of(shard) as u8);
                    }
                    Err(error) => self.lost(&[shard], &error),
                }
            }
        }
        let waited = drives.clock.monotonic_micros().saturating_sub(began);
        waits::waited(waited, || self.late_drives(unheard.iter().flatten().chain(&last)));
        unheard.iter().for_each(|shards| self.lost(shards, &late(&drives, &route)));
        self.note_stall(began, failures_before);
        UploadedShards {
            operation: self.operation,
            geometry: self.geometry,
            handles,
            body: None,
            lease: Arc::new(lease),
            moved: Arc::default(),
        }
    }

    /// Whether drives became unreachable and no drive was full, so that an upload to the others may
    /// succeed.
    pub(super) const fn has_lost_drives(&self) -> bool {
        self.reasons.absent && !self.reasons.full
    }

    /// Whether a drive was lost only after a long wait.
    pub(super) const fn has_stalled(&self) -> bool {
        self.has_stalled
    }

    fn note_stall(&mut self, began_micros: u64, failures_before: usize) {
        let waited = self.drives().clock.monotonic_micros().saturating_sub(began_micros);
        let is_long = u128::from(waited) >= self.drives().deadline(Wait::Stuck).as_micros();
        self.has_stalled |= is_long && self.failures.len() > failures_before;
    }

    /// Marks the drives that did not reply in time as down, so that a restart leaves them out.
    pub(super) fn avoid_silent_drives(&self) {
        if !self.silent.is_empty() {
            self.drives().report_stuck(self.silent.iter().copied(), "an upload to it stalled");
        }
    }

    fn drives(&self) -> &Arc<SetDrives> {
        &self.bodies.drives
    }

    fn late_drives<'s>(&self, shards: impl Iterator<Item = &'s u8>) -> Vec<String> {
        shards.map(|shard| self.drives().address(self.route.slot_of(*shard))).collect()
    }

    fn lost(&mut self, shards: &[u8], error: &DriveError) {
        for shard in shards {
            let slot = self.route.slot_of(*shard);
            self.drives().learn(slot, &Err(error.clone()));
            self.reasons.note(error);
            self.silent.extend((error.class() == ErrorClass::TimedOut).then_some(slot));
            self.failures.push((slot, describe(error)));
        }
    }

    /// The number of drives that must have their shards for the version to be acknowledged (`A_v`).
    pub(super) fn needed(&self) -> u8 {
        self.drives().quorum.acknowledged(self.geometry.data_shards)
    }

    /// The error for an upload that too few drives took, because they are full, overloaded or
    /// offline.
    pub(super) fn shortage(&self) -> StoreError {
        let need = self.needed();
        let have = self.opened.saturating_sub(self.failures.len() as u8);
        let drives = self.drives();
        match self.reasons.contention_message() {
            _ if self.reasons.full => drives.full(need, have, &self.failures),
            Some(why) if drives.health.down_count() == 0 => {
                StoreError::Overloaded { message: why.to_owned() }
            }
            _ => drives.below_quorum(need, have, &self.failures),
        }
    }
}

/// Sends one stripe to all nodes concurrently. `lanes` has one stream for each node, and `blocks`
/// has one buffer for each group of shards in each stream. Returns the shards that were lost, and
/// why.
async fn send(
    drives: &SetDrives,
    route: &Route,
    need: u8,
    lanes: &mut [NodeStream],
    mut blocks: &[Bytes],
) -> Vec<(Vec<u8>, DriveError)> {
    let mut unheard: Vec<usize> =
        (0..lanes.len()).filter(|lane| lanes[*lane].stream.is_some()).collect();
    let sends = lanes.iter_mut().enumerate().filter_map(|(at, lane)| {
        let own = blocks.split_off(..lane.groups().len()).expect("each group has its buffer");
        let stream = lane.stream.as_mut()?;
        let shards = &lane.shards;
        let group_len = lane.group_len;
        let all = async move {
            for (first, joined) in (0..).step_by(group_len).zip(own) {
                let targets = first..shards.len().min(first + group_len);
                stream.send_joined(targets, joined.clone()).await?;
            }
            Ok(())
        };
        let all = tokio::time::timeout(drives.deadline(Wait::Stream), all);
        Some(async move {
            let sent = all.await.unwrap_or_else(|_| Err(late(drives, route)));
            (if sent.is_ok() { shards.len() as u8 } else { 0 }, (at, sent))
        })
    });
    let sent = collect_lane_results(drives, need, sends.collect()).await;
    unheard.retain(|lane| !sent.iter().any(|(at, _)| at == lane));
    let failed = sent.into_iter().filter_map(|(at, sent)| Some((at, sent.err()?)));
    let failed = failed.chain(unheard.into_iter().map(|at| (at, late(drives, route))));
    let lose = |(at, error): (usize, DriveError)| {
        lanes[at].stream = None;
        (lanes[at].shards.clone(), error)
    };
    failed.map(lose).collect()
}

/// Collects the results of all lanes, each of which also returns the number of drives on which it
/// succeeded. Once `need` drives have succeeded, the remaining lanes are abandoned if none ends
/// within [`Wait::Stuck`].
async fn collect_lane_results<T>(
    drives: &SetDrives,
    need: u8,
    mut lanes: FuturesUnordered<impl Future<Output = (u8, T)>>,
) -> Vec<T> {
    let (mut have, mut done) = (0, Vec::new());
    loop {
        let next = lanes.next();
        let next = if have < need {
            next.await
        } else {
            tokio::time::timeout(drives.deadline(Wait::Stuck), next).await.ok().flatten()
        };
        let Some((count, outcome)) = next else { return done };
        have += count;
        done.push(outcome);
    }
}

/// The error for a node that did not take a stream's data in time.
fn late(drives: &SetDrives, route: &Route) -> DriveError {
    let drive = drives.slot(route.slots[0]).drive;
    DriveError::failed(drive, ErrorClass::TimedOut, "timed out sending data to its node")
}
