//! The history of a commit: the commit itself, and those of its ancestors that are still stored.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use serde::Serialize;

use crate::{CommitList, RepoStore, is_full};

/// One commit of a history.
#[derive(Clone, Debug, Default, Serialize)]
pub struct HistoryEntry {
    /// The commit's ID.
    pub commit: String,
    /// The first line of its message; empty if it has no message.
    pub title: String,
    /// The rest of its message.
    pub description: String,
    /// The user who pushed it.
    pub author: Option<String>,
    /// When it was published, in seconds since 1970.
    pub created: Option<u64>,
}

/// The first line of the message, and the rest. Both are empty if there is no message.
pub(crate) fn split_message(list: &CommitList) -> (&str, &str) {
    let message = list.message.as_deref().unwrap_or_default();
    let (title, description) = message.split_once('\n').unwrap_or((message, ""));
    (title.trim(), description.trim())
}

/// The next commit in the history.
fn predecessor_of(list: &CommitList) -> Option<String> {
    list.ancestor.clone().or_else(|| list.parent.clone())
}

/// Up to `limit` commits, from `commit` back to its oldest ancestor, at one request for each.
/// No commit appears twice, although a commit that was removed and published again can be its
/// own ancestor.
#[dyn_async]
pub async fn read_history(
    repo: RepoStore<'_>,
    commit: &str,
    limit: usize,
) -> Result<Vec<HistoryEntry>, CallError> {
    let mut entries = Vec::new();
    let mut seen = BTreeSet::new();
    let mut next = Some(commit.to_owned());
    while let Some(commit) = next.filter(|it| entries.len() < limit && seen.insert(it.clone())) {
        let Some(list) = repo.read_list(&commit).await? else { break };
        next = predecessor_of(&list);
        let (title, description) = split_message(&list);
        entries.push(HistoryEntry {
            commit,
            title: title.to_owned(),
            description: description.to_owned(),
            author: list.author.clone(),
            created: list.created,
        });
    }
    Ok(entries)
}

/// Lets each history continue across the commits that are about to be `removed`. A full bucket
/// cannot store that, and the removal must still work in it.
#[dyn_async]
pub(crate) async fn bridge_history(
    repo: RepoStore<'_>,
    removed: &[String],
) -> Result<(), CallError> {
    // Release 0.5 would drop the link.
    if removed.is_empty() || !repo.store.stores_by_content() {
        return Ok(());
    }
    let mut skipped = BTreeMap::new();
    let mut kept = BTreeMap::new();
    for commit in repo.list_names().await?.commits {
        if let Some(list) = repo.read_valid_list(&commit).await? {
            let links = if removed.contains(&commit) { &mut skipped } else { &mut kept };
            links.insert(commit, predecessor_of(&list));
        }
    }
    for (commit, predecessor) in &kept {
        let mut ancestor = predecessor;
        // The count of steps ends a cycle among the removed commits.
        for _ in 0..skipped.len() {
            let Some(older) = ancestor.as_ref().and_then(|it| skipped.get(it)) else { break };
            ancestor = older;
        }
        if ancestor != predecessor && ancestor.as_ref().is_some_and(|it| kept.contains_key(it)) {
            let link = |list: &mut CommitList| list.ancestor.clone_from(ancestor);
            match repo.update_list(commit, &link).await {
                Err(error) if !is_full(&error) => return Err(error),
                _ => {}
            }
        }
    }
    Ok(())
}

/// The predecessors of some commits. It orders commits whose times, in whole seconds, are equal.
#[derive(Default)]
pub(crate) struct Lineage(BTreeMap<String, String>);

impl Lineage {
    pub(crate) fn add(&mut self, commit: &str, list: &CommitList) {
        self.0.extend(predecessor_of(list).map(|older| (commit.to_owned(), older)));
    }

    /// A number for each commit with a predecessor, which is above that of its predecessor. Lists
    /// of earlier releases can form a cycle, which is cut anywhere.
    pub(crate) fn depths(mut self) -> BTreeMap<String, usize> {
        let mut depths = BTreeMap::new();
        while let Some((commit, mut older)) = self.0.pop_first() {
            let mut chain = vec![commit];
            while let Some(next) = self.0.remove(&older) {
                chain.push(std::mem::replace(&mut older, next));
            }
            let base = depths.get(&older).copied().unwrap_or(0);
            depths.extend(chain.into_iter().rev().zip(base + 1..));
        }
        depths
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn depths_follow_the_ancestors_whatever_the_ids_and_end_in_a_cycle() {
        let links = [("c", "z"), ("a", "c"), ("d", "a"), ("b", "c"), ("x", "y"), ("y", "x")];
        let links = links.map(|(commit, older)| (commit.to_owned(), older.to_owned()));
        let depths = Lineage(links.into()).depths();
        assert_eq!(["c", "a", "b", "d"].map(|it| depths[it]), [1, 2, 2, 3]);
        assert_eq!(depths.len(), 6);
    }
}
