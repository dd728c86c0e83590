//! Finds the latest version of a key in the drives' replies, by evaluating its registers from the
//! newest down. A version is *live* if its register's value is not a tombstone.

use holdfast_types::{
    Ballot, EntryKind, OperationId, Quorum, VersionId,
    sabotage::{Bug, planted},
};

use crate::{
    judge::{
        Answer, Basis, Candidate, Judgement, Verdict, covering, judge, judge_without, versions_held,
    },
    state::KeyView,
};

/// Finds the latest version of a key: the live one of the highest rank. An open register above it
/// is returned instead, because it must be resolved first.
///
/// Replies have a *common bound* if each drive's bound reaches the highest ballot evaluated. The
/// result is also reported as open if too few replies have such a bound, or if too few reach far
/// enough down the versions. The caller then resolves the key, and the resolution's Prepare fixes
/// both problems.
#[must_use]
pub fn judge_latest(basis: Basis, quorum: Quorum, answers: &[Answer]) -> Judgement {
    judge_latest_without(basis, quorum, answers, &[])
}

/// As [`judge_latest`], but skips the operations in `ignored`.
#[must_use]
pub fn judge_latest_without(
    basis: Basis,
    quorum: Quorum,
    answers: &[Answer],
    ignored: &[OperationId],
) -> Judgement {
    if views(answers).all(|view| !view.more && view.end().is_null()) {
        return match judge_without(basis, quorum, answers, VersionId::NULL, ignored) {
            Judgement::Found(head) if is_gone(&head) => Judgement::Absent,
            judgement => judgement,
        };
    }
    judge_among_versions(basis, quorum, answers, ignored)
}

/// As [`judge_latest_without`], for a key that may have versions even if no reply shows one.
pub(crate) fn judge_among_versions(
    basis: Basis,
    quorum: Quorum,
    answers: &[Answer],
    ignored: &[OperationId],
) -> Judgement {
    let walk = VersionWalk::new(basis, quorum, answers, ignored, None);
    if views(answers).all(|view| knows(view, walk.newest)) {
        return walk.latest(answers);
    }
    // One drive may show a version that was adopted late, while another drive replied before it
    // accepted a version of higher rank. Only replies with a common bound show a consistent state
    // of the key.
    let common = |answer: &Answer| match answer {
        Answer::View(view) if knows(view, walk.newest) => answer.clone(),
        _ => Answer::None,
    };
    let common: Vec<Answer> = answers.iter().map(common).collect();
    match VersionWalk::new(basis, quorum, &common, ignored, None).latest(&common) {
        Judgement::Unknown { .. } if walk.unheard.is_none() => undecided(answers),
        judgement => judgement,
    }
}

/// Whether a drive's bound reaches `ballot`, so that it accepts nothing lower (INV-VERSION-4).
fn knows(view: &KeyView, ballot: Ballot) -> bool {
    view.highest.max(view.promise) >= ballot
}

fn is_gone(head: &Candidate) -> bool {
    head.verdict == Verdict::Settled && head.entry.kind == EntryKind::Tombstone
}

fn views(answers: &[Answer]) -> impl Iterator<Item = &KeyView> {
    answers.iter().filter_map(|a| if let Answer::View(view) = a { Some(view) } else { None })
}

/// The result if the replies allow no conclusion: an entry of the oldest version shown, marked as
/// open so that the caller resolves the key.
fn undecided(answers: &[Answer]) -> Judgement {
    let last = views(answers).filter_map(|view| view.registers.last());
    let heads = last.filter_map(|(version, register)| Some((*version, register.head()?)));
    let Some((version, held)) = heads.max_by_key(|(version, _)| *version) else {
        return Judgement::Unknown { have: 0, need: 1 };
    };
    Judgement::Found(Candidate::new(version, held.entry.clone()))
}

/// The result of evaluating a key's versions from the newest down.
pub(crate) struct VersionWalk {
    /// The live versions, newest first. The last one may be an open register instead.
    pub heads: Vec<Candidate>,
    /// The highest ballot among the evaluated heads, including tombstones.
    newest: Ballot,
    /// The position that the replies must reach for this result.
    reach: VersionId,
    /// The position that the caller asked for.
    through: VersionId,
    /// Whether fewer than R replies extend to `reach`.
    is_short: bool,
    /// Set if too few counting drives have replied to evaluate any register.
    unheard: Option<Judgement>,
}

