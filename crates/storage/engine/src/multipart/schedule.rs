//! Decides when a node *sweeps*, which frees what finished multipart uploads have left behind. This
//! module does no I/O.
//!
//! The nodes take turns, so that the cluster is swept once an hour. A node also *catches up* with
//! extra sweeps after its start, and when the last offline drive returns. The parts that were kept
//! for an offline drive can be freed then, but the node that completed their upload may no longer
//! be running.
//!
//! Expired completion responses are swept only once a day, because that reads all responses, and
//! each of them is kept for a day anyway.

use std::time::Duration;

/// How often [`SweepSchedule::tick`] is called.
pub(super) const TICK: Duration = Duration::from_secs(10);

/// Ticks in an hour.
const HOUR: u64 = 360;

/// Ticks in a day.
const DAY: u64 = 24 * HOUR;

/// A node that catches up doubles the pause after each sweep. It stops when a sweep leaves no
/// parts, or when the pause exceeds this many ticks. The limit is needed because unfinished uploads
/// keep their parts, so some parts may always be left.
const PAUSE_MAX: u64 = 64;

/// What a sweep covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DueSweep {
    /// The uploads that still have parts.
    Parts,
    /// The uploads that still have parts, and the stored responses of completed uploads.
    All,
}

/// The schedule of one node.
#[derive(Debug)]
pub(super) struct SweepSchedule {
    now: u64,
    /// This node's position among the nodes, from 1.
    turn: u64,
    nodes: u64,
    was_degraded: bool,
    /// While the node catches up: the tick of its next sweep, and the pause after that sweep.
    catch_up: Option<(u64, u64)>,
}

impl SweepSchedule {
    /// The schedule of the node with this index, from 0, among `nodes`.
    pub(super) fn new(index: u64, nodes: u64) -> Self {
        let turn = index + 1;
        Self { now: 0, turn, nodes: nodes.max(1), was_degraded: false, catch_up: Some((turn, 1)) }
    }

    /// Changes the node's position, because pools have joined or retired.
    pub(super) fn set_position(&mut self, index: u64, nodes: u64) {
        self.turn = index + 1;
        self.nodes = nodes.max(1);
    }

    /// Advances by one [`TICK`]. `is_degraded` says whether a drive is offline.
    pub(super) fn tick(&mut self, is_degraded: bool) -> Option<DueSweep> {
        self.now += 1;
        if self.was_degraded && !is_degraded {
            self.catch_up = Some((self.now + self.turn - 1, 1));
        }
        self.was_degraded = is_degraded;
        let due = self.catch_up.take_if(|(at, _)| *at <= self.now);
        if let Some((_, pause)) = due {
            self.catch_up = (pause <= PAUSE_MAX).then_some((self.now + pause, 2 * pause));
        }
        // The first hour of a day, so that responses also expire if nodes restart every day.
        if self.now % DAY == HOUR && self.now / DAY % self.nodes == (self.turn - 1) % self.nodes {
            return Some(DueSweep::All);
        }
        let is_own_hour = self.now / HOUR % self.nodes == self.turn % self.nodes;
        let is_hourly = self.now.is_multiple_of(HOUR) && is_own_hour;
        (is_hourly || due.is_some()).then_some(DueSweep::Parts)
    }

    /// Notes that a sweep left no parts behind.
    pub(super) const fn found_clean(&mut self) {
        self.catch_up = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(schedule: &mut SweepSchedule, ticks: u64, is_degraded: bool) -> Vec<(u64, DueSweep)> {
        (1..=ticks).filter_map(|at| Some((at, schedule.tick(is_degraded)?))).collect()
    }

    #[test]
    fn a_node_catches_up_after_its_start_and_then_takes_its_turn() {
        let sweeps = due(&mut SweepSchedule::new(1, 3), 6 * HOUR, false);
        let ticks = |kind| -> Vec<u64> {
            sweeps.iter().filter(|(_, due)| *due == kind).map(|(at, _)| *at).collect()
        };
        assert_eq!(ticks(DueSweep::Parts), [2, 3, 5, 9, 17, 33, 65, 129, 2 * HOUR, 5 * HOUR]);
    }

    #[test]
    fn one_node_sweeps_the_responses_each_day() {
        for index in 0..3 {
            let mut sweeps = due(&mut SweepSchedule::new(index, 3), 6 * DAY, false);
            sweeps.retain(|(_, due)| *due == DueSweep::All);
            assert_eq!(sweeps, [index, index + 3].map(|day| (day * DAY + HOUR, DueSweep::All)));
        }
    }

    #[test]
    fn a_node_takes_over_the_turns_of_retired_nodes() {
        let mut schedule = SweepSchedule::new(5, 6);
        schedule.found_clean();
        schedule.set_position(1, 2);
        assert_eq!(
            due(&mut schedule, 4 * HOUR, false),
            [2, 4].map(|n| (n * HOUR, DueSweep::Parts))
        );
    }

    #[test]
    fn a_node_catches_up_when_the_drives_are_back() {
        let mut schedule = SweepSchedule::new(0, 1);
        assert_eq!(schedule.tick(false), Some(DueSweep::Parts));
        schedule.found_clean();
        assert_eq!(due(&mut schedule, 100, true), []);
        assert_eq!(schedule.tick(false), Some(DueSweep::Parts));
    }
}
