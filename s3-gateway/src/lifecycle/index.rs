//! Finds the rules that could be the earliest to expire an object, without visiting the others.
//!
//! GET and PUT need this lookup for `x-amz-expiration`, and a bucket may have 1,000 rules. A lookup
//! starts with a binary search among the rules' prefixes. The rules of a prefix are grouped by the
//! tags that they require. For each prefix that matches the key, the lookup visits the groups whose
//! tags the object has. Within a group, a binary search finds the range that contains the object's
//! size.

use std::collections::BTreeMap;

use super::rule::{Age, ExpiryRule, VersionFacts};

/// The rules that expire current versions, by their positions in the configuration.
#[derive(Debug)]
pub(super) struct RuleIndex {
    /// One node for each distinct prefix of the rules, sorted by the prefix's bytes.
    prefixes: Vec<PrefixNode>,
}

#[derive(Debug)]
struct PrefixNode {
    prefix: String,
    /// The longest other prefix that this one starts with.
    parent: Option<usize>,
    rules: TagNode,
}

/// A trie over the sorted tags of filters.
#[derive(Debug, Default)]
struct TagNode {
    /// Size ranges in ascending order, each up to the start of the next.
    ranges: Vec<SizeRange>,
    /// The nodes for filters that require one more tag, indexed by that tag's key and then its
    /// value.
    children: BTreeMap<String, BTreeMap<String, Self>>,
}

#[derive(Debug)]
struct SizeRange {
    start: u64,
    /// The rule with the fewest days and the rule with the earliest date.
    soonest: [Option<usize>; 2],
}

impl RuleIndex {
    pub(super) fn new(rules: &[ExpiryRule]) -> Self {
        let mut by_filter: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (at, rule) in rules.iter().enumerate().filter(|(_, rule)| rule.current.is_some()) {
            let mut tags: Vec<_> = rule.tags.iter().collect();
            tags.sort_unstable();
            tags.dedup();
            by_filter.entry((&rule.prefix, tags)).or_default().push(at);
        }
        let mut index = Self { prefixes: Vec::new() };
        for ((prefix, tags), alike) in by_filter {
            if index.prefixes.last().is_none_or(|last| last.prefix != *prefix) {
                let parent = index.longest_prefix(prefix.as_bytes());
                let rules = TagNode::default();
                index.prefixes.push(PrefixNode { prefix: prefix.clone(), parent, rules });
            }
            let mut node = &mut index.prefixes.last_mut().expect("a node was just added").rules;
            for (key, value) in tags {
                let values = node.children.entry(key.clone()).or_default();
                node = values.entry(value.clone()).or_default();
            }
            node.ranges = size_ranges(rules, &alike);
        }
        index
    }

    /// Calls `visit` with the positions of some rules that select the object. The rule that expires
    /// the object first is among them.
    pub(super) fn candidates(&self, object: &VersionFacts<'_>, visit: &mut impl FnMut(usize)) {
        let mut next = self.longest_prefix(object.key);
        while let Some(node) = next.map(|at| &self.prefixes[at]) {
            node.rules.candidates(object, visit);
            next = node.parent;
        }
    }

    fn longest_prefix(&self, key: &[u8]) -> Option<usize> {
        // A prefix of the key is also a prefix of every string that sorts between that prefix and
        // the key. The longest match is therefore the last node that does not sort after the key,
        // or one of that node's ancestors.
        let after = self.prefixes.partition_point(|node| node.prefix.as_bytes() <= key);
        let mut at = after.checked_sub(1)?;
        while !key.starts_with(self.prefixes[at].prefix.as_bytes()) {
            at = self.prefixes[at].parent?;
        }
        Some(at)
    }
}

impl TagNode {
    fn candidates(&self, object: &VersionFacts<'_>, visit: &mut impl FnMut(usize)) {
        let after = self.ranges.partition_point(|range| range.start <= object.size);
        if let Some(range) = self.ranges[..after].last() {
            range.soonest.into_iter().flatten().for_each(&mut *visit);
        }
        for (key, value) in object.tags.into_iter().flatten() {
            if let Some(child) = self.children.get(key).and_then(|values| values.get(value)) {
                child.candidates(object, visit);
            }
        }
    }
}

/// The ranges for rules whose filters differ only in size.
fn size_ranges(rules: &[ExpiryRule], alike: &[usize]) -> Vec<SizeRange> {
    let bounds = |at: &usize| [rules[*at].above.map(|size| size + 1), rules[*at].below];
    let mut starts: Vec<u64> = alike.iter().flat_map(bounds).flatten().chain([0]).collect();
    starts.sort_unstable();
    starts.dedup();
    let range = |start| {
        let mut soonest: [Option<(u64, usize)>; 2] = [None, None];
        for &at in alike.iter().filter(|at| rules[**at].selects_size(start)) {
            let (best, age) = match rules[at].current {
                Some(Age::Days(days)) => (&mut soonest[0], u64::from(days)),
                Some(Age::From(moment)) => (&mut soonest[1], moment),
                None => continue,
            };
            if best.is_none_or(|(known, _)| age < known) {
                *best = Some((age, at));
            }
        }
        SizeRange { start, soonest: soonest.map(|best| best.map(|(_, at)| at)) }
    };
    starts.into_iter().map(range).collect()
}
