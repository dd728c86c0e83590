//! The revisions of repositories, from a listing of the bucket and each commit's list of files.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, UNIX_EPOCH},
};

use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use serde::Serialize;

use crate::{
    CommitList, FILES, HubListing, HubObject, HubStore, RefKind, RepoStore, Repository, is_commit,
    is_file_path, is_revision,
    names::{COMMITS, TAGS},
    read_tag,
};

/// How a revision is stored.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RevisionKind {
    /// A published commit.
    Commit,
    /// The files of an import, push or removal that has not finished. They are not served.
    Incomplete,
    /// The files of a removed commit that other commits still use.
    Shared,
    /// Plain objects that an S3 client has written.
    Directory,
}

/// One revision of a repository.
#[derive(Serialize)]
pub struct RevisionSummary {
    /// Its repository.
    #[serde(skip)]
    pub name: Repository,
    /// `ORG/NAME`, `datasets/ORG/NAME` or `kernels/ORG/NAME`.
    pub repository: String,
    /// The commit ID, the name of the directory, or [`FILES`].
    pub revision: String,
    /// How it is stored.
    pub kind: RevisionKind,
    /// The tags and branches that point to it.
    pub tags: Vec<String>,
    /// Those of `tags` that are branches.
    pub branches: Vec<String>,
    /// The first line of its message.
    pub title: String,
    /// The user who pushed it.
    pub author: Option<String>,
    /// Whether its repository is private.
    pub private: bool,
    /// The start of its files' keys.
    pub prefix: String,
    /// The number of its stored files.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// When it was published or its newest file was written, whichever is later, in RFC 3339.
    pub modified: String,
    /// The number of its files that are in the directories of other commits.
    pub shared_files: u64,
    /// The number of its files that have not been fetched from the upstream hub. `files` does not
    /// include them.
    pub unfetched_files: u64,
    /// Whether `adminctl hub prune` keeps it even if it has no tag.
    pub pinned: bool,
    /// Why clients cannot load all of it.
    pub damage: Option<String>,
    /// Whether the commit could not be checked for damage, because the caller may not read its list
    /// of files or the list has just changed.
    pub unchecked: bool,
}

/// What the listing has shown of one repository.
struct RepoCatalog {
    repository: Repository,
    revisions: BTreeMap<String, RevisionSummary>,
    tags: Vec<(String, RefKind)>,
    is_private: bool,
    /// What the listing showed of each commit's list, by commit ID.
    lists: BTreeMap<String, HubObject>,
    /// The objects that lists can name, by key.
    objects: BTreeMap<String, HubObject>,
    /// The keys below [`FILES`] that no list has named so far.
    unused: BTreeSet<String>,
    unread_lists: usize,
}

/// Returns the revisions below `prefix`, sorted by repository and then from newest to oldest.
///
/// # Errors
/// When a request fails.
#[dyn_async]
pub async fn read_catalog(
    store: &dyn HubStore,
    prefix: &str,
) -> Result<Vec<RevisionSummary>, CallError> {
    let mut all = Vec::new();
    let mut current: Option<RepoCatalog> = None;
    let mut listing = HubListing::new(store, prefix.to_owned()).with_metadata();
    loop {
        let object = match listing.next_entry().await {
            // The first import or push creates the bucket.
            Err(error) if error.has_code("NoSuchBucket") => None,
            object => object?,
        };
        let Some(object) = object else { break };
        let mut key = format!("{prefix}{}", object.path);
        // A marker is directly below its repository.
        key.extend((key.matches('/').count() == 3).then_some('/'));
        let Some((repository, directory, path)) = Repository::split_key(&key) else { continue };
        if let Some(complete) = current.take_if(|it| it.repository != repository) {
            all.extend(complete.finish(store).await?);
        }
        current.get_or_insert_with(|| RepoCatalog::new(repository)).add(directory, path, object);
    }
    if let Some(last) = current {
        all.extend(last.finish(store).await?);
    }
    all.sort_by(|a, b| a.repository.cmp(&b.repository).then(b.modified.cmp(&a.modified)));
    Ok(all)
}

impl RevisionSummary {
    fn count(&mut self, size: u64, modified: &str) {
        self.files += 1;
        self.bytes += size;
        if modified > self.modified.as_str() {
            modified.clone_into(&mut self.modified);
        }
    }
}

impl RepoCatalog {
    fn new(repository: Repository) -> Self {
        Self {
            repository,
            revisions: BTreeMap::new(),
            tags: Vec::new(),
            is_private: false,
            lists: BTreeMap::new(),
            objects: BTreeMap::new(),
            unused: BTreeSet::new(),
            unread_lists: 0,
        }
    }

    fn add(&mut self, directory: &str, path: &str, object: HubObject) {
        if directory == COMMITS && is_commit(path) {
            self.summary(path).kind = RevisionKind::Commit;
            self.lists.insert(path.to_owned(), object);
            self.unread_lists += 1;
        } else if directory == FILES {
            let key = self.repository.content_key(path);
            self.unused.insert(key.clone());
            self.objects.insert(key, object);
        } else if directory == TAGS && is_revision(path) {
            self.tags.push((path.to_owned(), object.ref_kind.unwrap_or_default()));
        } else if path.is_empty() {
            self.is_private |=
                self.repository.prefix() + directory == self.repository.private_key();
        } else if is_revision(directory) && is_file_path(path) {
            self.summary(directory).count(object.size, &object.modified);
            if is_commit(directory) {
                self.objects.insert(self.repository.files_prefix(directory) + path, object);
            }
        }
    }

