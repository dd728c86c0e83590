//! Bounds on the memory of bodies. What finds no room waits for its turn, as long as a client would, then it is refused with
//! [`StoreError::Overloaded`]; nothing queues without end. How many requests go on at once is bounded where they come in.
//!
//! | room | for | who waits there |
//! |---|---|---|
//! | short | bodies that come or go in one piece, which may have what is free for long ones, too | short ones alone: they do not stand behind long ones |
//! | long | bodies that are streamed | as many as [`Knobs::streams_waiting_max`]: the others' places are not theirs |
//! | apart | clients that pause while they send | nobody |
//! | kept | bodies that are on their drives, and may have to be sent once more | nobody: they need not be kept |
//! | adopted | lost shards that are made anew to finish somebody's write: a client waits for it | each other |
//! | repaired | lost shards that are made anew by the healer and by rebuilds | each other: clients do not stand behind repairs |
//!
//! A request that waits for room holds nothing: a body is read when its room is there.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use holdfast_types::limits;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use crate::{
    error::StoreError,
    knobs::Knobs,
    wait_queue::{CountGuard, Crowded, WaitQueue},
};

/// Clients that pause while others wait for room have one part in so many beside it.
const APART_SHARE: usize = 4;

/// Bodies that are kept have one part in so many beside it.
const KEPT_SHARE: usize = 8;

/// Bodies of one piece have one part in so many of the room to themselves: they stay for milliseconds.
const SHORT_SHARE: usize = 8;

/// Adoptions have one part in so many of the room for shards that are made anew: each takes two stripes at most, and few
/// go on at once.
const ADOPTED_SHARE: usize = 4;

/// About what a streamed body has in memory.
const STREAM_BYTES: usize = 4 << 20;

/// Room is counted in these: more than 4 GiB fit a semaphore's numbers.
const UNIT_BYTES: usize = 1 << 10;

/// Room taken; given back when the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Permit {
    room: Arc<OwnedSemaphorePermit>,
}

impl Permit {
    fn of(room: OwnedSemaphorePermit) -> Self {
        Self { room: Arc::new(room) }
    }
}

/// Which line a body stands in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Length {
    /// It comes or goes in one piece.
    Short,
    /// It is streamed.
    Long,
}

/// For whose sake lost shards are made anew.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RestorePurpose {
    /// Somebody's write is finished, by a request that waits for it.
    Adoption,
    /// A drive gets what it lacks.
    Repair,
}

/// The bounds of one engine.
pub(crate) struct Admission {
    /// Operations that clients have under way.
    operations: AtomicUsize,
    short: WaitQueue,
    long: WaitQueue,
    /// Bytes of clients that made way.
    apart: WaitQueue,
    kept: WaitQueue,
    adopted: WaitQueue,
    repaired: WaitQueue,
    stragglers: Arc<Mutex<Stragglers>>,
    stragglers_max: Stragglers,
}

/// Writes that were answered and still wait for some drives. Nobody waits for room among them, so they are only counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Stragglers {
    pub(crate) writes: usize,
    /// Of shards on their way to those drives.
    pub(crate) bytes: usize,
}

/// One of the [`Stragglers`], for as long as this lives.
pub(crate) struct StragglerPermit {
    all: Arc<Mutex<Stragglers>>,
    bytes: usize,
}

impl Drop for StragglerPermit {
    fn drop(&mut self) {
        let mut all = self.all.lock();
        assert!(all.writes > 0 && all.bytes >= self.bytes, "it was counted");
        *all = Stragglers { writes: all.writes - 1, bytes: all.bytes - self.bytes };
    }
}

impl Admission {
    pub(crate) fn new(knobs: &Knobs) -> Self {
        let line =
            |places, waiting_max| WaitQueue::new(places, waiting_max, limits::ADMISSION_WAIT);
        let units = units(knobs.body_bytes_max);
        let restored = self::units(knobs.restored_bytes_max);
        let adopted = restored / ADOPTED_SHARE;
        assert!(units >= SHORT_SHARE && adopted > 0, "there is room in every line");
        Self {
            operations: AtomicUsize::new(0),
            short: line(units / SHORT_SHARE, usize::MAX),
            long: line(units - units / SHORT_SHARE, knobs.streams_waiting_max),
            apart: line(units / APART_SHARE, 0),
            kept: line(units / KEPT_SHARE, 0),
            adopted: line(adopted, usize::MAX),
            repaired: line(restored - adopted, usize::MAX),
            stragglers: Arc::default(),
            stragglers_max: Stragglers {
                writes: knobs.stragglers_max,
                bytes: knobs.straggler_bytes_max,
            },
        }
    }

