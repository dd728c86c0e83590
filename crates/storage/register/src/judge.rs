//! What a coordinator concludes from the drives' answers about one key.

use std::{borrow::Borrow, collections::BTreeMap};

use holdfast_types::{Ballot, Entry, EntryKind, OperationId, Quorum, VersionId, note::note_in};

use crate::state::{Held, HolderMask, KeyView};

/// What came back from one drive of the set, by shard index.
#[derive(Clone, PartialEq, Eq, Debug, Default, Hash)]
pub enum Answer {
    /// Nothing, or an error: unknown.
    #[default]
    None,
    /// What it holds.
    View(KeyView),
}

/// What the answers are to: whether they show the drives at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Basis {
    /// Reads and pages of scans: each answer shows its drive at a moment of its own, and the drive may have
    /// accepted anything since.
    Reads,
    /// One and the same Prepare: since a drive answered it has accepted nothing below its ballot, and all
    /// that was shown lies below it.
    Prepare,
}

/// Where a candidate stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Verdict {
    /// Chosen for all time.
    Settled,
    /// May have been chosen, may yet be.
    Open,
}

/// An operation that drives hold for a register.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub struct Candidate {
    /// The version it is of.
    pub version: VersionId,
    /// Its entry under the highest ballot seen.
    pub entry: Entry,
    /// Drives that hold it under any ballot, by shard index.
    pub holders: HolderMask,
    /// Drives whose shard is there, by shard index (all holders when it has no data).
    pub shards: HolderMask,
    /// Whether a drive flagged it settled.
    pub flagged: bool,
    /// Settled or open.
    pub verdict: Verdict,
}

impl Candidate {
    /// What no drive holds yet: an entry about to be written under a promise.
    #[must_use]
    pub fn new(version: VersionId, entry: Entry) -> Self {
        let none = HolderMask::default();
        let verdict = Verdict::Open;
        Self { version, entry, holders: none, shards: none, flagged: false, verdict }
    }

    /// Counts a drive that holds it.
    fn note(&mut self, index: u8, held: &Held) {
        self.holders = self.holders.with(index);
        if held.is_whole() {
            self.shards = self.shards.with(index);
        }
        self.flagged |= held.settled;
    }

    /// Whether it has an event note, and no drive shows that its event is in the feed. An entry is
    /// flagged as settled only after that (INV-FEED-1).
    #[must_use]
    pub fn owes_event(&self) -> bool {
        !self.flagged && note_in(&self.entry.metadata).is_some()
    }

    /// Whether success may rest on it: it is settled, and it was or is held by `A_v` drives. What was
    /// chosen by fewer may still be lost with one drive, and with it what it replaced.
    #[must_use]
    pub fn is_firm(&self, quorum: Quorum) -> bool {
        let need = quorum.acknowledged(self.entry.data_shards());
        self.verdict == Verdict::Settled && (self.flagged || self.shards.count() >= need)
    }

    /// Whether it is chosen, but its body may have fewer shards than an acknowledged one. It gets
    /// more before a client sees it (INV-QUORUM-3).
    #[must_use]
    pub fn is_thin(&self, quorum: Quorum) -> bool {
        self.verdict == Verdict::Settled && self.entry.data_shards() > 0 && !self.is_firm(quorum)
    }
}

/// The conclusion for one register.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum Judgement {
    /// No candidate can have been chosen: the register is empty.
    Absent,
    /// The best candidate that is not out.
    Found(Candidate),
    /// Too few drives answered to conclude anything: fewer than R that count.
    Unknown {
        /// Counting answers there are.
        have: u8,
        /// Counting answers needed.
        need: u8,
    },
}

/// Judges one register.
///
/// By highest ballot: *settled* if flagged, or held under one ballot by `T_v` drives, `k_v` shards being
/// there; *out* if `j + u < T_v`, j counting holders under any ballot and u the drives that did not answer,
/// or do not count and do not hold it; else *open*.
///
/// One more candidate is out: when every drive answered one and the same Prepare, fewer than `k_v` of its
/// shards are left and `j + u < A_v`. It was never acknowledged and nobody can ever read it, so it must not
/// hide what is below it for ever, whether its shards went with their drives or rotted away.
/// Reads never show that.
#[must_use]
pub fn judge(basis: Basis, quorum: Quorum, answers: &[Answer], version: VersionId) -> Judgement {
    judge_without(basis, quorum, answers, version, &[])
}

