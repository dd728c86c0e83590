//! The clients' changes, and which snapshots they allow. No code is shared with the product.
//!
//! Each field of each version is checked by itself. It must have the value of some change that no
//! *due* change has replaced. A change is due if it was acknowledged before the horizon of its
//! side: the recovery point or the start of a read during a run, and any time at its end. A change
//! without a response may take effect at any time, or never.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use anyhow::{Result, ensure};

/// The ID of the only version in a bucket without versioning.
pub(super) const NULL: &str = "null";

/// The content of a delete marker.
pub(super) const MARKER: &str = "marker";

/// The content of a version that does not exist.
pub(super) const ABSENT: &str = "absent";

/// For each side, the time before which its acknowledged changes are due, in microseconds.
pub(super) type Horizons = [u64; 2];

/// The horizons once replication has ended.
pub(super) const ALL_DUE: Horizons = [u64::MAX; 2];

/// A part of a version's state. The value is empty if it is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Field {
    /// [`MARKER`], [`ABSENT`], or the size of the body, which no other body has.
    Content,
    Encryption,
    Tag,
    Hold,
    Retention,
}

pub(super) type Values = BTreeMap<Field, String>;

/// Identifies a version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VersionName {
    pub bucket: &'static str,
    pub key: String,
    /// Empty for a new version whose write got no response.
    pub id: String,
}

impl fmt::Display for VersionName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{} version {}", self.bucket, self.key, self.id)
    }
}

/// A request that was not refused.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub name: VersionName,
    pub side: usize,
    pub values: Values,
    pub called: u64,
    pub acknowledged: Option<u64>,
}

impl Change {
    pub(super) fn is_due(&self, horizons: Horizons) -> bool {
        self.acknowledged.is_some_and(|time| time < horizons[self.side])
    }

    fn value(&self, field: Field) -> Option<&str> {
        self.values.get(&field).map(String::as_str)
    }

    fn is_delete(&self) -> bool {
        self.value(Field::Content) == Some(ABSENT)
    }

    fn is_revision(&self) -> bool {
        self.value(Field::Content).is_none()
    }

    fn sets(&self, field: Field) -> bool {
        self.value(field).is_some_and(|value| !value.is_empty())
    }
}

/// All changes of a run.
#[derive(Debug, Default)]
pub(super) struct History {
    /// By the time of the call, which is unique.
    pub changes: BTreeMap<u64, Change>,
    /// Whether both sides accept changes at the same time.
    pub is_two_way: bool,
    /// How far a clock may be off.
    pub skew_micros: u64,
}

impl History {
    /// Checks the versions of one cluster. Fields that were not read are not checked.
    pub(super) fn check(
        &self,
        found: &BTreeMap<&VersionName, &Values>,
        horizons: Horizons,
    ) -> Result<()> {
        let (mut unanswered, named): (Vec<_>, Vec<_>) =
            self.changes.values().partition(|change| change.name.id.is_empty());
        let names = named.iter().map(|change| &change.name).chain(found.keys().copied());
        let absent = Values::from([(Field::Content, ABSENT.to_owned())]);
        for name in names.collect::<BTreeSet<_>>() {
            let values = found.get(name).copied().unwrap_or(&absent);
            let mut changes = Vec::from_iter(named.iter().copied().filter(|it| it.name == *name));
            if changes.is_empty() {
                // Each write without a response explains one version at most.
                let index = unanswered.iter().position(|write| {
                    write.name.key == name.key
                        && write.values[&Field::Content] == values[&Field::Content]
                });
                changes.extend(index.map(|index| unanswered.remove(index)));
            }
            for (field, value) in values {
                self.require(name, &changes, *field, value, horizons)?;
            }
        }
        Ok(())
    }

    /// Checks one field of a version.
    pub(super) fn check_field(
        &self,
        name: &VersionName,
        field: Field,
        value: &str,
        horizons: Horizons,
    ) -> Result<()> {
        let of = |name: &VersionName| {
            Vec::from_iter(self.changes.values().filter(|it| it.name == *name))
        };
        let unanswered = VersionName { id: String::new(), ..name.clone() };
        // Only a write without a response can have created a version that no change names.
        let changes = Some(of(name)).filter(|it| !it.is_empty()).unwrap_or_else(|| of(&unanswered));
        self.require(name, &changes, field, value, horizons)
    }

    /// The changes of a version, one on each line.
    pub(super) fn describe(&self, name: &VersionName) -> String {
        let line = |Change { side, values, called, acknowledged, .. }: &Change| {
            let end = acknowledged.map_or("?".to_owned(), |time| time.to_string());
            format!("\n    {called}..{end} side {side}: {values:?}")
        };
        self.changes.values().filter(|change| change.name == *name).map(line).collect()
    }

    fn require(
        &self,
        name: &VersionName,
        changes: &[&Change],
        field: Field,
        value: &str,
        horizons: Horizons,
    ) -> Result<()> {
        ensure!(
            self.allows(changes, field, value, horizons),
            "{name} has {field:?} {value:?} after these changes:{}",
            self.describe(name)
        );
        Ok(())
    }

