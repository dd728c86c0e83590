//! One key of a bucket with versioning and object lock.
//!
//! A version list is read page by page, so it is not a snapshot. The rules therefore use intervals
//! instead of a search: from the history follows when each version certainly existed and when it
//! was certainly gone, and every response must fit that.
//!
//! 1. A version that was acknowledged or seen stays until a delete by its ID may have removed it.
//! 2. A version that was deleted, or found missing, never comes back.
//! 3. A delete does not remove a locked version, and is refused only if there was a lock.
//! 4. Real time, lists and reads of the latest version agree on which of two versions is newer.
//! 5. Every version comes from a write, and a write creates at most one version.

use std::collections::{BTreeMap, BTreeSet};

use super::Event;

/// A time that never comes.
pub(crate) const NEVER: u64 = u64::MAX;

/// A version as a client saw it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version {
    /// Its version ID.
    pub id: String,
    /// Its size, which names the PUT that wrote it; `None` for a delete marker.
    pub size: Option<u64>,
}

/// What was done to the key, with the response. An event that never returned may take effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum VersionOp {
    /// A PUT or a completed upload, or a DELETE without a version ID if there is no size.
    Write {
        /// No two PUTs of a key have the same size.
        size: Option<u64>,
        /// The new version, if the write was acknowledged.
        id: Option<String>,
        /// The end of its retention; 0 without one.
        retained_until: u64,
    },
    /// A DELETE by version ID.
    Delete(String),
    /// A DELETE by version ID that was refused because of a lock.
    Refused(String),
    /// A legal hold was placed.
    Hold(String),
    /// A legal hold was removed.
    Release(String),
    /// A read by version ID found the version.
    Found(Version),
    /// A request by version ID found nothing.
    Missing(String),
    /// The latest version, if the key has any.
    Latest(Option<Version>),
    /// All versions, newest first.
    Listed(Vec<Version>),
}

impl VersionOp {
    /// The versions that the response shows to exist.
    pub fn versions(&self) -> Vec<Version> {
        match self {
            Self::Write { size, id: Some(id), .. } => vec![Version { id: id.clone(), size: *size }],
            Self::Found(version) | Self::Latest(Some(version)) => vec![version.clone()],
            Self::Listed(versions) => versions.clone(),
            _ => Vec::new(),
        }
    }

    fn shows(&self, id: &str) -> bool {
        self.versions().iter().any(|version| version.id == id)
    }

    /// Whether the response shows that the version does not exist, or no longer does.
    fn denies(&self, id: &str) -> bool {
        match self {
            Self::Delete(named) | Self::Missing(named) => named == id,
            Self::Latest(None) => true,
            Self::Listed(_) => !self.shows(id),
            _ => false,
        }
    }
}

type History = [Event<VersionOp>];

fn end_of(event: &Event<VersionOp>) -> u64 {
    event.returned.unwrap_or(NEVER)
}

/// The bounds on one version's life that follow from a history.
struct Lifetime {
    /// It did not exist before this time.
    written_after: u64,
    /// It existed at this time or before.
    written_by: u64,
    /// No delete can have removed it before this time.
    kept_until: u64,
    /// The end of its retention.
    retained_until: u64,
}

impl Lifetime {
    fn of(version: &Version, history: &History) -> Result<Self, String> {
        let id = &version.id;
        let write = write_of(version, history).ok_or(format!("nobody wrote {version:?}"))?;
        let retained_until = match write.op {
            VersionOp::Write { retained_until, .. } => retained_until,
            _ => 0,
        };
        let sightings = history.iter().filter(|event| event.op.shows(id));
        let deletes = history.iter().filter(|event| event.op == VersionOp::Delete(id.clone()));
        let earliest_effect = |delete: &Event<VersionOp>| {
            delete.called.max(retained_until).max(held_until(id, delete.called, history))
        };
        Ok(Self {
            written_after: write.called,
            written_by: sightings.map(end_of).min().unwrap_or(NEVER),
            kept_until: deletes.map(earliest_effect).min().unwrap_or(NEVER),
            retained_until,
        })
    }

    /// Whether the version certainly existed during all of an event.
    fn spans(&self, event: &Event<VersionOp>) -> bool {
        self.written_by < event.called && end_of(event) < self.kept_until
    }
}

/// The write that was acknowledged with the version's ID, or else the first that may have made it.
fn write_of<'a>(version: &Version, history: &'a History) -> Option<&'a Event<VersionOp>> {
    let first = |wanted: Option<&String>| {
        let writes = history.iter().filter(|event| {
            matches!(&event.op, VersionOp::Write { size, id, .. }
                if *size == version.size && id.as_ref() == wanted)
        });
        writes.min_by_key(|event| event.called)
    };
    first(Some(&version.id)).or_else(|| first(None))
}

