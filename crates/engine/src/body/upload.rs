//! Shards on their way to their drives, one stream a node, in constant memory.
//!
//! ```text
//! incoming --blocks of a stripe--> one stream a node     while stripe s is sent, stripe s + 1 comes in and is encoded
//! ```

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use holdfast_drive_api::{DriveError, UploadHandle, UploadTarget, node::ShardUpload};
use holdfast_erasure::Salt;
use holdfast_types::{BucketStamp, ErrorClass, Geometry, OperationId, ShardIndex};

use crate::{
    drives::{SetDrives, describe, health::Wait, placement::Route, reasons::Reasons},
    error::StoreError,
    waits,
};

use super::{
    Bodies,
    data::{KeptBody, UploadedShards},
    incoming::IncomingBody,
    intake::Intake,
};

/// The stream to one node, with the shards it carries.
struct NodeStream {
    shards: Vec<u8>,
    stream: Option<Box<dyn ShardUpload>>,
}

/// Shards of one body on their way to their drives.
pub(crate) struct BodyUpload {
    bodies: Bodies,
    route: Route,
    geometry: Geometry,
    salts: Arc<[Salt]>,
    lanes: Vec<NodeStream>,
    failures: Vec<(usize, String)>,
    reasons: Reasons,
}

impl BodyUpload {
    /// Opens one stream a node for the shards whose drives are up.
    pub(crate) async fn open(
        bodies: &Bodies,
        scope: BucketStamp,
        route: &Route,
        operation: OperationId,
        geometry: Geometry,
    ) -> Result<Self, StoreError> {
        let drives = &bodies.drives;
        assert_eq!(geometry.total_shards, drives.n(), "every drive of the set has a shard");
        // The first bytes may have been long in coming.
        drives.writable().await?;
        let mut by_node: BTreeMap<u16, Vec<u8>> = BTreeMap::new();
        for shard in drives.up(route) {
            let slot = route.slot_of(shard);
            by_node.entry(drives.slot(slot).node.0).or_default().push(shard);
        }
        let target = |shard: u8| UploadTarget {
            drive: drives.slot(route.slot_of(shard)).drive,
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
            geometry,
            salts: drives.salts(route, operation).into(),
            lanes: Vec::new(),
            failures: Vec::new(),
            reasons: Reasons::default(),
        };
        for (shards, opened) in join_all(opens).await {
            let stream = opened.map_err(|error| upload.lost(&shards, &error)).ok();
            upload.lanes.push(NodeStream { shards, stream });
        }
        upload.check_enough()?;
        Ok(upload)
    }