    fn allows(&self, changes: &[&Change], field: Field, value: &str, horizons: Horizons) -> bool {
        if value == ABSENT && horizons == ALL_DUE && is_held(changes) {
            return false;
        }
        let writes = || changes.iter().filter(|change| change.value(field).is_some());
        let due: Vec<_> = writes()
            .filter(|change| {
                change.is_due(horizons) && !self.may_be_undone(change, changes, horizons)
            })
            .collect();
        let is_current = |write: &Change| !due.iter().any(|later| self.replaces(later, write));
        (value == ABSENT && due.is_empty())
            || writes().any(|write| write.value(field) == Some(value) && is_current(write))
    }

    fn replaces(&self, later: &Change, earlier: &Change) -> bool {
        let is_merged = self.is_two_way && earlier.is_revision();
        let retention = earlier.value(Field::Retention).unwrap_or_default();
        if is_merged && retention.starts_with("COMPLIANCE") && later.side != earlier.side {
            return false;
        }
        // The sides' clocks decide between their revisions.
        let margin = if is_merged && later.side != earlier.side { 2 * self.skew_micros } else { 0 };
        earlier.acknowledged.is_some_and(|time| time + margin < later.called)
    }

    /// Whether other changes of the version may keep an acknowledged one from showing.
    fn may_be_undone(&self, change: &Change, changes: &[&Change], horizons: Horizons) -> bool {
        if change.is_revision() {
            // Only the delete is sent for a version that was deleted meanwhile.
            return change.name.id != NULL && changes.iter().any(|other| other.is_delete());
        }
        // A revision at the other side restores a deleted version until the delete's echo arrives.
        // If it has locked the version, there is no echo.
        let restores = |other: &&Change| {
            let locks = other.sets(Field::Hold) || other.sets(Field::Retention);
            other.is_revision() && other.side != change.side && (locks || horizons != ALL_DUE)
        };
        self.is_two_way && change.is_delete() && changes.iter().any(restores)
    }
}

/// Whether a version got a legal hold that no client has tried to lift.
fn is_held(changes: &[&Change]) -> bool {
    changes.iter().any(|change| change.acknowledged.is_some() && change.sets(Field::Hold))
        && !changes.iter().any(|it| it.is_revision() && it.value(Field::Hold) == Some(""))
}

#[cfg(test)]
mod tests {
    use super::{Field::*, *};

    fn name(id: &str) -> VersionName {
        VersionName { bucket: "bucket", key: "key".to_owned(), id: id.to_owned() }
    }

    /// Change `n`, from 1, is called at `10 * n`, and acknowledged 1 later if `id` is known.
    fn history(id: &str, changes: &[(usize, Field, &str)]) -> History {
        let mut history = History::default();
        for (called, &(side, field, value)) in (10..).step_by(10).zip(changes) {
            let values = Values::from([(field, value.to_owned())]);
            let acknowledged = (!id.is_empty()).then_some(called + 1);
            let change = Change { name: name(id), side, values, called, acknowledged };
            history.changes.insert(called, change);
            history.is_two_way |= side == 1;
        }
        history
    }

    fn passes(history: &History, found: &[(&str, Field, &str)], horizons: Horizons) -> bool {
        let found: BTreeMap<VersionName, Values> =
            found.iter().map(|it| (name(it.0), [(it.1, it.2.to_owned())].into())).collect();
        history.check(&found.iter().collect(), horizons).is_ok()
    }

    #[test]
    fn a_write_or_a_later_one_is_required_only_before_the_recovery_point() {
        let history = history(NULL, &[(0, Content, "1"), (0, Content, "2")]);
        assert!(passes(&history, &[], [11, 0]));
        assert!(!passes(&history, &[], [12, 0]));
        assert!(passes(&history, &[(NULL, Content, "1")], [12, 0]));
        assert!(passes(&history, &[(NULL, Content, "2")], [12, 0]));
        assert!(!passes(&history, &[(NULL, Content, "1")], [22, 0]));
    }

    #[test]
    fn a_deleted_version_stays_only_if_the_other_side_locked_it() {
        let found = [("v", Content, "1")];
        let tagged = history("v", &[(0, Content, "1"), (0, Content, ABSENT), (1, Tag, "a")]);
        assert!(!passes(&tagged, &found, ALL_DUE));
        assert!(passes(&tagged, &[], ALL_DUE));
        let held = history("v", &[(0, Content, "1"), (0, Content, ABSENT), (1, Hold, "ON")]);
        assert!(passes(&held, &found, ALL_DUE));
        assert!(!passes(&held, &[], ALL_DUE));
    }

    #[test]
    fn a_write_without_a_response_explains_at_most_one_version() {
        let history = history("", &[(0, Content, MARKER)]);
        assert!(passes(&history, &[], ALL_DUE));
        assert!(passes(&history, &[("v", Content, MARKER)], ALL_DUE));
        assert!(!passes(&history, &[("v", Content, MARKER), ("w", Content, MARKER)], ALL_DUE));
    }

    #[test]
    fn older_tags_of_the_other_side_win_only_within_the_clock_skew() {
        let exact = history("v", &[(0, Tag, "a"), (1, Tag, "b")]);
        assert!(!passes(&exact, &[("v", Tag, "a")], ALL_DUE));
        assert!(passes(&History { skew_micros: 5, ..exact }, &[("v", Tag, "a")], ALL_DUE));
    }
}