/// The earliest end of the legal holds that were acknowledged before `time`.
fn held_until(id: &str, time: u64, history: &History) -> u64 {
    let of = |op: VersionOp| history.iter().filter(move |event| event.op == op);
    let earliest_release = |hold: &Event<VersionOp>| {
        let releases = of(VersionOp::Release(id.to_owned()));
        let later = releases.filter(|release| end_of(release) >= hold.called);
        later.map(|release| release.called).min().unwrap_or(NEVER)
    };
    let holds = of(VersionOp::Hold(id.to_owned())).filter(|hold| end_of(hold) < time);
    holds.map(earliest_release).max().unwrap_or(0)
}

/// Checks the history of one key.
///
/// # Errors
/// The first rule that it breaks, with the events that show it.
pub fn check(history: &History) -> Result<(), String> {
    let mut lifetimes = BTreeMap::new();
    for version in identify(history)? {
        let lifetime = Lifetime::of(&version, history)?;
        check_existence(&version.id, &lifetime, history)?;
        lifetimes.insert(version.id, lifetime);
    }
    check_order(&lifetimes, history)
}

/// All versions that were seen. An ID has one size, and there is a write for each ID.
fn identify(history: &History) -> Result<Vec<Version>, String> {
    let mut sizes = BTreeMap::new();
    for version in history.iter().flat_map(|event| event.op.versions()) {
        if sizes.insert(version.id.clone(), version.size).is_some_and(|size| size != version.size) {
            return Err(format!("version {} changed its content", version.id));
        }
    }
    for wanted in sizes.values().collect::<BTreeSet<_>>() {
        let is_write = |op: &VersionOp| match op {
            VersionOp::Write { size, .. } => size == wanted,
            _ => false,
        };
        let writes = history.iter().filter(|event| is_write(&event.op)).count();
        let versions = sizes.values().filter(|size| *size == wanted).count();
        if versions > writes {
            return Err(format!("{writes} writes of size {wanted:?} made {versions} versions"));
        }
    }
    Ok(sizes.into_iter().map(|(id, size)| Version { id, size }).collect())
}

/// Rules 1 to 3.
fn check_existence(id: &str, lifetime: &Lifetime, history: &History) -> Result<(), String> {
    if lifetime.written_by < lifetime.written_after {
        return Err(format!("version {id} was seen before it was written"));
    }
    let denials = history.iter().filter(|event| event.called > lifetime.written_by);
    let denials = denials.filter(|event| event.returned.is_some() && event.op.denies(id));
    if let Some(gone) = denials.min_by_key(|event| end_of(event)) {
        if lifetime.spans(gone) {
            return Err(match gone.op {
                VersionOp::Delete(_) => format!("locked version {id} was deleted: {gone:?}"),
                _ => format!("version {id} is lost: {gone:?}"),
            });
        }
        let is_back = |event: &&Event<VersionOp>| event.called > end_of(gone) && event.op.shows(id);
        if let Some(back) = history.iter().find(is_back) {
            return Err(format!("version {id} came back: {gone:?}, then {back:?}"));
        }
    }
    let first = |op: VersionOp, time: fn(&Event<VersionOp>) -> u64| {
        history.iter().filter(|event| event.op == op).map(time).min().unwrap_or(NEVER)
    };
    let first_hold = first(VersionOp::Hold(id.to_owned()), |hold| hold.called);
    let first_refusal = first(VersionOp::Refused(id.to_owned()), end_of);
    if lifetime.retained_until == 0 && first_refusal < first_hold {
        return Err(format!("the deletion of version {id} was refused without a lock"));
    }
    Ok(())
}

