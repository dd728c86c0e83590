//! Chooses the directories and files to delete: the least recently used first, and never one that
//! is in use (INV-CACHE-5). A file is deleted only after all directories that link to it.

use std::{
    cell::LazyCell,
    collections::{HashMap, HashSet},
    io,
};

use super::{
    catalog::{ListedDirectory, ModelCatalog},
    file::disk_bytes,
    files::FileState,
    usage::MountedDirectories,
};
use crate::content::NamedContent;

/// A directory counts as in use for this long after a hand-out, while its loader starts.
const RECENT_MICROS: u64 = 600_000_000;

/// The limit on files and links together, each of which takes about 400 bytes of memory.
pub(super) const NAMES_MAX: u64 = 250_000;

/// An amount of the two resources that directories and files take.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ModelLoad {
    pub(super) bytes: u64,
    pub(super) names: u64,
}

/// What has to be deleted.
#[derive(Default)]
pub(super) struct EvictionGoal {
    pub(super) excess: ModelLoad,
    /// Everything that was last used before this wall time.
    pub(super) expired_before: u64,
    /// The oldest directory with its files, if it was last used before this wall time.
    pub(super) unwanted_before: u64,
    /// The plaintext of encrypted objects.
    pub(super) forbids_plaintext: bool,
    /// Everything that is corrupt or incomplete.
    pub(super) forbids_damage: bool,
}

#[derive(Default)]
pub(super) struct EvictionPlan {
    victims: Vec<ModelItem>,
    /// The part of the goal's excess that cannot be freed.
    pub(super) excess: ModelLoad,
    /// Whether it took a look at the machine's mounts and open files to spare a directory.
    pub(super) has_spared: bool,
}

enum ModelItem {
    Directory(String),
    File(NamedContent),
}

impl ModelLoad {
    /// The load of the catalog once `coming` is stored too.
    pub(super) fn of(catalog: &ModelCatalog, coming: &[NamedContent]) -> Self {
        let stored = catalog.files.list().into_keys();
        let contents: HashSet<_> = stored.chain(coming.iter().copied()).collect();
        let directories = catalog.directories.values().map(Self::of_directory);
        contents.into_iter().map(Self::of_file).chain(directories).fold(Self::default(), Self::plus)
    }

    const fn of_file(content: NamedContent) -> Self {
        Self { bytes: disk_bytes(content), names: 1 }
    }

    const fn of_directory(directory: &ListedDirectory) -> Self {
        Self { bytes: directory.overhead_bytes, names: directory.manifest.entries.len() as u64 + 1 }
    }

    pub(super) const fn plus(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(other.bytes), names: self.names + other.names }
    }

    pub(super) const fn minus(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_sub(other.bytes),
            names: self.names.saturating_sub(other.names),
        }
    }
}

impl EvictionPlan {
    /// `kept` are contents that fills need.
    pub(super) fn new(catalog: &ModelCatalog, goal: &EvictionGoal, kept: &[NamedContent]) -> Self {
        let files = &catalog.files;
        let now = files.disk.wall_micros();
        let is_pinned = |content| files.disk.is_pinned(files.body(content));
        let mounted = LazyCell::new(|| MountedDirectories::read(&files.root));
        let mut links: HashMap<NamedContent, usize> = HashMap::new();
        let linked = catalog.directories.values().flat_map(|it| it.manifest.files());
        for content in linked.map(|(content, _)| content).chain(kept.iter().copied()) {
            *links.entry(content).or_default() += 1;
        }
        let mut plan = Self { excess: goal.excess, ..Self::default() };
        let mut unwanted_before = goal.unwanted_before;
        for (used_at, item) in by_age(catalog) {
            let is_due = plan.excess != ModelLoad::default()
                || used_at < goal.expired_before
                || used_at < unwanted_before;
            let is_forbidden = |it: NamedContent| {
                (goal.forbids_plaintext && it.is_encrypted)
                    || (goal.forbids_damage && files.state(it) != FileState::Intact)
            };
            let freed = match &item {
                ModelItem::File(content) => {
                    let is_linked = links.get(content).is_some_and(|count| *count > 0);
                    if is_linked || !(is_forbidden(*content) || (is_due && !is_pinned(*content))) {
                        continue;
                    }
                    ModelLoad::of_file(*content)
                }
                ModelItem::Directory(id) => {
                    let directory = &catalog.directories[id];
                    let contents = || directory.manifest.files().map(|(content, _)| content);
                    let has_pin = || contents().next().is_some() && contents().all(is_pinned);
                    if now < used_at + RECENT_MICROS
                        || !(contents().any(is_forbidden) || (is_due && !has_pin()))
                    {
                        continue;
                    }
                    if mounted.is_in_use(id, &catalog.gate(id)) {
                        plan.has_spared = true;
                        continue;
                    }
                    for content in contents() {
                        links.entry(content).and_modify(|count| *count -= 1);
                    }
                    ModelLoad::of_directory(directory)
                }
            };
            plan.excess = plan.excess.minus(freed);
            plan.victims.push(item);
            unwanted_before = unwanted_before.min(used_at + 1);
        }
        plan
    }

    /// Returns the number of deleted directories.
    pub(super) fn carry_out(self, catalog: &mut ModelCatalog) -> io::Result<u64> {
        let mut count = 0;
        for victim in self.victims {
            match victim {
                ModelItem::Directory(id) => {
                    catalog.remove(&id)?;
                    count += 1;
                }
                ModelItem::File(content) => catalog.files.remove(content)?,
            }
        }
        Ok(count)
    }
}

/// A hand-out is a use of its files too, and the sort is stable, so a file follows its directories.
fn by_age(catalog: &ModelCatalog) -> Vec<(u64, ModelItem)> {
    let directories = catalog.directories.iter();
    let directories = directories.map(|(id, it)| (it.used_at, ModelItem::Directory(id.clone())));
    let files = catalog.files.list().into_iter();
    let files = files.map(|(content, it)| (it.used_at, ModelItem::File(content)));
    let mut items: Vec<_> = directories.chain(files).collect();
    items.sort_by_key(|(used_at, _)| *used_at);
    items
}
