//! Determines whether a write that some drives accepted and others refused has taken effect.
//!
//! The evidence is the replies to a Prepare: the entries that the drives hold, and their *memory*
//! of the operations that they accepted. A restart erases that memory, so this module also has
//! checks that do not need it.

use std::{collections::BTreeSet, ops::RangeInclusive};

use holdfast_types::{
    Ballot, OperationId, Quorum, VersionId,
    sabotage::{Bug, planted},
};

use crate::{
    adopting::Adopting,
    command::{Reply, Round},
    judge::{Answer, Basis, Candidate, Judgement, covering, judge},
    round::AcceptRound,
    state::HolderMask,
};

/// The conclusion about one operation.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub(crate) enum OperationEffect {
    /// The operation was chosen: a write quorum accepted it under each of these ballots.
    Took(Vec<Ballot>),
    /// The operation was not chosen under any ballot below the promised one, and never can be.
    None,
    /// Drives that are silent, restarted or being rebuilt may have accepted the operation.
    Unknown,
}

/// A writer's own rounds of Accept that it gave up after a refusal. The writer keeps their replies,
/// because a drive that is offline or has just restarted cannot say later that it refused. Such
/// a round had too few holders to acknowledge its entry, but may still have chosen it.
#[derive(Clone, Default, Debug, Hash)]
pub(crate) struct FailedRounds {
    rounds: Vec<FailedRound>,
    /// The ballot of the latest Prepare for which [`is_unchosen`] held.
    unchosen_below: Option<Ballot>,
}

#[derive(Clone, Debug, Hash)]
struct FailedRound {
    round: Round,
    ballot: Ballot,
    replies: AcceptRound,
    /// Whether the entry is known not to have been chosen under a lower ballot.
    was_unchosen: bool,
}

impl FailedRounds {
    pub(crate) fn note_write(&mut self, round: Round, ballot: Ballot, replies: AcceptRound) {
        self.push(FailedRound { round, ballot, replies, was_unchosen: true });
    }

    /// Records that [`is_unchosen`] holds for the Prepare of `ballot`. The drives have promised to
    /// accept nothing lower, so this stays true.
    pub(crate) const fn note_unchosen_below(&mut self, ballot: Ballot) {
        self.unchosen_below = Some(ballot);
    }

    pub(crate) fn note_adoption(&mut self, round: Round, adopting: Adopting) {
        let (ballot, replies) = adopting.into_round();
        let was_unchosen = self.unchosen_below == Some(ballot);
        self.push(FailedRound { round, ballot, replies, was_unchosen });
    }

    fn push(&mut self, round: FailedRound) {
        if !planted(Bug::FailedRoundsForgotten) {
            self.rounds.push(round);
        }
    }

    /// Records a reply that arrived after its round was given up. Returns false if none was
    /// expected.
    pub(crate) fn note_late(&mut self, round: Round, drive: u8, reply: &Reply) -> bool {
        let failed = self.rounds.iter_mut().find(|it| it.round == round);
        failed.is_some_and(|it| it.replies.note(drive, reply))
    }

    /// The drives that may have accepted an entry under `ballot`.
    fn possible_acceptors(&self, quorum: Quorum, ballot: Ballot) -> HolderMask {
        let failed = self.rounds.iter().find(|it| it.ballot == ballot);
        failed.map_or(HolderMask::full(quorum.n()), |it| it.replies.possible_acceptors())
    }

    /// Whether the entry of `ballot` is known not to have been chosen under that ballot or a lower
    /// one.
    fn chose_nothing(&self, quorum: Quorum, ballot: Ballot) -> bool {
        self.rounds.iter().any(|it| it.ballot == ballot && it.was_unchosen)
            && self.possible_acceptors(quorum, ballot).count() < quorum.write()
    }

    /// Whether every entry in the replies to a Prepare is either older than the writer's `own`
    /// ballots, or from a failed round and never chosen. This check does not need the drives'
    /// memory. If an entry had been chosen, one of the drives would show that entry or its
    /// replacement, unless the register was purged. A purge leaves no entry at all (INV-PURGE-1),
    /// so the replies must show at least one entry.
    pub(crate) fn explain_all(
        &self,
        quorum: Quorum,
        answers: &[Answer],
        version: VersionId,
        own: &[Ballot],
    ) -> bool {
        let Some(first) = own.iter().min() else { return false };
        let registers = answers.iter().filter_map(|answer| match answer {
            Answer::View(view) => view.registers.get(&version),
            Answer::None => None,
        });
        let mut held = registers.flat_map(|it| &it.entries).map(|it| it.entry.ballot).peekable();
        covering(answers, version) >= quorum.read()
            && held.peek().is_some()
            && held.all(|ballot| ballot < *first || self.chose_nothing(quorum, ballot))
    }
}