/// As [`judge`] for the replies to one Prepare, without the candidates that would be lost if the
/// drives that are being rebuilt counted already (INV-MEMBER-8).
pub(crate) fn judge_restorable(
    quorum: Quorum,
    answers: &[Answer],
    version: VersionId,
) -> Judgement {
    let candidates = collect(answers, version).into_iter().map(|tally| tally.candidate);
    let lost =
        candidates.filter(|it| !it.flagged && is_lost(Basis::Prepare, quorum, answers, it, 0));
    let lost: Vec<OperationId> = lost.map(|it| it.entry.operation).collect();
    judge_without(Basis::Prepare, quorum, answers, version, &lost)
}

/// As [`judge`], blind to the operations of `ignored`: ones known not to have been chosen.
#[must_use]
pub(crate) fn judge_without(
    basis: Basis,
    quorum: Quorum,
    answers: &[Answer],
    version: VersionId,
    ignored: &[OperationId],
) -> Judgement {
    assert_eq!(answers.len(), usize::from(quorum.n()), "one answer for each drive of the set");
    let counting = covering(answers, version);
    let mut candidates = collect(answers, version);
    candidates.retain(|tally| !ignored.contains(&tally.candidate.entry.operation));
    candidates.sort_by_key(|c| std::cmp::Reverse(c.candidate.entry.ballot));
    if counting < quorum.read() {
        return Judgement::Unknown { have: counting, need: quorum.read() };
    }
    for tally in candidates {
        let needed = quorum.chosen(tally.candidate.entry.data_shards());
        let unknown = unknown_for(answers, &tally.candidate);
        if tally.is_settled(needed) {
            return Judgement::Found(tally.into_candidate(Verdict::Settled));
        }
        let lost = is_lost(basis, quorum, answers, &tally.candidate, unknown);
        if tally.candidate.holders.count() + unknown >= needed && !lost {
            return Judgement::Found(tally.into_candidate(Verdict::Open));
        }
    }
    Judgement::Absent
}

/// [`crate::judge_latest`] where it is plain to see: all drives that answered, by shard index,
/// that show anything show the same one entry of a key without versions, under one ballot, and it
/// is settled and not thin. `None` where more has to be looked at. Nearly every key of a list is
/// such, and this costs a tenth.
#[must_use]
pub fn judge_plain(quorum: Quorum, views: &[(u8, impl Borrow<KeyView>)]) -> Option<Judgement> {
    let mut found: Option<Candidate> = None;
    for (index, view) in views {
        let view: &KeyView = view.borrow();
        let Some((version, register)) = view.registers.first() else { continue };
        let [held] = &register.entries[..] else { return None };
        if *version != VersionId::NULL || view.registers.len() > 1 || view.more {
            return None;
        }
        let candidate = found.get_or_insert_with(|| Candidate::new(*version, held.entry.clone()));
        let same = candidate.entry.operation == held.entry.operation
            && candidate.entry.ballot == held.entry.ballot;
        if !same {
            return None;
        }
        candidate.note(*index, held);
    }
    let counting = views.iter().filter(|(_, view)| Borrow::<KeyView>::borrow(view).counts).count();
    let found = found.filter(|_| counting >= usize::from(quorum.read()))?;
    let (data, by_one_ballot) = (found.entry.data_shards(), found.holders.count());
    let is_readable = found.shards.count() >= data;
    if !(found.flagged || (is_readable && by_one_ballot >= quorum.chosen(data))) {
        return None;
    }
    let is_gone = found.entry.kind == EntryKind::Tombstone;
    let settled = Candidate { verdict: Verdict::Settled, ..found };
    if settled.is_thin(quorum) {
        return None;
    }
    Some(if is_gone { Judgement::Absent } else { Judgement::Found(settled) })
}

