//! One directory in `dirs/`. Its outer directory, the *gate*, decides who can enter. The directory
//! `model` in the gate is readable by everyone, so that a bind mount of it works for any user.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use rustix::{
    fs::{XattrFlags, setxattr},
    io::Errno,
    process::geteuid,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::{
    file::{
        PAGE_BYTES, file_name, if_present, mtime_micros, parse_file_name, private_file,
        sync_directory,
    },
    files::ModelFiles,
};
use crate::content::NamedContent;

pub(super) const MODEL: &str = "model";
const MANIFEST: &str = "manifest.json";

/// The contents of a directory, sorted by path.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct ModelManifest {
    pub(crate) model: String,
    pub(crate) reader_uid: Option<u32>,
    pub(crate) entries: Vec<ManifestEntry>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ManifestEntry {
    pub(crate) path: String,
    pub(crate) data: EntryData,
    /// The path of the file's URL, for a repair. It has no credentials.
    pub(crate) source: String,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EntryData {
    File(#[serde(serialize_with = "write_name", deserialize_with = "read_name")] NamedContent),
    /// An empty file, or a revision of the hub.
    Text(String),
}

impl ModelManifest {
    /// Whether one directory can serve both.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let is_same =
            |(a, b): (&ManifestEntry, &ManifestEntry)| a.path == b.path && a.data == b.data;
        self.reader_uid == other.reader_uid
            && self.entries.len() == other.entries.len()
            && self.entries.iter().zip(&other.entries).all(is_same)
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = (NamedContent, &ManifestEntry)> {
        self.entries.iter().filter_map(|entry| match entry.data {
            EntryData::File(content) => Some((content, entry)),
            EntryData::Text(_) => None,
        })
    }

    /// The disk space of the directory without its files.
    pub(super) fn overhead_bytes(&self) -> u64 {
        let entry_bytes = |entry: &ManifestEntry| match entry.data {
            EntryData::File(_) => (2 * entry.path.len() + entry.source.len() + 256) as u64,
            EntryData::Text(_) => PAGE_BYTES,
        };
        let directory_bytes = (self.directories().len() as u64 + 2) * PAGE_BYTES;
        directory_bytes + self.entries.iter().map(entry_bytes).sum::<u64>()
    }

    /// The directories in `model`, including that one, each before its children.
    fn directories(&self) -> BTreeSet<&Path> {
        self.entries.iter().flat_map(|it| Path::new(&it.path).ancestors().skip(1)).collect()
    }
}

/// Builds a directory at `gate`, and flushes it.
pub(super) fn build(gate: &Path, manifest: &ModelManifest, files: &ModelFiles) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(gate)?;
    let mut file = private_file().open(gate.join(MANIFEST))?;
    file.write_all(&serde_json::to_vec(manifest)?)?;
    file.sync_all()?;
    let entries: Vec<_> = manifest.entries.iter().collect();
    write_entries(gate, manifest, &entries, files)?;
    admit(gate, manifest.reader_uid)?;
    sync_directory(gate)
}

/// Restores the entries that are gone or were replaced. Returns whether all files look intact.
pub(super) fn restore(
    gate: &Path,
    manifest: &ModelManifest,
    files: &ModelFiles,
) -> io::Result<bool> {
    let model = gate.join(MODEL);
    let mut is_whole = true;
    let mut wrong = Vec::new();
    for entry in &manifest.entries {
        let path = model.join(&entry.path);
        let is_right = match &entry.data {
            EntryData::Text(text) => fs::read(path).is_ok_and(|bytes| bytes == text.as_bytes()),
            EntryData::File(content) => {
                let Some(inode) = files.inspect(*content)? else {
                    is_whole = false;
                    continue;
                };
                fs::symlink_metadata(path).is_ok_and(|link| link.ino() == inode)
            }
        };
        wrong.extend((!is_right).then_some(entry));
    }
    if !wrong.is_empty() {
        write_entries(gate, manifest, &wrong, files)?;
    }
    Ok(is_whole)
}

/// The manifest and the time of the last hand-out; `None` if the manifest is lost.
pub(super) fn read_manifest(gate: &Path) -> Option<(ModelManifest, u64)> {
    let path = gate.join(MANIFEST);
    let manifest = serde_json::from_slice(&fs::read(&path).ok()?).ok()?;
    Some((manifest, mtime_micros(&fs::metadata(path).ok()?)))
}

pub(super) fn record_hand_out(gate: &Path, wall_micros: u64) -> io::Result<()> {
    let file = if_present(File::open(gate.join(MANIFEST)))?;
    file.map_or(Ok(()), |file| file.set_modified(UNIX_EPOCH + Duration::from_micros(wall_micros)))
}

pub(super) fn is_private(gate: &Path) -> io::Result<bool> {
    Ok(fs::metadata(gate)?.mode() & 0o007 == 0)
}

/// Deletes a file or a read-only tree, if it exists.
pub(super) fn remove_tree(path: &Path) -> io::Result<()> {
    let Some(found) = if_present(fs::symlink_metadata(path))? else { return Ok(()) };
    if !found.is_dir() {
        return fs::remove_file(path);
    }
    set_mode(path, 0o700)?;
    for entry in fs::read_dir(path)? {
        remove_tree(&entry?.path())?;
    }
    fs::remove_dir(path)
}

pub(super) fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Each entry appears by a rename, and the directories stay, because they may be mounted.
fn write_entries(
    gate: &Path,
    manifest: &ModelManifest,
    entries: &[&ManifestEntry],
    files: &ModelFiles,
) -> io::Result<()> {
    let model = gate.join(MODEL);
    let directories: Vec<PathBuf> =
        manifest.directories().iter().map(|it| model.join(it)).collect();
    for directory in &directories {
        if !directory.is_dir() {
            fs::create_dir(directory)?;
        }
        set_mode(directory, 0o755)?;
    }
    let next = files.root.join("partial/entry");
    for entry in entries {
        remove_tree(&next)?;
        match &entry.data {
            EntryData::File(content) => fs::hard_link(files.place(*content).path, &next)?,
            EntryData::Text(text) => {
                let mut file = private_file().open(&next)?;
                file.write_all(text.as_bytes())?;
                set_mode(&next, 0o444)?;
                file.sync_all()?;
            }
        }
        fs::rename(&next, model.join(&entry.path))?;
    }
    directories.iter().try_for_each(|directory| set_mode(directory, 0o555))?;
    directories.iter().try_for_each(|directory| sync_directory(directory))
}

/// Lets the reader pass the gate. Without ACLs, everyone who knows the gate's name can.
fn admit(gate: &Path, reader_uid: Option<u32>) -> io::Result<()> {
    let Some(uid) = reader_uid else { return set_mode(gate, 0o711) };
    // The format of Linux: a version, and then a tag, permissions and an ID for the owner, the
    // reader, the group, the mask and all others.
    let rules = [(1_u16, 7_u16), (2, 1), (4, 0), (0x10, 1), (0x20, 0)];
    let mut acl = 2_u32.to_le_bytes().to_vec();
    for (tag, permissions) in rules {
        acl.extend(tag.to_le_bytes());
        acl.extend(permissions.to_le_bytes());
        acl.extend(if tag == 2 { uid } else { u32::MAX }.to_le_bytes());
    }
    match setxattr(gate, "system.posix_acl_access", &acl, XattrFlags::empty()) {
        Ok(()) => Ok(()),
        Err(_) if uid == 0 || uid == geteuid().as_raw() => Ok(()),
        Err(Errno::NOTSUP) => set_mode(gate, 0o711),
        Err(Errno::INVAL) => Err(io::Error::other(format!(
            "user {uid} is not in its user namespace, so pass another --reader, or --any-reader"
        ))),
        Err(error) => Err(error.into()),
    }
}

fn write_name<S: Serializer>(content: &NamedContent, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&file_name(*content))
}

fn read_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<NamedContent, D::Error> {
    parse_file_name(&String::deserialize(deserializer)?)
        .ok_or_else(|| D::Error::custom("not the name of a file"))
}