/// Evaluates the replies to a Prepare whose `since` is the time of the operation's first ballot.
///
/// A drive has accepted the operation under a ballot if it remembers that, or holds the entry under
/// that ballot with its shard. A drive has certainly not accepted it if neither is true, and the
/// drive is a counting drive with a complete memory. A drive that refused one of the writer's own
/// rounds, or was not sent it, has not accepted the operation under that round's ballot.
///
/// Every other drive is uncertain, including a drive that only holds the entry without its shard.
/// In that case, the operation may have had so few shards left that other coordinators did not
/// treat it as chosen, and later writes may depend on their conclusion.
#[must_use]
pub(crate) fn effect(
    quorum: Quorum,
    answers: &[Answer],
    operation: OperationId,
    failed: &FailedRounds,
) -> OperationEffect {
    let mut ballots = BTreeSet::new();
    for answer in answers {
        let Answer::View(view) = answer else { continue };
        ballots.extend(view.memory.iter().filter(|m| m.operation == operation).map(|m| m.ballot));
        let held = view.registers.values().flat_map(|r| &r.entries);
        ballots.extend(held.filter(|h| h.entry.operation == operation).map(|h| h.entry.ballot));
    }
    let needed = usize::from(quorum.write());
    let mut took = Vec::new();
    let mut possible =
        answers.iter().filter(|a| !has_complete_memory(a, operation)).count() >= needed;
    for ballot in ballots {
        let yes = answers.iter().filter(|a| has_accepted(a, operation, ballot)).count();
        if yes >= needed {
            took.push(ballot);
        }
        let may_have_accepted = |drive: &u8| {
            let answer = &answers[usize::from(*drive)];
            has_accepted(answer, operation, ballot) || !has_complete_memory(answer, operation)
        };
        let acceptors = failed.possible_acceptors(quorum, ballot);
        possible |= acceptors.iter().filter(may_have_accepted).count() >= needed;
    }
    match (took.is_empty(), possible) {
        (false, _) => OperationEffect::Took(took),
        (true, true) => OperationEffect::Unknown,
        (true, false) => OperationEffect::None,
    }
}

/// Whether the replies to a Prepare show that a new version was never chosen. This check does not
/// need the drives' memory, because only a tombstone removes an entry from a version's register.
///
/// `seal` is the writer's own tombstone. An adoption replaces an entry's ballot, and so hides
/// whether the entry was chosen under the earlier ballot. A failed adoption is therefore evidence
/// only if its own Prepare had shown that the entry was not chosen.
///
/// For a write that its caller has withdrawn (`Machine::withdraw`), an empty register proves
/// nothing, because the key may have moved to another set.
pub(crate) fn is_unchosen(
    quorum: Quorum,
    answers: &[Answer],
    version: VersionId,
    seal: OperationId,
    failed: &FailedRounds,
    is_withdrawn: bool,
) -> bool {
    let has_entry = |answer: &Answer| {
        let Answer::View(view) = answer else { return false };
        view.registers.get(&version).is_some_and(|register| !register.entries.is_empty())
    };
    if version.is_null() || (is_withdrawn && !answers.iter().any(has_entry)) {
        return false;
    }
    let has_only_failed = |answer: &Answer| {
        let Answer::View(view) = answer else { return true };
        let mut entries = view.registers.get(&version).into_iter().flat_map(|r| &r.entries);
        entries
            .all(|it| failed.chose_nothing(quorum, it.entry.ballot) || it.entry.operation == seal)
    };
    match judge(Basis::Prepare, quorum, answers, version) {
        Judgement::Absent => true,
        Judgement::Found(head) => {
            head.entry.operation == seal || answers.iter().all(has_only_failed)
        }
        Judgement::Unknown { .. } => false,
    }
}