    /// A client's operation, under way for as long as this lives.
    pub(crate) fn operation(&self) -> CountGuard<'_> {
        CountGuard::of(&self.operations)
    }

    /// Room for `bytes` of a body in memory; a request larger than all there is waits for all of it.
    pub(crate) async fn bytes(&self, length: Length, bytes: usize) -> Result<Permit, StoreError> {
        if let Some(room) = self.at_once(length, units(bytes)) {
            return Ok(Permit::of(room));
        }
        admitted(
            self.bodies(length).enter(units(bytes)).await,
            "request and response bodies in memory",
        )
    }

    /// Room to keep a body for longer than it is needed, if there is any.
    pub(crate) fn kept(&self, bytes: usize) -> Option<Permit> {
        self.kept.try_enter(units(bytes)).map(Permit::of)
    }

    /// As [`Self::bytes`], however long the line is: for a body that was let in before.
    pub(crate) async fn bytes_in_turn(&self, length: Length, bytes: usize) -> Permit {
        Permit::of(match self.at_once(length, units(bytes)) {
            Some(room) => room,
            None => self.bodies(length).enter_in_turn(units(bytes)).await,
        })
    }

    /// Room that nobody waits for.
    fn at_once(&self, length: Length, units: usize) -> Option<OwnedSemaphorePermit> {
        let own = self.bodies(length).try_enter(units);
        own.or_else(|| (length == Length::Short).then(|| self.long.try_enter(units))?)
    }

    /// Whether somebody waits for this room of [`Self::bytes`], in whichever line it is: a short body may have the room of long ones.
    pub(crate) fn is_contested(&self, held: &Permit) -> bool {
        let lines = [&self.short, &self.long];
        lines.into_iter().any(|line| line.gave(&held.room) && line.is_contested())
    }

    /// Room beside that of [`Self::bytes`], at once or not at all, for a client that sends nothing while others wait.
    pub(crate) fn apart(&self, bytes: usize) -> Result<Permit, StoreError> {
        let room = self.apart.try_enter(units(bytes)).ok_or_else(|| {
            let message = "too many clients have stalled in the middle of a body".to_owned();
            StoreError::Overloaded { message }
        })?;
        Ok(Permit::of(room))
    }

    /// Room for `bytes` of a body whose lost shards are made anew.
    pub(crate) async fn restored(
        &self,
        purpose: RestorePurpose,
        bytes: usize,
    ) -> Result<Permit, StoreError> {
        let units = units(bytes);
        let line = match purpose {
            RestorePurpose::Repair => &self.repaired,
            // Their own room is for when repairs have taken the rest.
            RestorePurpose::Adoption => match self.repaired.try_enter(units) {
                Some(room) => return Ok(Permit::of(room)),
                None => &self.adopted,
            },
        };
        admitted(line.enter(units).await, "shards being restored in memory")
    }

    /// What clients have under way: operations, and one more for every [`STREAM_BYTES`] of streamed bodies in memory. The
    /// background makes way for them.
    pub(crate) fn under_way(&self) -> usize {
        self.operations.load(Ordering::Relaxed) + self.long.taken() / units(STREAM_BYTES)
    }

    /// Room for a write that waits for its last drives, at once or not at all: a client never waits for
    /// it.
    pub(crate) fn straggler(&self, bytes: usize) -> Option<StragglerPermit> {
        let mut all = self.stragglers.lock();
        let with_it = Stragglers { writes: all.writes + 1, bytes: all.bytes + bytes };
        if with_it.writes > self.stragglers_max.writes || with_it.bytes > self.stragglers_max.bytes
        {
            return None;
        }
        *all = with_it;
        Some(StragglerPermit { all: self.stragglers.clone(), bytes })
    }

    #[cfg(test)]
    pub(crate) fn stragglers(&self) -> Stragglers {
        *self.stragglers.lock()
    }

    const fn bodies(&self, length: Length) -> &WaitQueue {
        match length {
            Length::Short => &self.short,
            Length::Long => &self.long,
        }
    }
}

const fn units(bytes: usize) -> usize {
    bytes.div_ceil(UNIT_BYTES)
}

