//! The list of a commit's files.
//!
//! *Pull-through* fetches missing files from another hub, the *upstream*. A *prune* removes old
//! commits that have no tag.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_sigv4::sign::sha256_hex;
use serde::{Deserialize, Serialize};

use crate::{ModelMetadata, Repository, is_commit, is_hex, is_inner_path};

/// The most files of a revision. Its list is held in memory, and is sent in one response.
pub const COMMIT_FILES_MAX: usize = 100_000;

/// Marks the objects that the hub has written. It does not prove their content, because an edited
/// object keeps the header.
pub const HASH_HEADER: &str = "x-amz-meta-hub-hash";

/// The content hash of a file that pull-through has verified. The gateway drops this header from
/// clients' writes, so an edited object does not have it.
pub const VERIFIED_HEADER: &str = "x-amz-meta-holdfast-verified";

/// The limit on a file's size. It is larger than any object, and small enough that the sizes in a
/// list add up without overflow.
const FILE_BYTES_MAX: u64 = 1 << 46;

/// The end of the year 9999, after which RFC 3339 has no dates.
const CREATED_MAX: u64 = 253_402_300_799;

const URL_BYTES_MAX: usize = 2_048;

/// Limits an ETag, because a node's cache assumes a fixed size for each file's hashes and ETag.
const ETAG_BYTES_MAX: usize = 80;

/// One file of a commit. Its size and hashes are fixed, and its location can change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitFile {
    /// The file's size in bytes.
    pub size: u64,
    /// Git's blob hash of the content. If `sha256` is set, this is the blob hash of the file's Git
    /// LFS pointer instead.
    pub oid: String,
    /// The hash of the content of a Git LFS file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// The name of the content in the Xet service of the hub that the file was copied from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub xet_hash: Option<String>,
    /// The S3 ETag, with its quotes, of the object that was verified to have this content. Empty if
    /// the file is not stored. In a stored list it can also be empty for a fetched file, whose
    /// object has [`VERIFIED_HEADER`] instead.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub etag: String,
    /// If the file is shared, the other commit whose directory holds the object under the same
    /// path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// Whether the object is named by its content, outside any commit's directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_content: bool,
}

impl CommitFile {
    /// Whether an object was verified to have this content.
    #[must_use]
    pub fn is_stored(&self) -> bool {
        !self.etag.is_empty()
    }

    /// Marks the file as not stored.
    pub fn clear_location(&mut self) {
        self.etag.clear();
        self.directory = None;
    }

    /// Names the object of an equal file.
    pub(crate) fn copy_location(&mut self, other: &Self) {
        self.etag.clone_from(&other.etag);
        self.directory.clone_from(&other.directory);
        self.by_content = other.by_content;
    }

    /// Whether both files have the same bytes.
    #[must_use]
    pub fn has_same_content(&self, other: &Self) -> bool {
        self.size == other.size && self.content_hash() == other.content_hash()
    }

    /// The hash of the content, which clients get as the ETag.
    #[must_use]
    pub fn content_hash(&self) -> &str {
        self.sha256.as_ref().unwrap_or(&self.oid)
    }

    /// Whether the file at `path` looks like weights or data. Tokenizers are not weights.
    #[must_use]
    pub fn is_weights(&self, path: &str) -> bool {
        self.sha256.is_some() && !matches!(family_of(path).1, "json" | "model")
    }

    /// Whether the hashes are well formed. Clients use them as file names.
    #[must_use]
    pub fn has_valid_hashes(&self) -> bool {
        let mut long_hashes = self.sha256.iter().chain(&self.xet_hash);
        is_hex(&self.oid, 40) && long_hashes.all(|hash| is_hex(hash, 64))
    }

    /// What Git stores in place of a Git LFS file.
    #[must_use]
    pub fn lfs_pointer(&self) -> Option<String> {
        let hash = self.sha256.as_ref()?;
        let version = "https://git-lfs.github.com/spec/v1";
        Some(format!("version {version}\noid sha256:{hash}\nsize {}\n", self.size))
    }
}

impl Repository {
    /// The key of the object that has, or will have, a file of a commit.
    #[must_use]
    pub fn file_key(&self, commit: &str, path: &str, file: &CommitFile) -> String {
        if file.by_content {
            return self.content_key(file.content_hash());
        }
        self.files_prefix(file.directory.as_deref().unwrap_or(commit)) + path
    }