/// Whether the replies to a Prepare show that the register's value has not changed since before the
/// first of a writer's `own` ballots. This check does not need the drives' memory: if the writer's
/// entry had been chosen, that entry or its replacement would be the head.
///
/// `order` is the order of the writer's entry. It is below the writer's first ballot if the entry
/// keeps an older order, as a revision does. `seal` is the writer's tombstone, which the writer
/// sends only after it has found that its write was not chosen.
pub(crate) fn is_unchanged_since(
    quorum: Quorum,
    answers: &[Answer],
    version: VersionId,
    own: &[Ballot],
    order: Ballot,
    seal: OperationId,
) -> bool {
    let Some(first) = own.iter().min() else { return false };
    let holds_own = |answer: &Answer| {
        let Answer::View(view) = answer else { return false };
        let mut entries = view.registers.get(&version).into_iter().flat_map(|r| &r.entries);
        entries.any(|held| own.contains(&held.entry.ballot))
    };
    // An accepted entry leaves a drive only for a higher entry, or through a purge.
    let has_accepted_nothing = |answer: &&Answer| {
        let Answer::View(view) = answer else { return false };
        let has_purged_nothing = view.purge_floor.as_deref().is_some_and(|floor| floor < first);
        view.counts
            && view.covers(version)
            && view.registers.get(&version).is_none_or(|register| register.entries.is_empty())
            && (has_purged_nothing || (view.remembers && view.memory.is_empty()))
    };
    // Adoptions and revisions raise a value's ballot, but not its order. Only a write replicated
    // from another server, whose order has generation 0, gives `null` a lower order.
    let is_older = |head: Ballot| {
        version.is_null() && order >= *first && head.generation > 0 && head.time < first.time
    };
    // As in a read, an entry with too few shards is not skipped, because it may have been chosen.
    match judge(Basis::Reads, quorum, answers, version) {
        Judgement::Found(Candidate { entry, .. }) => {
            entry.ballot < *first || is_older(entry.order) || entry.operation == seal
        }
        // The register would also have no value if the write had been chosen, deleted and purged.
        // But a purge leaves no older entry on any drive (INV-PURGE-1), so a drive that still holds
        // the writer's entry rules out a purge. If none does, a read quorum must prove that it has
        // never accepted the entry.
        Judgement::Absent => {
            answers.iter().any(holds_own)
                || answers.iter().filter(has_accepted_nothing).count() >= quorum.read().into()
        }
        Judgement::Unknown { .. } => false,
    }
}

/// Whether the replies to a Prepare show that only harmless operations on the key can have been
/// chosen under a ballot in `between`. A write quorum includes one of any R drives, so an operation
/// was not chosen under a ballot if R drives with a complete memory did not accept it.
pub(crate) fn is_undisturbed(
    quorum: Quorum,
    answers: &[Answer],
    between: RangeInclusive<Ballot>,
    is_harmless: impl Fn(OperationId) -> bool,
) -> bool {
    let memories = answers.iter().filter_map(|answer| match answer {
        Answer::View(view) if view.counts && view.remembers => Some(&view.memory),
        _ => None,
    });
    let needed = usize::from(quorum.read());
    let was_not_chosen = |ballot: Ballot| {
        let lacking = memories.clone().filter(|it| it.iter().all(|it| it.ballot != ballot));
        lacking.count() >= needed
    };
    let mut accepted = memories.clone().flatten().filter(|it| between.contains(&it.ballot));
    memories.clone().count() >= needed
        && accepted.all(|it| is_harmless(it.operation) || was_not_chosen(it.ballot))
}

/// Whether a drive's reply is certain to show every ballot under which the drive has accepted
/// `operation`.
fn has_complete_memory(answer: &Answer, operation: OperationId) -> bool {
    let Answer::View(view) = answer else { return false };
    let mut held = view.registers.values().flat_map(|r| &r.entries);
    let short = held.any(|h| h.entry.operation == operation && !h.is_whole());
    view.counts && view.remembers && !short
}

fn has_accepted(answer: &Answer, operation: OperationId, ballot: Ballot) -> bool {
    let Answer::View(view) = answer else { return false };
    view.memory.iter().any(|m| m.operation == operation && m.ballot == ballot)
        || view
            .registers
            .values()
            .flat_map(|r| &r.entries)
            .any(|h| h.entry.operation == operation && h.entry.ballot == ballot && h.is_whole())
}