/// The drives that count and whose replies reach this position among the key's versions.
pub(crate) fn covering(answers: &[Answer], version: VersionId) -> u8 {
    let covers = |a: &&Answer| matches!(a, Answer::View(v) if v.counts && v.covers(version));
    answers.iter().filter(covers).count() as u8
}

/// The entries of a register that are [firm](Candidate::is_firm), whatever is above them.
pub(crate) fn firm_candidates(
    quorum: Quorum,
    answers: &[Answer],
    version: VersionId,
) -> impl Iterator<Item = Candidate> + use<> {
    let tallies = collect(answers, version).into_iter();
    tallies
        .filter(move |tally| tally.is_settled(quorum.chosen(tally.candidate.entry.data_shards())))
        .map(|tally| tally.into_candidate(Verdict::Settled))
        .filter(move |candidate| candidate.is_firm(quorum))
}

/// A candidate with its holders under each ballot.
struct CandidateTally {
    candidate: Candidate,
    by_ballot: BTreeMap<Ballot, u8>,
}

impl CandidateTally {
    fn is_settled(&self, needed: u8) -> bool {
        let Candidate { entry, shards, flagged, .. } = &self.candidate;
        let readable = shards.count() >= entry.data_shards();
        *flagged || (readable && self.by_ballot.values().any(|count| *count >= needed))
    }

    fn into_candidate(self, verdict: Verdict) -> Candidate {
        Candidate { verdict, ..self.candidate }
    }
}

/// Gathers the candidates of a register over all answers.
fn collect(answers: &[Answer], version: VersionId) -> Vec<CandidateTally> {
    let mut tallies: BTreeMap<OperationId, CandidateTally> = BTreeMap::new();
    for (index, answer) in answers.iter().enumerate() {
        let Answer::View(view) = answer else { continue };
        let Some(register) = view.registers.get(&version) else { continue };
        for held in &register.entries {
            let tally = tallies.entry(held.entry.operation).or_insert_with(|| CandidateTally {
                candidate: Candidate::new(version, held.entry.clone()),
                by_ballot: BTreeMap::new(),
            });
            let candidate = &mut tally.candidate;
            if held.entry.ballot > candidate.entry.ballot {
                candidate.entry = held.entry.clone();
            }
            candidate.note(index as u8, held);
            *tally.by_ballot.entry(held.entry.ballot).or_default() += 1;
        }
    }
    tallies.into_values().collect()
}

/// Drives that may hold the candidate without our knowing: silent ones, those whose reply ends
/// before its version (INV-VERSION-3), and uncounted ones that do not show it.
fn unknown_for(answers: &[Answer], candidate: &Candidate) -> u8 {
    let unknown = answers.iter().enumerate().filter(|(index, answer)| match answer {
        Answer::None => true,
        Answer::View(view) if !view.covers(candidate.version) => true,
        Answer::View(view) => !view.counts && !candidate.holders.has(*index as u8),
    });
    unknown.count() as u8
}

/// Whether a candidate can neither have been acknowledged nor ever be read again (INV-REG-6). Answers to Reads come at
/// different times: a drive that did not hold it then may be the one that made it acknowledged before another
/// lost its shard, even if it shows a ballot above it, for that may be of an adoption which it saw later than
/// others. After one Prepare what any drive did not hold it can never hold below the ballot.
fn is_lost(
    basis: Basis,
    quorum: Quorum,
    answers: &[Answer],
    candidate: &Candidate,
    unknown: u8,
) -> bool {
    let data = candidate.entry.data_shards();
    basis == Basis::Prepare
        && answers.iter().all(|a| matches!(a, Answer::View(view) if view.covers(candidate.version)))
        && candidate.shards.count() < data
        && candidate.holders.count() + unknown < quorum.acknowledged(data)
}

/// The registers of the key that any drive holds, each once.
#[must_use]
pub fn versions_held(answers: &[Answer]) -> Vec<VersionId> {
    let views = answers.iter().filter_map(|a| if let Answer::View(v) = a { Some(v) } else { None });
    let mut versions: Vec<VersionId> = views.flat_map(|v| v.registers.keys().copied()).collect();
    versions.sort_unstable();
    versions.dedup();
    versions
}