    /// The key to which pull-through fetches a file. It differs from [`Self::file_key`] only for a
    /// file in another commit's directory.
    #[must_use]
    pub fn fetch_key(&self, commit: &str, path: &str, file: &CommitFile) -> String {
        if file.by_content {
            return self.content_key(file.content_hash());
        }
        self.files_prefix(commit) + path
    }
}

/// Where a commit was copied from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitUpstream {
    /// The other hub.
    pub url: String,
    /// The commit's ID there.
    pub commit: String,
}

/// The files of a commit. Storing this list publishes the commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitList {
    /// The commit's files, by path.
    pub files: BTreeMap<String, CommitFile>,
    /// When it was published here, in seconds since 1970. Earlier releases did not record that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<u64>,
    /// The commit that its tag pointed to before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The nearest ancestor that is still stored, once the parent has been removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ancestor: Option<String>,
    /// Who pushed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// Its title, and after an empty line its description.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Where the commit was copied from; `None` for a pushed commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream: Option<CommitUpstream>,
    /// Whether pull-through fetches the files that are not stored.
    #[serde(default)]
    pub on_demand: bool,
    /// Whether a prune keeps the commit even if it has no tag. This is set if an import named the
    /// commit by its ID. Release 0.3 also set it if pull-through was asked for the ID.
    #[serde(default)]
    pub pinned: bool,
    /// Whether an import has stored files of this `on_demand` commit, in which case none of the
    /// commit's files is evicted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub imported: bool,
    /// The paths of an `on_demand` commit that the operator's pulls have not selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_out: Option<BTreeSet<String>>,
    /// The fields that the hub returns in the model's description.
    #[serde(default)]
    pub metadata: ModelMetadata,
}

#[derive(Deserialize)]
struct ListHeader {
    version: u32,
}

#[derive(Serialize)]
struct VersionedList<'a> {
    version: u32,
    #[serde(flatten)]
    list: &'a CommitList,
}

impl CommitList {
    /// A list with nothing but files.
    #[must_use]
    pub fn new(files: BTreeMap<String, CommitFile>) -> Self {
        Self { files, ..Self::default() }
    }