    /// Streams a body; answers its size, and gives back where it came from.
    pub(super) async fn send_body<'a>(
        &mut self,
        mut body: IncomingBody<'a>,
    ) -> Result<(u64, Option<Intake<'a>>), StoreError> {
        let mut next = body.next_blocks().await?;
        while let Some(blocks) = next {
            let (drives, route) = (self.drives().clone(), self.route.clone());
            let sending = send(&drives, &route, self.needed(), &mut self.lanes, &blocks);
            // Only what the drives took longer than the client is a wait for them.
            let coming = async {
                let coming = body.next_blocks().await;
                (coming, drives.clock.monotonic_micros())
            };
            let (lost, (coming, came_at)) = tokio::join!(sending, coming);
            let waited = drives.clock.monotonic_micros().saturating_sub(came_at);
            waits::waited(waited, || self.late_drives(lost.iter().flat_map(|(shards, _)| shards)));
            for (shards, error) in lost {
                self.lost(&shards, &error);
            }
            self.check_enough()?;
            next = coming?;
        }
        Ok(body.into_source())
    }

    /// A body in this upload's shape: `head`, and what still comes in.
    pub(super) fn incoming<'a>(
        &self,
        head: Vec<Bytes>,
        rest: Option<Intake<'a>>,
    ) -> IncomingBody<'a> {
        IncomingBody::new(self.geometry, self.salts.clone(), head, rest)
    }

    /// Streams a body that is in memory.
    pub(crate) async fn send_whole(mut self, body: &Bytes) -> Result<UploadedShards, StoreError> {
        let incoming = self.incoming(vec![body.clone()], None);
        let (size, _) = self.send_body(incoming).await?;
        let kept = KeptBody::begin(&self.bodies.admission, size);
        let kept = kept.map(|kept| Arc::new(KeptBody { pieces: vec![body.clone()], ..kept }));
        Ok(UploadedShards { body: kept, ..self.finish(size).await? })
    }

    /// Ends all streams and gathers the handles.
    pub(super) async fn finish(mut self, size: u64) -> Result<UploadedShards, StoreError> {
        self.geometry.size = size;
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
        let ended = unless_stuck(&drives, need, ends.collect()).await;
        let last = ended.last().map(|(shards, _)| shards.clone()).unwrap_or_default();
        for (shards, results) in ended {
            // A lane without results is as good as one that was not heard.
            unheard.retain(|lane| *lane != shards || results.is_empty());
            for (shard, result) in shards.into_iter().zip(results) {
                match result {
                    Ok(handle) => handles[usize::from(shard)] = Some(handle),
                    Err(error) => self.lost(&[shard], &error),
                }
            }
        }
        let waited = drives.clock.monotonic_micros().saturating_sub(began);
        waits::waited(waited, || self.late_drives(unheard.iter().flatten().chain(&last)));
        unheard.iter().for_each(|shards| self.lost(shards, &late(&drives, &route)));
        let have = handles.iter().flatten().count() as u8;
        if have < need {
            return Err(self.short(need, have));
        }
        assert!(self.geometry.has_data(), "a body that is streamed has bytes");
        Ok(UploadedShards { geometry: self.geometry, handles, body: None })
    }

    fn drives(&self) -> &Arc<SetDrives> {
        &self.bodies.drives
    }

    fn late_drives<'s>(&self, shards: impl Iterator<Item = &'s u8>) -> Vec<String> {
        shards.map(|shard| self.drives().place(self.route.slot_of(*shard))).collect()
    }

    fn lost(&mut self, shards: &[u8], error: &DriveError) {
        for shard in shards {
            let slot = self.route.slot_of(*shard);
            self.drives().learn(slot, &Err(error.clone()));
            self.reasons.note(error);
            self.failures.push((slot, describe(error)));
        }
    }

    /// Drives without which the version cannot be acknowledged.
    fn needed(&self) -> u8 {
        self.drives().quorum.acknowledged(self.geometry.data_shards)
    }

    /// Fails as soon as too few drives are left for the version to be acknowledged.
    fn check_enough(&self) -> Result<(), StoreError> {
        let left = self.lanes.iter().filter(|lane| lane.stream.is_some());
        let have = left.map(|lane| lane.shards.len()).sum::<usize>() as u8;
        let need = self.needed();
        if have >= need { Ok(()) } else { Err(self.short(need, have)) }
    }

    /// Too few drives took the body: because some are full, have too much to do, or are away.
    fn short(&self, need: u8, have: u8) -> StoreError {
        let drives = self.drives();
        match self.reasons.crowd() {
            _ if self.reasons.full => drives.full(need, have, &self.failures),
            Some(why) if drives.health.down_count() == 0 => {
                StoreError::Overloaded { message: why.to_owned() }
            }
            _ => drives.below_quorum(need, have, &self.failures),
        }
    }
}

/// Sends one stripe's blocks down all lanes at once; answers which shards were lost and why.
async fn send(
    drives: &SetDrives,
    route: &Route,
    need: u8,
    lanes: &mut [NodeStream],
    blocks: &[Bytes],
) -> Vec<(Vec<u8>, DriveError)> {
    assert_eq!(blocks.len(), usize::from(drives.n()), "each drive has its block");
    let mut unheard: Vec<usize> =
        (0..lanes.len()).filter(|lane| lanes[*lane].stream.is_some()).collect();
    let sends = lanes.iter_mut().enumerate().filter_map(|(at, lane)| {
        let stream = lane.stream.as_mut()?;
        let shards = &lane.shards;
        let all = async move {
            for (target, shard) in shards.iter().enumerate() {
                stream.send(target, blocks[usize::from(*shard)].clone()).await?;
            }
            Ok(())
        };
        let all = tokio::time::timeout(drives.deadline(Wait::Stream), all);
        Some(async move {
            let sent = all.await.unwrap_or_else(|_| Err(late(drives, route)));
            (if sent.is_ok() { shards.len() as u8 } else { 0 }, (at, sent))
        })
    });
    let sent = unless_stuck(drives, need, sends.collect()).await;
    unheard.retain(|lane| !sent.iter().any(|(at, _)| at == lane));
    let failed = sent.into_iter().filter_map(|(at, sent)| Some((at, sent.err()?)));
    let failed = failed.chain(unheard.into_iter().map(|at| (at, late(drives, route))));
    let lose = |(at, error): (usize, DriveError)| {
        lanes[at].stream = None;
        (lanes[at].shards.clone(), error)
    };
    failed.map(lose).collect()
}

/// What comes of the work of all lanes, each with the drives that did it. Once `need` drives did, a lane that
/// takes as long as a stuck drive is left behind.
async fn unless_stuck<T>(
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

/// That a node let a stream wait too long.
fn late(drives: &SetDrives, route: &Route) -> DriveError {
    let drive = drives.slot(route.slots[0]).drive;
    DriveError::failed(drive, ErrorClass::TimedOut, "timed out sending data to its node")
}
