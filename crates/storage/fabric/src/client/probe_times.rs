//! [`ProbeTimes`]: how long the recent probes of a link took, which shows a slow peer or network
//! at no cost to requests.

use std::collections::VecDeque;

use holdfast_types::view::ReplyTimes;

/// The number of probes that are kept. They cover two minutes.
const PROBES_KEPT: usize = 24;

/// A reply is late from this time on. That is far more than a round trip within a site, and less
/// than a lost packet (200 ms) or a throttled process (up to 100 ms) costs.
const LATE_MICROS: u64 = 40_000;

/// The times of the probes of one session in microseconds, the oldest first.
#[derive(Default)]
pub(super) struct ProbeTimes(VecDeque<u64>);

impl ProbeTimes {
    pub(super) fn add(&mut self, micros: u64) {
        if self.0.len() == PROBES_KEPT {
            self.0.pop_front();
        }
        self.0.push_back(micros);
    }

    /// `None` until there are enough probes to tell a lasting delay from a stall.
    pub(super) fn view(&self, peer: &str) -> Option<ReplyTimes> {
        let mut view =
            ReplyTimes { peer: peer.to_owned(), probes: self.0.len() as u32, ..Default::default() };
        for (at, micros) in self.0.iter().enumerate().filter(|(_, it)| **it >= LATE_MICROS) {
            view.late[2 * at / PROBES_KEPT] += 1;
            view.late_micros += micros;
        }
        (self.0.len() == PROBES_KEPT).then_some(view)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_probes_move_to_the_older_half_and_are_then_forgotten() {
        let mut times = ProbeTimes::default();
        let mut late_after = |probes: usize, micros: u64| {
            (0..probes).for_each(|_| times.add(micros));
            times.view("a").map(|view| view.late)
        };
        assert_eq!(late_after(21, 300), None);
        assert_eq!(late_after(3, 200_000), Some([0, 3]));
        assert_eq!(late_after(11, 300), Some([2, 1]));
        assert_eq!(late_after(13, 300), Some([0, 0]));
    }
}