/// Rule 4.
fn check_order(lifetimes: &BTreeMap<String, Lifetime>, history: &History) -> Result<(), String> {
    // For each pair (newer, older), an event that says so.
    let mut claims = BTreeMap::new();
    for event in history {
        match &event.op {
            VersionOp::Listed(versions) => {
                for (place, newer) in versions.iter().enumerate() {
                    let older = versions[place + 1..].iter();
                    claims.extend(older.map(|older| ((&newer.id, &older.id), event)));
                }
            }
            VersionOp::Latest(Some(latest)) => {
                let others = lifetimes.iter().filter(|(id, _)| **id != latest.id);
                let alive = others.filter(|(_, lifetime)| lifetime.spans(event));
                claims.extend(alive.map(|(older, _)| ((&latest.id, older), event)));
            }
            _ => {}
        }
    }
    for ((newer, older), event) in &claims {
        if newer == older {
            return Err(format!("version {newer} is listed twice: {event:?}"));
        }
        if lifetimes[*newer].written_by < lifetimes[*older].written_after {
            return Err(format!("version {newer} is older than {older}, but: {event:?}"));
        }
        if let Some(other) = claims.get(&(*older, *newer)) {
            return Err(format!("{newer} and {older} have no one order: {event:?}, {other:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{VersionOp::*, *};

    /// Version `n` has the ID "n" and `n` bytes.
    fn version(n: u64) -> Version {
        Version { id: id(n), size: Some(n) }
    }

    fn id(n: u64) -> String {
        n.to_string()
    }

    fn retained(n: u64, retained_until: u64) -> VersionOp {
        Write { size: Some(n), id: Some(id(n)), retained_until }
    }

    fn put(n: u64) -> VersionOp {
        retained(n, 0)
    }

    fn unacknowledged(size: Option<u64>) -> VersionOp {
        Write { size, id: None, retained_until: 0 }
    }

    fn latest(n: u64) -> VersionOp {
        Latest(Some(version(n)))
    }

    fn listed(numbers: &[u64]) -> VersionOp {
        Listed(numbers.iter().copied().map(version).collect())
    }

    /// Event `n` lasts from `10 n` to `10 n + 5`. `change` gets the history before it is checked.
    fn verdict(ops: Vec<VersionOp>, change: fn(&mut History)) -> Result<(), String> {
        let event = |(n, op): (u64, _)| Event { called: 10 * n, returned: Some(10 * n + 5), op };
        let mut history: Vec<_> = (0..).zip(ops).map(event).collect();
        change(&mut history);
        check(&history)
    }

    fn in_turn(_: &mut History) {}

    fn second_is_unknown(history: &mut History) {
        history[1].returned = None;
    }

    fn first_two_overlap(history: &mut History) {
        history[1].called = 0;
    }

    #[test]
    fn correct_histories_pass() {
        let marker = Version { id: id(9), size: None };
        let histories: Vec<(Vec<VersionOp>, fn(&mut History))> = vec![
            (
                vec![put(1), put(2), listed(&[2, 1]), Delete(id(2)), latest(1), Missing(id(2))],
                in_turn,
            ),
            (vec![put(1), put(2), latest(1), listed(&[1, 2])], first_two_overlap),
            (vec![put(1), Delete(id(1)), Found(version(1)), Latest(None)], second_is_unknown),
            (vec![put(1), unacknowledged(Some(2)), listed(&[1]), latest(2)], second_is_unknown),
            (vec![put(1), unacknowledged(None), Latest(Some(marker))], second_is_unknown),
            (vec![retained(1, 18), Refused(id(1)), Delete(id(1)), listed(&[])], in_turn),
            (vec![put(1), Hold(id(1)), Refused(id(1)), Release(id(1)), Delete(id(1))], in_turn),
            (vec![put(1), Hold(id(1)), Delete(id(1))], second_is_unknown),
            (vec![put(1), Release(id(1)), Hold(id(1)), Delete(id(1))], second_is_unknown),
        ];
        for (ops, change) in histories {
            assert_eq!(verdict(ops.clone(), change), Ok(()), "{ops:?}");
        }
    }

    /// Each history has one planted fault, which the verdict must name.
    #[test]
    fn faulty_histories_are_found() {
        let other = |n, size| Found(Version { id: id(n), size });
        let faults: Vec<(&str, Vec<VersionOp>, fn(&mut History))> = vec![
            ("1 is lost", vec![put(1), put(2), Missing(id(1))], in_turn),
            ("1 is lost", vec![put(1), put(2), listed(&[2])], in_turn),
            ("1 is lost", vec![put(1), Latest(None)], in_turn),
            (
                "2 is lost",
                vec![put(1), unacknowledged(Some(2)), latest(2), listed(&[1])],
                second_is_unknown,
            ),
            (
                "1 is lost",
                vec![retained(1, NEVER), Delete(id(1)), Missing(id(1))],
                second_is_unknown,
            ),
            ("1 is lost", vec![retained(1, NEVER), Refused(id(1)), Missing(id(1))], in_turn),
            ("came back", vec![put(1), Delete(id(1)), Found(version(1))], in_turn),
            ("came back", vec![put(1), Delete(id(1)), listed(&[]), latest(1)], second_is_unknown),
            ("locked version 1", vec![retained(1, 100), Delete(id(1))], in_turn),
            ("locked version 1", vec![put(1), Hold(id(1)), Delete(id(1))], in_turn),
            ("locked version 1", vec![put(1), Release(id(1)), Hold(id(1)), Delete(id(1))], in_turn),
            ("without a lock", vec![put(1), Refused(id(1))], in_turn),
            ("1 is older than 2", vec![put(1), put(2), latest(1)], in_turn),
            ("1 is older than 2", vec![put(1), put(2), listed(&[1, 2])], in_turn),
            ("no one order", vec![put(1), put(2), latest(1), latest(2)], first_two_overlap),
            ("no one order", vec![put(1), put(2), latest(1), listed(&[2, 1])], first_two_overlap),
            ("listed twice", vec![put(1), listed(&[1, 1])], in_turn),
            ("changed its content", vec![put(1), put(2), other(1, Some(2))], in_turn),
            ("made 2 versions", vec![put(1), other(7, Some(1))], in_turn),
            ("made 1 versions", vec![put(1), other(7, None)], in_turn),
            ("before it was written", vec![latest(1), put(1)], in_turn),
        ];
        for (expected, ops, change) in faults {
            let found = verdict(ops.clone(), change).expect_err(expected);
            assert!(found.contains(expected), "{ops:?}: {found}");
        }
    }
}
