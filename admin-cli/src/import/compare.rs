//! Decides which steps make the stored versions of a key equal to the source's. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::view::ImportedVersion;

use super::{destination::PlacedVersion, rows::SourceVersion};

/// The action for one version.
pub(super) enum KeyStep<'a> {
    /// The version is stored with the right content and order. Its metadata, tags and lock may
    /// still differ.
    Check(&'a SourceVersion, &'a ImportedVersion),
    /// The version must be copied for the reason `why`. It replaces any copies with its ID.
    Copy { placed: PlacedVersion<'a>, replaces: Vec<&'a ImportedVersion>, why: &'static str },
    /// The source does not list this stored version.
    Remove(&'a ImportedVersion),
}

/// Returns the steps for one key, oldest version first. Both input lists are newest first.
///
/// The source's listing decides the order, because modification times can be equal or even run
/// backwards. A version's order is its modification time, raised if necessary to one microsecond
/// after the order of the previous version. The exception is a version ID that Holdfast generated,
/// which fixes the order.
pub(super) fn steps<'a>(
    source: &'a [SourceVersion],
    stored: &'a [ImportedVersion],
) -> Vec<KeyStep<'a>> {
    let mut by_id: BTreeMap<&str, Vec<&ImportedVersion>> = BTreeMap::new();
    for version in stored {
        by_id.entry(&version.version).or_default().push(version);
    }
    let mut steps = Vec::new();
    let mut floor = 0;
    let mut seen = BTreeSet::new();
    // A listing repeats versions if the version at which one page ended is deleted before the next
    // page is requested.
    for version in source.iter().rev().filter(|version| seen.insert(version.id)) {
        let replaces = by_id.remove(version.id.to_string().as_str()).unwrap_or_default();
        // A version ID that Holdfast generated contains the version's order.
        let fixed = version.id.order().map(|order| order.time.micros());
        let order_micros = match kept_order(version, &replaces, fixed.map_or(floor, |_| 0)) {
            Ok(order_micros) => {
                steps.push(KeyStep::Check(version, replaces[0]));
                order_micros
            }
            Err(why) => {
                let order_micros = fixed.unwrap_or(version.modified_micros.max(floor));
                steps.push(KeyStep::Copy {
                    placed: PlacedVersion { version, order_micros },
                    replaces,
                    why,
                });
                order_micros
            }
        };
        floor = floor.max(order_micros + 1);
    }
    steps.extend(by_id.into_values().flatten().map(KeyStep::Remove));
    steps
}

/// The order of the stored version if it can stay, or why it cannot.
fn kept_order(
    source: &SourceVersion,
    stored: &[&ImportedVersion],
    floor: u64,
) -> Result<u64, &'static str> {
    let stored = match stored {
        [] => return Err("missing"),
        [stored] => stored,
        _ => return Err("stored twice"),
    };
    let precision = if source.has_whole_seconds { 1_000_000 } else { 1 };
    let checks = [
        (source.is_delete_marker == stored.is_delete_marker, "a delete marker on one side only"),
        (source.size == stored.size, "different size"),
        (source.etag.is_empty() || source.etag == stored.etag, "different ETag"),
        (
            source.modified_micros / precision == stored.modified_micros / precision,
            "different time",
        ),
    ];
    match checks.into_iter().find(|(is_equal, _)| !is_equal) {
        Some((_, why)) => Err(why),
        None => stored.order_micros.filter(|order| *order >= floor).ok_or("different order"),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::VersionId;

    use super::*;

    fn listed(id: u128, modified_micros: u64) -> SourceVersion {
        let etag = "e".to_owned();
        SourceVersion { id: VersionId(id), modified_micros, etag, ..SourceVersion::default() }
    }

    fn stored(id: u128, modified_micros: u64, order_micros: u64) -> ImportedVersion {
        ImportedVersion {
            version: VersionId(id).to_string(),
            modified_micros,
            order_micros: Some(order_micros),
            etag: "e".to_owned(),
            ..ImportedVersion::default()
        }
    }

    fn decided(source: &[SourceVersion], stored: &[ImportedVersion]) -> Vec<String> {
        let show = |step: KeyStep<'_>| match step {
            KeyStep::Check(version, _) => format!("check {}", version.id.0),
            KeyStep::Copy { placed, why, .. } => {
                format!("copy {} at {}: {why}", placed.version.id.0, placed.order_micros)
            }
            KeyStep::Remove(version) => format!("remove {}", &version.version[35..]),
        };
        steps(source, stored).into_iter().map(show).collect()
    }

    #[test]
    fn equal_and_backward_times_follow_the_listing() {
        let source = [listed(4, 90), listed(3, 40), listed(0, 50), listed(1, 50), listed(1, 50)];
        let copies = ["1 at 50", "0 at 51", "3 at 52", "4 at 90"];
        assert_eq!(decided(&source, &[]), copies.map(|copy| format!("copy {copy}: missing")));
    }

    #[test]
    fn a_new_version_ranks_above_one_that_an_earlier_tie_has_raised() {
        let steps =
            decided(&[listed(3, 50), listed(2, 50)], &[stored(2, 50, 51), stored(1, 50, 50)]);
        assert_eq!(steps, ["check 2", "copy 3 at 52: missing", "remove 1"]);
    }

    #[test]
    fn each_difference_is_found() {
        let right = stored(2, 50, 51);
        for (wrong, why) in [
            (vec![stored(2, 50, 49)], "different order"),
            (vec![stored(2, 49, 51)], "different time"),
            (vec![ImportedVersion { size: 1, ..right.clone() }], "different size"),
            (vec![ImportedVersion { etag: "f".to_owned(), ..right.clone() }], "different ETag"),
            (vec![right.clone(), right.clone()], "stored twice"),
        ] {
            let all = [wrong, vec![stored(1, 50, 50)]].concat();
            let steps = decided(&[listed(2, 50), listed(1, 50)], &all);
            assert_eq!(steps, ["check 1".to_owned(), format!("copy 2 at 51: {why}")]);
        }
    }
}
