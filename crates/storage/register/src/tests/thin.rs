//! A chosen version gets a spare shard before a client sees it (INV-QUORUM-3), and stays readable
//! if the other drives are offline or full.

use std::collections::VecDeque;

use super::*;

/// A set whose drives reply at once.
struct TestSet {
    drives: Drives,
    keys: Vec<KeyState>,
    /// The drives from this one on have no space for a shard.
    first_full: u8,
    tick: u64,
}

impl TestSet {
    /// The first `holders` of `n` drives hold an unsettled entry, and the first `up` are online.
    fn new(n: u8, holders: usize, up: u8) -> Self {
        let quorum = Quorum::with_default_parity(n);
        let mut held = held(1, ballot(10));
        held.entry.geometry = Geometry::new(quorum.data(), n, 1);
        let mut keys = vec![KeyState::default(); n.into()];
        for key in &mut keys[..holders] {
            key.apply_accept(NULL, held.clone());
        }
        Self { drives: Drives { quorum, up: HolderMask::full(up) }, keys, first_full: n, tick: 10 }
    }

    fn reply(&mut self, drive: u8, command: Command) -> Reply {
        let key = &mut self.keys[usize::from(drive)];
        let Command::Accept { version, entry, source } = command else {
            return Reply::View(key.view(Ballot::ZERO, true, true));
        };
        let shard = match source {
            Source::Restore if drive >= self.first_full => return Reply::Full,
            Source::Omitted => ShardStatus::Missing,
            _ => ShardStatus::Present,
        };
        key.apply_accept(version, Held { entry, shard, ..held(1, Ballot::ZERO) });
        Reply::Accepted(shard)
    }

    /// Drives `machine` until it ends or needs a decision.
    fn run<M: Machine>(&mut self, machine: &mut M) -> Step<M::Outcome> {
        let mut replies = VecDeque::new();
        let mut step = machine.start();
        loop {
            step = match step {
                Step::Ballot { .. } => {
                    self.tick += 1;
                    machine.on_ballot(ballot(self.tick))
                }
                Step::Send { round, commands } => {
                    for (drive, command) in commands {
                        replies.push_back((round, drive, self.reply(drive, command)));
                    }
                    Step::Wait
                }
                Step::Wait | Step::Grace => {
                    let (round, drive, reply) = replies.pop_front().unwrap();
                    machine.on_reply(round, drive, reply)
                }
                end => return end,
            };
        }
    }

    fn read(&mut self) -> Candidate {
        let order: Vec<u8> = self.drives.up.iter().collect();
        let mut read = QuorumRead::new(self.drives, Target::Latest, &order);
        if let Step::Done(Ok(ReadResult::Found(found))) = self.run(&mut read) {
            return found.unwrap();
        }
        let mut resolve = Resolve::new(self.drives, Target::Latest, ResolveMode::Open);
        let step = self.run(&mut resolve);
        let Step::Done(Ok(Some(found))) = step else { panic!("{step:?}") };
        assert_eq!(resolve.settlement().is_some(), found.is_firm(self.drives.quorum));
        found
    }

    fn evaluate_condition(&mut self) -> Candidate {
        let step =
            self.run(&mut Conditional::new(self.drives, NULL, Subject::Register, OperationId(9)));
        let Step::Evaluate(Some(found)) = step else { panic!("{step:?}") };
        found
    }

    fn heads(&self) -> impl Iterator<Item = &Held> {
        self.keys.iter().filter_map(|key| key.registers.get(&NULL)?.head())
    }
}

const OBSERVERS: [fn(&mut TestSet) -> Candidate; 2] = [TestSet::read, TestSet::evaluate_condition];

#[test]
fn a_thin_version_gets_spare_shards_before_it_is_seen() {
    for observe in OBSERVERS {
        for (n, holders) in [(3, 2), (12, 8), (16, 12)] {
            let mut set = TestSet::new(n, holders, n);
            assert!(observe(&mut set).is_firm(set.drives.quorum));
            assert_eq!(set.heads().filter(|held| held.is_whole()).count(), usize::from(n));
        }
    }
}

#[test]
fn nothing_is_adopted_if_a_spare_exists_or_no_other_drive_is_online() {
    for observe in OBSERVERS {
        for (holders, up) in [(13, 16), (12, 12)] {
            let mut set = TestSet::new(16, holders, up);
            assert_eq!(observe(&mut set).verdict, Verdict::Settled);
            assert!(set.heads().all(|held| held.entry.ballot == ballot(10)));
        }
    }
}

#[test]
fn an_interrupted_write_is_chosen_although_the_other_drives_are_full() {
    for observe in OBSERVERS {
        for (n, holders, up) in [(16, 12, 16), (4, 2, 3), (8, 4, 6)] {
            let mut set = TestSet { first_full: 0, ..TestSet::new(n, holders, up) };
            let found = observe(&mut set);
            assert!(found.is_thin(set.drives.quorum));
            let accepted = set.heads().filter(|held| held.entry.ballot == found.entry.ballot);
            assert!(accepted.count() >= set.drives.quorum.write().into());
        }
    }
}

#[test]
fn a_listing_does_not_take_a_thin_version_from_its_pages() {
    let set = TestSet::new(3, 3, 3);
    let views = set.keys.iter().map(|key| key.view(Ballot::ZERO, true, false));
    let views: Vec<(u8, KeyView)> = (0..).zip(views).collect();
    assert!(judge_plain(set.drives.quorum, &views).is_some());
    assert_eq!(judge_plain(set.drives.quorum, &views[..2]), None);
}
