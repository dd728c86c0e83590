//! Decides which versions a key has. Drives disagree if one was offline during a write or a
//! delete, so no single drive is believed.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    MinioBody, MinioDrives, MinioError, SYSTEM_BUCKET,
    body::{MinioParity, ShardFile, ShardFiles},
    layout::{MinioSet, is_absent},
    xl_meta::{self, DIRECTORY_SUFFIX, METADATA_FILE, XlIdentity, XlVersion, format_id},
};

/// The size limit for the objects with MinIO's settings and users, which are read into memory.
const SYSTEM_OBJECT_BYTES_MAX: u64 = 64 << 20;

/// All that the drives have under one key.
#[derive(Debug, Default)]
pub struct MinioKey {
    /// The key, or the path below the bucket of something that is not an object.
    pub key: String,
    /// The readable versions and delete markers, newest first.
    pub versions: Vec<MinioVersion>,
    /// Everything else, each with its version ID if that is known.
    pub problems: Vec<(String, MinioError)>,
}

/// A version or delete marker.
#[derive(Debug, Clone)]
pub struct MinioVersion {
    /// A UUID or `null`.
    pub id: String,
    /// The time of its last modification, in nanoseconds since 1970.
    pub modified_nanos: u64,
    /// `etag`, `X-Amz-Tagging`, and the headers of the object and its lock.
    pub metadata: BTreeMap<String, Vec<u8>>,
    files: Option<Arc<ShardFiles>>,
}

impl MinioVersion {
    /// Whether it is a delete marker.
    #[must_use]
    pub const fn is_delete_marker(&self) -> bool {
        self.files.is_none()
    }

    /// The sizes of its parts as they were uploaded.
    pub fn part_sizes(&self) -> impl Iterator<Item = u64> {
        self.files.iter().flat_map(|files| &files.coding.parts).map(|part| part.plain_bytes)
    }

    /// Its size for clients.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.part_sizes().sum()
    }

    /// A range of its bytes. Nothing is read until the first chunk is taken.
    #[must_use]
    pub fn read(&self, range: Range<u64>) -> MinioBody {
        self.files.as_ref().map(|files| MinioBody::new(files, range)).unwrap_or_default()
    }

    /// Each part as it is stored; none if the version is not compressed.
    #[must_use]
    pub fn compressed_parts(&self) -> Vec<MinioBody> {
        let Some(files) = self.files.as_ref().filter(|it| it.coding.is_compressed) else {
            return Vec::new();
        };
        files.coding.parts.iter().map(|part| MinioBody::as_stored(files, *part)).collect()
    }

    /// Reads all shards, and compares those that a read uses with the others.
    #[must_use]
    pub fn check_parity(&self) -> MinioParity {
        self.files.as_deref().map_or(MinioParity::Missing, ShardFiles::check_parity)
    }
}

impl MinioKey {
    /// The bytes of a small object without versions; `None` if there is no trace of it.
    pub(crate) fn into_bytes(self) -> Result<Option<Vec<u8>>, MinioError> {
        let place = format!("{SYSTEM_BUCKET}/{}", self.key);
        let mut problems = self.problems.into_iter().map(|(_, error)| error);
        let matters = |error: &MinioError| {
            self.versions.is_empty() || !matches!(error, MinioError::Leftover(_))
        };
        if let Some(error) = problems.find(matters) {
            return Err(error.at(place));
        }
        let Some(version) = self.versions.first() else { return Ok(None) };
        if version.size() > SYSTEM_OBJECT_BYTES_MAX {
            return Err(MinioError::malformed("size").at(place));
        }
        let chunks: Result<Vec<_>, _> = version.read(0..version.size()).collect();
        Ok(Some(chunks.map_err(|error| error.at(place))?.concat()))
    }
}

impl MinioDrives {
    /// Looks up one key in all sets.
    #[must_use]
    pub fn key(&self, bucket: &str, key: &str) -> MinioKey {
        read_key(self.sets.iter(), bucket, key)
    }

    pub(crate) fn system_object(&self, key: &str) -> Result<Option<Vec<u8>>, MinioError> {
        self.key(SYSTEM_BUCKET, key).into_bytes()
    }
}

/// One drive's copy of a version, and the key's directory on that drive.
type DriveCopy = (PathBuf, XlVersion);

/// What one set says about a version.
type SetVerdict = (XlIdentity, Result<MinioVersion, MinioError>);