fn admitted(
    entered: Result<OwnedSemaphorePermit, Crowded>,
    what: &str,
) -> Result<Permit, StoreError> {
    let refused = |crowded| {
        let why = match crowded {
            Crowded::Full => "and the queue is full",
            Crowded::Late => "and the request timed out in the queue",
        };
        StoreError::Overloaded { message: format!("limit on {what} reached, {why}") }
    };
    entered.map(Permit::of).map_err(refused)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Goal: the bound holds, is given back, and a wait ends. Method: take all, ask again.
    #[tokio::test(start_paused = true)]
    async fn what_finds_no_room_in_time_is_refused() {
        let admission = Admission::new(&Knobs { body_bytes_max: 100 << 10, ..Knobs::default() });
        let all = admission.bytes(Length::Long, 1 << 30).await.unwrap();
        let second = admission.bytes(Length::Long, 1).await;
        assert!(matches!(second, Err(StoreError::Overloaded { .. })));
        drop(all);
        assert!(admission.bytes(Length::Long, 1).await.is_ok());
    }

    /// Goal: a short body does not stand behind long ones, whose line may be long, but not endless. Method: long bodies take
    /// all room, so many wait as may; a short one and one more long one come.
    #[tokio::test(start_paused = true)]
    async fn short_bodies_do_not_wait_for_long_ones() {
        let knobs = Knobs { body_bytes_max: 8 << 20, streams_waiting_max: 3, ..Knobs::default() };
        let admission = Admission::new(&knobs);
        let short = admission.bytes(Length::Short, 30 << 10).await.unwrap();
        let all = admission.bytes(Length::Long, usize::MAX).await.unwrap();
        let waiting =
            futures::future::join_all((0..3).map(|_| admission.bytes(Length::Long, 1 << 20)));
        let others = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let began = tokio::time::Instant::now();
            assert!(admission.is_contested(&all) && !admission.is_contested(&short));
            assert!(admission.bytes(Length::Short, 30 << 10).await.is_ok());
            let refused = admission.bytes(Length::Long, 1 << 20).await.unwrap_err().to_string();
            assert!(refused.contains("the queue is full"), "{refused}");
            assert_eq!(began.elapsed(), Duration::ZERO);
        };
        let (waited, ()) = tokio::join!(waiting, others);
        assert!(waited.iter().all(Result::is_err), "nobody gave room back");
    }

    /// Goal: many short bodies have all the room that no long one wants: their clients may be slow; and know when one does. Method: as many
    /// as fit, then a long one.
    #[tokio::test(start_paused = true)]
    async fn short_bodies_have_what_is_free() {
        let admission = Admission::new(&Knobs { body_bytes_max: 8 << 20, ..Knobs::default() });
        let mut held = Vec::new();
        for _ in 0..8 {
            held.push(admission.bytes(Length::Short, 1 << 20).await.unwrap());
        }
        assert!(admission.bytes(Length::Short, 1 << 20).await.is_err());
        let asked = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            held.iter().filter(|held| admission.is_contested(held)).count()
        };
        let (_, contested) = tokio::join!(admission.bytes(Length::Long, 1 << 20), asked);
        assert_eq!(contested, 7, "all but the one that has the room of short ones");
    }

    /// Goal: a request that finishes somebody's write does not stand behind repairs. The story: on nodes with 1 GiB a
    /// rebuild had all room for shards that are made anew, and reads that adopted waited for it. Method: repairs take all
    /// they can have, and more wait; an adoption comes.
    #[tokio::test(start_paused = true)]
    async fn adoptions_do_not_wait_for_repairs() {
        let admission = Admission::new(&Knobs { restored_bytes_max: 16 << 20, ..Knobs::default() });
        let all = admission.restored(RestorePurpose::Repair, usize::MAX).await;
        let waiting = admission.restored(RestorePurpose::Repair, 3 << 20);
        let adoption = async {
            let began = tokio::time::Instant::now();
            assert!(admission.restored(RestorePurpose::Adoption, 3 << 20).await.is_ok());
            assert_eq!(began.elapsed(), Duration::ZERO);
        };
        let (waited, ()) = tokio::join!(waiting, adoption);
        assert!(waited.is_err() && all.is_ok(), "nobody gave room back");
    }

    /// Goal: while nothing is repaired, one large adoption keeps no small one waiting. Method: both at once, the large one larger than
    /// the room of adoptions.
    #[tokio::test(start_paused = true)]
    async fn a_large_adoption_takes_the_room_of_repairs() {
        let admission = Admission::new(&Knobs { restored_bytes_max: 16 << 20, ..Knobs::default() });
        let began = tokio::time::Instant::now();
        let large = admission.restored(RestorePurpose::Adoption, 12 << 20).await;
        let small = admission.restored(RestorePurpose::Adoption, 1 << 20).await;
        assert!(large.is_ok() && small.is_ok());
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    /// Goal: a node with much memory uses it. The story: the room was counted in bytes, and a semaphore gives no more than
    /// 4 GiB of them at a time. Method: 100 bodies of which each needs 48 MiB, in 128 GiB.
    #[tokio::test(start_paused = true)]
    async fn large_machines_have_large_rooms() {
        let admission = Admission::new(&Knobs { body_bytes_max: 128 << 30, ..Knobs::default() });
        let mut held = Vec::new();
        for _ in 0..2_000 {
            held.push(admission.bytes(Length::Long, 48 << 20).await.unwrap());
        }
        assert!(!admission.is_contested(&held[0]));
    }
}
