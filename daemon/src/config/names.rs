//! Recognizes misspelt variable names, and the variables that Kubernetes generates.

/// The largest edit distance at which a name counts as a misspelling of another.
pub(super) const EDIT_DISTANCE_MAX: usize = 2;

/// The edit distance between two names, in which swapping adjacent letters is one edit. Any
/// distance above [`EDIT_DISTANCE_MAX`] is returned as `EDIT_DISTANCE_MAX + 1`.
///
/// At startup every variable is compared with every setting, and the exact distance is slow to
/// compute. Two cheap lower bounds rule out almost all pairs first.
pub(super) fn edit_distance(one: &str, other: &str) -> usize {
    let too_many = EDIT_DISTANCE_MAX + 1;
    if one.chars().count().abs_diff(other.chars().count()) >= too_many
        || has_too_many_other_letters(one, other)
    {
        return too_many;
    }
    strsim::damerau_levenshtein(one, other).min(too_many)
}

/// Whether `one` has more than [`EDIT_DISTANCE_MAX`] letters that `other` lacks, in any order. Each
/// of them takes an edit. All characters outside ASCII count as the same letter.
fn has_too_many_other_letters(one: &str, other: &str) -> bool {
    const NOT_ASCII: usize = 128;
    let index = |letter: char| (letter as usize).min(NOT_ASCII);
    let mut available = [0_usize; NOT_ASCII + 1];
    for letter in other.chars() {
        available[index(letter)] += 1;
    }
    let mut lacking = 0;
    for letter in one.chars() {
        match &mut available[index(letter)] {
            0 => lacking += 1,
            count => *count -= 1,
        }
    }
    lacking > EDIT_DISTANCE_MAX
}

/// Whether Kubernetes generated the variable for a service. Such variables start with the service's
/// name, so they can look like settings: `HOLDFAST_SERVICE_HOST`, `HOLDFAST_PORT=tcp://...`,
/// `HOLDFAST_PORT_9000_TCP_ADDR`.
pub(super) fn is_service_link(name: &str, value: &str) -> bool {
    let service = name.ends_with("_SERVICE_HOST") || name.contains("_SERVICE_PORT");
    let link = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    let port = name.split_once("_PORT_").is_some_and(|(_, rest)| {
        rest.split('_').next().is_some_and(|number| number.parse::<u16>().is_ok())
    });
    service || link || port
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For all pairs of short names from a small alphabet, the result equals the exact distance up
    /// to the limit.
    #[test]
    fn slips_equal_the_exact_distance_up_to_the_limit() {
        let mut names = vec![String::new()];
        for shorter in 0..1 + 4 + 16 {
            let longer = ['A', 'B', 'é', 'ü'].map(|letter| format!("{}{letter}", names[shorter]));
            names.extend(longer);
        }
        names.extend(["ABBA", "BAAB", "AABBéé", "ABABéü"].map(str::to_owned));
        for one in &names {
            for other in &names {
                let exact = strsim::damerau_levenshtein(one, other);
                assert_eq!(
                    edit_distance(one, other),
                    exact.min(EDIT_DISTANCE_MAX + 1),
                    "{one} and {other}"
                );
            }
        }
    }
}