pub(crate) fn read_key<'a>(
    sets: impl Iterator<Item = &'a MinioSet>,
    bucket: &str,
    key: &str,
) -> MinioKey {
    let mut found = MinioKey { key: key.to_owned(), ..MinioKey::default() };
    let directory = match key.strip_suffix('/') {
        Some(name) => format!("{bucket}/{name}{DIRECTORY_SUFFIX}"),
        None => format!("{bucket}/{key}"),
    };
    // MinIO refuses such keys, and their paths would lead to other objects.
    if directory.split('/').any(|name| matches!(name, "" | "." | "..")) {
        return found;
    }
    let mut verdicts = Vec::new();
    for set in sets {
        match read_set(set, Path::new(&directory)) {
            Ok(of_set) => verdicts.extend(of_set),
            Err(error) => found.problems.push((String::new(), error)),
        }
    }
    // A version can be in two pools, and `null` can be overwritten. The newest one counts.
    verdicts.sort_by_key(|(identity, it)| (Reverse(identity.modified_nanos), it.is_err()));
    let mut decided = BTreeSet::new();
    for (XlIdentity { id, .. }, verdict) in verdicts {
        if decided.contains(&id) {
            continue;
        }
        if !matches!(verdict, Err(MinioError::Leftover(_))) {
            decided.insert(id);
        }
        match verdict {
            Ok(version) => found.versions.push(version),
            Err(error) => found.problems.push((format_id(id), error)),
        }
    }
    found
}

fn read_set(set: &MinioSet, directory: &Path) -> Result<Vec<SetVerdict>, MinioError> {
    let mut groups: BTreeMap<XlIdentity, (usize, Vec<DriveCopy>)> = BTreeMap::new();
    let mut errors = Vec::new();
    for (slot, drive) in &set.drives {
        let directory = drive.join(directory);
        let versions = read_metadata(&directory, *slot).map_err(|error| errors.push(error));
        for (position, version) in versions.into_iter().flatten().enumerate() {
            let group = groups.entry(version.identity.clone()).or_insert((position, Vec::new()));
            // A drive counts once, even if its file repeats the version.
            if group.1.last().is_none_or(|(last, _)| *last != directory) {
                group.1.push((directory.clone(), version));
            }
        }
    }
    let readable = set.drives.len() - errors.len();
    if let Some(error) = errors.first() {
        if readable < set.half() || (groups.is_empty() && readable * 2 <= set.size) {
            return Err(error.clone());
        }
        if groups.is_empty() {
            return Err(MinioError::Leftover(format!("most drives do not have it, and {error}")));
        }
    }
    // Versions with equal times keep the order that they have in the file.
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, (position, _))| *position);
    let verdicts = groups.into_iter().map(|(identity, (_, copies))| {
        let verdict = check_quorum(set, &identity, copies.len(), &errors)
            .and_then(|()| assemble(&identity, copies));
        (identity, verdict)
    });
    Ok(verdicts.collect())
}

fn read_metadata(directory: &Path, slot: usize) -> Result<Vec<XlVersion>, MinioError> {
    let path = directory.join(METADATA_FILE);
    match fs::read(&path) {
        Ok(file) => xl_meta::parse(&file, slot).map_err(|error| error.at(path.display())),
        Err(error) if is_absent(&error) => Ok(Vec::new()),
        Err(error) => Err(MinioError::io(&path, &error)),
    }
}

/// Fails unless `have` drives are enough to read a version. `errors` has the errors of the drives
/// whose metadata is unreadable.
fn check_quorum(
    set: &MinioSet,
    identity: &XlIdentity,
    have: usize,
    errors: &[MinioError],
) -> Result<(), MinioError> {
    let need = identity.coding.as_ref().map_or(set.half(), |coding| coding.data_shards);
    if have >= need {
        return Ok(());
    }
    let count = format!("it is on {have} of {} drives and needs {need}", set.size);
    let unknown = set.size - set.drives.len() + errors.len();
    Err(match errors.first() {
        _ if have + unknown < need => MinioError::Leftover(format!(
            "{count}, so it was deleted, never completely written, or lost"
        )),
        Some(error) => error.clone().at(count),
        None => MinioError::Unreadable(format!("{count}; add the missing drives")),
    })
}

/// Builds a version from its copies. Tags and locks change without a new modification time, so the
/// metadata that most copies have is used.
fn assemble(identity: &XlIdentity, copies: Vec<DriveCopy>) -> Result<MinioVersion, MinioError> {
    let versions = || copies.iter().map(|(_, version)| version);
    let agree = |a: &XlVersion, b: &XlVersion| a.metadata == b.metadata && a.obstacle == b.obstacle;
    let votes = |version: &XlVersion| versions().filter(|it| agree(it, version)).count();
    let common = versions().max_by_key(|it| votes(it)).expect("a group has a copy");
    if let Some(obstacle) = &common.obstacle {
        return Err(obstacle.clone());
    }
    if versions().any(|other| !agree(other, common) && votes(other) == votes(common)) {
        let why = "the drives disagree about its metadata, tags or lock; add any missing drives";
        return Err(MinioError::Unreadable(why.to_owned()));
    }
    let metadata = common.metadata.clone();
    let shards = copies.into_iter().map(|(directory, version)| ShardFile {
        directory,
        index: version.shard_index,
        inline_offset: version.inline_offset,
    });
    let files = identity.coding.clone().map(|coding| ShardFiles::find(coding, shards.collect()));
    Ok(MinioVersion {
        id: format_id(identity.id),
        modified_nanos: identity.modified_nanos,
        metadata,
        files: files.transpose()?.map(Arc::new),
    })
}