    /// Reads a stored list, which any writer of the bucket may have changed.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        let ListHeader { version } = serde_json::from_slice(json).map_err(|it| it.to_string())?;
        if version > 3 {
            return Err(format!("version {version} needs a newer Holdfast"));
        }
        let list: Self = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        if version < list.version() {
            return Err(format!("its content does not fit version {version}"));
        }
        if list.files.len() > COMMIT_FILES_MAX {
            return Err(format!("it has more than {COMMIT_FILES_MAX} files"));
        }
        for (path, file) in &list.files {
            if !(is_inner_path(path) && list.is_valid_file(file)) {
                return Err(format!("the entry {path:?} is not valid"));
            }
        }
        let is_origin =
            |it: &CommitUpstream| is_commit(&it.commit) && it.url.len() <= URL_BYTES_MAX;
        let is_valid = list.created.is_none_or(|created| created <= CREATED_MAX)
            && list.parent.as_deref().is_none_or(is_commit)
            && list.ancestor.as_deref().is_none_or(is_commit)
            && list.upstream.as_ref().is_none_or(is_origin)
            && list.metadata.is_valid();
        if !is_valid {
            return Err("its time, parent, upstream or metadata is not valid".to_owned());
        }
        Ok(list)
    }

    /// The stored form, in the lowest version whose readers find all its files.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let document = VersionedList { version: self.version(), list: self };
        serde_json::to_vec(&document).expect("the value serializes to JSON")
    }

    fn version(&self) -> u32 {
        if self.files.values().any(|it| it.by_content) {
            return 3;
        }
        if self.on_demand || self.files.values().any(|it| it.directory.is_some()) { 2 } else { 1 }
    }

    fn is_valid_file(&self, file: &CommitFile) -> bool {
        let has_valid_location = if file.is_stored() {
            is_one_etag(&file.etag) && file.directory.as_deref().is_none_or(is_commit)
        } else {
            self.on_demand && file.directory.is_none()
        };
        let has_one_location = !(file.by_content && file.directory.is_some());
        has_valid_location
            && has_one_location
            && file.has_valid_hashes()
            && file.size <= FILE_BYTES_MAX
    }

    /// Whether a prune keeps the commit without a tag. Earlier releases did not record whether an
    /// import named a commit ID, so all of their imports count as pinned.
    pub(crate) fn is_pinned(&self, commit: &str) -> bool {
        self.pinned || (self.created.is_none() && self.fingerprint() != commit)
    }

    /// Two keys for each file: its listed location, and the key to which it may be fetched.
    pub(crate) fn keys(
        &self,
        repository: &Repository,
        commit: &str,
    ) -> impl Iterator<Item = String> {
        self.files.iter().flat_map(move |(path, file)| {
            [repository.file_key(commit, path, file), repository.fetch_key(commit, path, file)]
        })
    }

    /// The files that are not stored, with their paths, by key. Of equal files it has only one.
    #[must_use]
    pub fn unstored(
        &self,
        repository: &Repository,
        commit: &str,
    ) -> BTreeMap<String, (String, CommitFile)> {
        let files = self.files.iter().filter(|(_, file)| !file.is_stored());
        files
            .map(|(path, it)| (repository.file_key(commit, path, it), (path.clone(), it.clone())))
            .collect()
    }

    /// The ETags of the objects that are named by their content, by content hash.
    pub(crate) fn content_etags(&self) -> BTreeMap<String, String> {
        let files = self.files.values().filter(|file| file.by_content && file.is_stored());
        files.map(|file| (file.content_hash().to_owned(), file.etag.clone())).collect()
    }

    /// Gives the files without an ETag one of [`Self::content_etags`].
    pub(crate) fn fill_etags(&mut self, etags: &BTreeMap<String, String>) {
        for file in self.files.values_mut().filter(|file| file.by_content && !file.is_stored()) {
            file.etag = etags.get(file.content_hash()).cloned().unwrap_or_default();
        }
    }

    /// Records what another writer of the same commit has stored. The list gains no key.
    pub(crate) fn merge_files(&mut self, other: &Self) {
        for (path, file) in &mut self.files {
            let Some(new) = other.files.get(path).filter(|it| it.has_same_content(file)) else {
                continue;
            };
            let has_known_key = new.by_content == file.by_content
                && (new.directory.is_none() || new.directory == file.directory);
            if new.is_stored() && has_known_key {
                file.copy_location(new);
            }
            file.xet_hash = file.xet_hash.take().or_else(|| new.xet_hash.clone());
        }
    }

    /// The number of the stored files, and their size.
    #[must_use]
    pub fn stored_totals(&self) -> (u64, u64) {
        let stored = self.files.values().filter(|file| file.is_stored());
        stored.fold((0, 0), |(files, bytes), file| (files + 1, bytes + file.size))
    }

    /// The paths that this commit must have stored before a tag moves to it from `old`.
    ///
    /// A *family* consists of the paths with the same directory and extension. A file is *dropped*
    /// if `old` has stored it and this commit does not have its path. A piece of a split file
    /// counts as dropped only if `old` has stored all pieces.
    ///
    /// - A path that both commits have is needed if `old` has stored it.
    /// - A new path in an existing family is needed if `old` has stored the whole family, or if a
    ///   file of the family is dropped. Weights are often split differently in a new commit.
    /// - A path in a new family is needed if every file of `old` is stored.
    /// - A path in a new family is also needed if a Git LFS file in the same directory is dropped,
    ///   and the dropped file's family gets no new path. The weights may have been converted to
    ///   another format.
    #[must_use]
    pub fn successors_of(&self, old: &Self) -> BTreeSet<String> {
        let mut is_whole = BTreeMap::new();
        for (path, file) in &old.files {
            *is_whole.entry(family_of(path)).or_insert(true) &= file.is_stored();
        }
        let has_all = !is_whole.is_empty() && is_whole.values().all(|is_whole| *is_whole);
        let added = self.files.keys().filter(|path| !old.files.contains_key(*path));
        let added: BTreeSet<_> = added.map(|path| family_of(path)).collect();
        let unfinished = old.unfinished_splits();
        let mut converted = BTreeSet::new();
        for (path, file) in old.files.iter().filter(|(path, _)| !self.files.contains_key(*path)) {
            if unfinished.contains(&split_of(path)) {
                continue;
            }
            let family = family_of(path);
            is_whole.insert(family, true);
            if file.sha256.is_some() && !added.contains(&family) {
                converted.insert(family.0);
            }
        }
        let is_needed = |path: &&String| {
            let family = family_of(path);
            match (old.files.get(*path), is_whole.get(&family)) {
                (Some(file), _) => file.is_stored(),
                (None, Some(is_whole)) => *is_whole,
                (None, None) => has_all || converted.contains(family.0),
            }
        };
        self.files.keys().filter(is_needed).cloned().collect()
    }

    /// Whether the stored files look like a model or dataset that loads: no split file is stored in
    /// part, and if there are weights or data, some are stored.
    #[must_use]
    pub fn looks_loadable(&self) -> bool {
        let unfinished = self.unfinished_splits();
        let stored = || self.files.iter().filter(|(_, file)| file.is_stored());
        let has_weights = self.files.iter().any(|(path, file)| file.is_weights(path));
        stored().all(|(path, _)| !unfinished.contains(&split_of(path)))
            && stored().any(|(path, file)| !has_weights || file.is_weights(path))
    }

    /// Whether a pull or an import has left a file out on purpose. S3 listings of the commit show
    /// all other files, even those that are not fetched.
    #[must_use]
    pub fn is_left_out(&self, path: &str, file: &CommitFile) -> bool {
        let is_unselected = self.left_out.as_ref().map_or(self.imported, |it| it.contains(path));
        is_unselected && !file.is_stored()
    }

    /// Whether pull-through wrote this list in the layout of release 0.5, which does not record
    /// what a pull has selected. S3 listings of such a commit show only the files that are stored.
    #[must_use]
    pub fn has_unknown_selection(&self) -> bool {
        self.on_demand && self.left_out.is_none() && !self.files.values().any(|it| it.by_content)
    }

    /// Records the result of a pull. `located` is this list with the files that are stored now. A
    /// selection that cannot be loaded, such as a model without weights, leaves nothing out.
    pub fn record_pull(&mut self, located: &Self) {
        if !located.looks_loadable() {
            return;
        }
        let absent = located.files.iter().filter(|(_, file)| !file.is_stored());
        let mut left_out: BTreeSet<String> = absent.map(|(path, _)| path.clone()).collect();
        if let Some(earlier) = &self.left_out {
            left_out.retain(|path| earlier.contains(path));
        } else if left_out.is_empty() && !self.imported {
            return;
        }
        self.left_out = Some(left_out);
    }

    /// The [`split_of`] of each file that is not stored.
    fn unfinished_splits(&self) -> BTreeSet<(&str, &str)> {
        self.files.iter().filter(|it| !it.1.is_stored()).map(|it| split_of(it.0)).collect()
    }

    /// A hash of the paths and their contents, in the form of a commit ID.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let lines = self.files.iter().flat_map(|(path, it)| [it.content_hash(), " ", path, "\n"]);
        short_hash(&lines.collect::<String>())
    }

    /// The ID under which a push publishes this list. It covers the parent, so that a return to
    /// earlier content is a new commit, and not the time, so that a repeated push gets the same ID.
    #[must_use]
    pub fn commit_id(&self) -> String {
        let fingerprint = self.fingerprint();
        match &self.parent {
            Some(parent) => short_hash(&format!("{fingerprint} {parent}")),
            None => fingerprint,
        }
    }
}

/// The directory and the extension of a path. The index file of split weights gets the extension of
/// the weights.
fn family_of(path: &str) -> (&str, &str) {
    let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
    let name = name.strip_suffix(".index.json").unwrap_or(name);
    (directory, name.rsplit_once('.').map_or("", |(_, extension)| extension))
}

/// What the pieces of a split file, such as `model-00001-of-00003.safetensors`, have in common.
fn split_of(path: &str) -> (&str, &str) {
    let is_digit = |character: char| character.is_ascii_digit();
    match path.rsplit_once("-of-").filter(|(_, count)| count.starts_with(is_digit)) {
        Some((start, count)) => (start.trim_end_matches(is_digit), count),
        None => (path, ""),
    }
}

/// Whether `text` is a single quoted ETag. `If-Match` also accepts a list or `*`, which would match
/// more than one content.
fn is_one_etag(text: &str) -> bool {
    let is_plain = |it: &str| it.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let unquoted = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    text.len() <= ETAG_BYTES_MAX && unquoted.is_some_and(is_plain)
}

/// The first 40 digits of a text's SHA-256.
#[must_use]
pub fn short_hash(text: &str) -> String {
    sha256_hex(text.as_bytes())[..40].to_owned()
}