    /// Reads the tags and the commits' lists of files. `AccessDenied` is not an error here, because
    /// a user may be allowed to list objects that they cannot read.
    async fn finish(mut self, store: &dyn HubStore) -> Result<Vec<RevisionSummary>, CallError> {
        let repository = &self.repository.clone();
        let repo = RepoStore { store, repository };
        for (tag, kind) in std::mem::take(&mut self.tags) {
            match read_tag(store, repository, &tag).await {
                Ok(Some(commit)) => {
                    let summary = self.summary(&commit);
                    summary.branches.extend((kind == RefKind::Branch).then(|| tag.clone()));
                    summary.tags.push(tag);
                }
                Err(error) if !error.has_code("AccessDenied") => return Err(error),
                _ => {}
            }
        }
        let mut lineage = crate::history::Lineage::default();
        for (commit, listed) in std::mem::take(&mut self.lists) {
            match repo.read(&repository.commit_key(&commit)).await {
                // Compare only if the commit's list is unchanged since the bucket was listed. A
                // newer list can name files that were written later, and they would seem to be
                // missing.
                Ok(Some((etag, json))) if etag == listed.etag => match CommitList::parse(&json) {
                    Ok(list) => {
                        lineage.add(&commit, &list);
                        self.compare(&commit, list);
                    }
                    Err(why) => {
                        self.summary(&commit).damage = Some(format!("unreadable file list: {why}"));
                    }
                },
                Err(error) if !error.has_code("AccessDenied") => return Err(error),
                _ => self.summary(&commit).unchecked = true,
            }
            let summary = self.summary(&commit);
            if summary.modified.is_empty() {
                summary.modified = listed.modified;
            }
        }
        // A list that could not be read may name any file.
        if self.unread_lists == 0 {
            for key in std::mem::take(&mut self.unused) {
                let object = self.objects.remove(&key).unwrap_or_default();
                self.summary(FILES).count(object.size, &object.modified);
            }
        }
        let private = self.is_private;
        let mut revisions: Vec<_> =
            self.revisions.into_values().map(|it| RevisionSummary { private, ..it }).collect();
        let depths = lineage.depths();
        revisions.sort_by_key(|it| std::cmp::Reverse(depths.get(&it.revision)));
        Ok(revisions)
    }

    fn compare(&mut self, commit: &str, mut list: CommitList) {
        self.unread_lists -= 1;
        list.add_fetched(&self.repository, commit, &self.objects);
        let mut newest = String::new();
        for file in list.files.values().filter(|file| file.by_content) {
            let key = self.repository.content_key(file.content_hash());
            self.unused.remove(&key);
            if let Some(object) = self.objects.get(&key).filter(|it| it.modified > newest) {
                newest.clone_from(&object.modified);
            }
        }
        let stored = || list.files.iter().filter(|(_, file)| file.is_stored());
        let mut damaged = stored().filter_map(|(path, file)| {
            match self.objects.get(&self.repository.file_key(commit, path, file)) {
                None => Some((path, "is missing")),
                Some(object) => (object.etag != file.etag).then_some((path, "has another ETag")),
            }
        });
        let damage = damaged.next().map(|(path, problem)| match damaged.count() {
            0 => format!("{path} {problem}"),
            more => format!("{path} {problem}; {} files are affected", more + 1),
        });
        let mut shared_files = 0;
        for directory in list.files.values().filter_map(|file| file.directory.as_ref()) {
            shared_files += 1;
            let owner = self.revisions.get_mut(directory);
            if let Some(owner) = owner.filter(|it| it.kind == RevisionKind::Incomplete) {
                owner.kind = RevisionKind::Shared;
            }
        }
        let summary = self.summary(commit);
        summary.damage = damage;
        crate::history::split_message(&list).0.clone_into(&mut summary.title);
        summary.author.clone_from(&list.author);
        summary.modified = newest.max(std::mem::take(&mut summary.modified));
        summary.shared_files = shared_files;
        (summary.files, summary.bytes) = list.stored_totals();
        summary.unfetched_files = list.files.len() as u64 - summary.files;
        summary.pinned = list.is_pinned(commit);
        if let Some(created) = list.created {
            let time = UNIX_EPOCH + Duration::from_secs(created);
            let created = humantime::format_rfc3339_millis(time).to_string();
            summary.modified = created.max(std::mem::take(&mut summary.modified));
        }
    }

    fn summary(&mut self, name: &str) -> &mut RevisionSummary {
        self.revisions.entry(name.to_owned()).or_insert_with(|| RevisionSummary {
            repository: self.repository.url_path(),
            revision: name.to_owned(),
            kind: if is_commit(name) || name == FILES {
                RevisionKind::Incomplete
            } else {
                RevisionKind::Directory
            },
            prefix: self.repository.files_prefix(name),
            name: self.repository.clone(),
            tags: Vec::new(),
            branches: Vec::new(),
            title: String::new(),
            author: None,
            private: false,
            files: 0,
            bytes: 0,
            modified: String::new(),
            shared_files: 0,
            unfetched_files: 0,
            pinned: false,
            damage: None,
            unchecked: false,
        })
    }
}