impl VersionWalk {
    /// Walks down to the latest version, or to the first live one that is older than `through`.
    pub fn new(
        basis: Basis,
        quorum: Quorum,
        answers: &[Answer],
        ignored: &[OperationId],
        through: Option<VersionId>,
    ) -> Self {
        let mut walk = Self {
            heads: Vec::new(),
            newest: Ballot::ZERO,
            reach: VersionId::LAST,
            through: through.unwrap_or_default(),
            is_short: false,
            unheard: None,
        };
        let mut ranked: Vec<_> = versions_held(answers).into_iter().map(|v| (v, v)).collect();
        ranked.retain(|(_, version)| !version.is_null());
        match judge_without(basis, quorum, answers, VersionId::NULL, ignored) {
            Judgement::Found(null) => {
                let order =
                    if planted(Bug::NullRanksOldest) { Ballot::ZERO } else { null.entry.order };
                let rank = VersionId::of(order);
                let at = ranked.partition_point(|(other, _)| *other < rank);
                ranked.insert(at, (rank, VersionId::NULL));
                walk.newest = null.entry.ballot;
                if through == Some(VersionId::NULL) {
                    walk.through = rank;
                }
            }
            Judgement::Absent => {}
            unknown @ Judgement::Unknown { .. } => return Self { unheard: Some(unknown), ..walk },
        }
        for (rank, version) in ranked {
            if covering(answers, rank) < quorum.read() {
                return Self { reach: rank, is_short: true, ..walk };
            }
            let Judgement::Found(head) = judge_without(basis, quorum, answers, version, ignored)
            else {
                continue;
            };
            walk.newest = walk.newest.max(head.entry.ballot);
            if is_gone(&head) {
                if planted(Bug::TombstoneHidesOlder) {
                    return Self { reach: rank, ..walk };
                }
                continue;
            }
            let is_last = head.verdict == Verdict::Open || rank > walk.through;
            walk.heads.push(head);
            if is_last {
                return Self { reach: rank, ..walk };
            }
        }
        Self { is_short: covering(answers, VersionId::LAST) < quorum.read(), ..walk }
    }

    fn latest(mut self, answers: &[Answer]) -> Judgement {
        self.obstacle(answers)
            .or(self.heads.pop().map(Judgement::Found))
            .unwrap_or(Judgement::Absent)
    }

    /// The reason why [`Self::heads`] is not final, if there is one: too few replies, replies that
    /// end too early, or an open register.
    pub fn obstacle(&self, answers: &[Answer]) -> Option<Judgement> {
        if self.is_short {
            return Some(undecided(answers));
        }
        let open = self.heads.last().filter(|head| head.verdict == Verdict::Open);
        self.unheard.clone().or_else(|| open.cloned().map(Judgement::Found))
    }

    /// The version that the next request must reach, if a reply ended too early for this walk.
    pub(crate) fn needed_version(&self, answers: &[Answer]) -> Option<VersionId> {
        if views(answers).all(|view| view.covers(self.reach)) {
            return None;
        }
        // Request at least as much as the longest reply, so that a drive that missed many deletions
        // needs only one more request.
        let longest = views(answers).map(KeyView::end).max().unwrap_or_default();
        let reach = if self.reach == VersionId::LAST { longest } else { self.reach };
        Some(reach.max(longest).max(self.through))
    }
}

/// Whether another register of the key ranks above `order`. Tombstones count too, because a client
/// may have read the deleted version as the latest.
pub(crate) fn outranked(
    quorum: Quorum,
    answers: &[Answer],
    version: VersionId,
    order: Ballot,
) -> bool {
    let own = version.rank(order);
    let is_above = |other: VersionId| match judge(Basis::Prepare, quorum, answers, other) {
        Judgement::Found(head) => other.rank(head.entry.order) < own,
        Judgement::Absent => false,
        Judgement::Unknown { .. } => other < own,
    };
    versions_held(answers).into_iter().any(|other| other != version && is_above(other))
}

/// The highest ballot among the heads of the key's other registers, including tombstones. A
/// condition that was evaluated under a lower ballot may be false by now.
pub(crate) fn newest_elsewhere(quorum: Quorum, answers: &[Answer], version: VersionId) -> Ballot {
    let others = versions_held(answers).into_iter().filter(|other| *other != version);
    let found = others.filter_map(|other| match judge(Basis::Prepare, quorum, answers, other) {
        Judgement::Found(candidate) => Some(candidate.entry.ballot),
        Judgement::Absent | Judgement::Unknown { .. } => None,
    });
    found.max().unwrap_or(Ballot::ZERO)
}
