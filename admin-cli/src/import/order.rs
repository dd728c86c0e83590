//! Sorts the listed versions of a key. S3 lists them newest first, but moto and Versity Gateway
//! list delete markers apart from versions.

use std::collections::{BTreeSet, VecDeque};

use super::rows::SourceVersion;

/// Sorts the rows of one key newest first.
///
/// Versions and delete markers each keep their listed order, because times can be equal or run
/// backwards. The exception is a listing that is clearly oldest first, which is reversed. The two
/// lists are merged by time, but if exactly one row has `IsLatest`, it comes first whatever its
/// time.
pub(super) fn newest_first(mut listed: Vec<SourceVersion>) -> Vec<SourceVersion> {
    if listed.len() < 2 {
        return listed;
    }
    if is_oldest_first(&listed) {
        listed.reverse();
    }
    let mut ordered = Vec::with_capacity(listed.len());
    if has_one_latest(&listed) {
        ordered.extend(listed.iter().position(|it| it.is_latest).map(|at| listed.remove(at)));
    }
    let (mut markers, mut versions): (VecDeque<_>, VecDeque<_>) =
        listed.into_iter().enumerate().partition(|(_, version)| version.is_delete_marker);
    let rank = |(at, version): &(usize, SourceVersion)| (version.modified_micros, usize::MAX - at);
    loop {
        let is_marker_next = markers.front().map(rank) > versions.front().map(rank);
        let next = if is_marker_next { markers.pop_front() } else { versions.pop_front() };
        let Some((_, version)) = next else { return ordered };
        ordered.push(version);
    }
}

fn is_oldest_first(listed: &[SourceVersion]) -> bool {
    let versions: Vec<_> = listed.iter().filter(|version| !version.is_delete_marker).collect();
    let [first, .., last] = versions[..] else { return false };
    !first.is_latest && last.is_latest && versions.is_sorted_by_key(|it| it.modified_micros)
}

pub(super) fn has_one_latest(versions: &[SourceVersion]) -> bool {
    versions.iter().filter(|version| version.is_latest).count() == 1
}

/// Whether a noncurrent delete marker and a noncurrent version have the same time, so that only
/// their positions in a listing can order them. Rows with a version ID from Holdfast are ignored,
/// because such an ID contains the order.
pub(super) fn has_tied_marker(versions: &[SourceVersion]) -> bool {
    let times = |of_markers: bool| -> BTreeSet<u64> {
        let noncurrent = versions.iter().filter(|it| !it.is_latest && it.id.order().is_none());
        let of_kind = noncurrent.filter(|version| version.is_delete_marker == of_markers);
        of_kind.map(|version| version.modified_micros).collect()
    };
    !times(true).is_disjoint(&times(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a listing with one word for each row. A word consists of `v` for a version or `m` for
    /// a delete marker, a digit for the time, and `*` if the row has `IsLatest`.
    fn parse(listing: &str) -> Vec<SourceVersion> {
        let version = |word: &str| SourceVersion {
            source_id: word.to_owned(),
            is_delete_marker: word.starts_with('m'),
            modified_micros: word[1..2].parse().unwrap(),
            is_latest: word.ends_with('*'),
            ..SourceVersion::default()
        };
        listing.split(' ').map(version).collect()
    }

    #[test]
    fn markers_are_merged_by_time_and_the_latest_comes_first() {
        for (listed, expected) in [
            ("v3 v1 m4* m2", "m4* v3 m2 v1"),
            ("m2 v3* v1", "v3* m2 v1"),
            ("v1 m1*", "m1* v1"),
            ("m5 v2* v1", "v2* m5 v1"),
            ("v1* v3 v4", "v1* v3 v4"),
            ("v1* m1 v1 m1", "v1* m1 v1 m1"),
            ("v1 m2 v3 v4*", "v4* v3 m2 v1"),
        ] {
            let ordered = newest_first(parse(listed));
            let words: Vec<_> = ordered.into_iter().map(|version| version.source_id).collect();
            assert_eq!(words.join(" "), expected);
        }
    }
}
