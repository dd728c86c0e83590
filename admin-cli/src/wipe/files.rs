//! Finds and removes the files that Holdfast created in a drive's directory
//! (docs/internals/format/identity.md).

use std::{
    ffi::OsStr,
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use holdfast_types::{
    ClusterId,
    drive_path::{pool_directory, pool_of_directory},
};
use serde::Serialize;

const IDENTITY: &str = "identity";
const IDENTITY_COPY: &str = "manifest/identity";
const MAGIC: &[u8] = b"HFDRIVE";
/// The position of the cluster ID in an identity file, and the size of that file.
const CLUSTER: std::ops::Range<usize> = 24..40;
const IDENTITY_BYTES: usize = 66;

/// The unit of the block count that `stat` reports.
const BLOCK: u64 = 512;

/// The contents of a drive's directory.
#[derive(Default, Serialize)]
pub(super) struct DirectoryInventory {
    /// The disk space that Holdfast's files occupy.
    pub(super) bytes: u64,
    /// Holdfast's files, relative to the directory.
    #[serde(skip)]
    pub(super) files: Vec<PathBuf>,
    /// The files and directories that Holdfast did not create, apart from `lost+found`.
    pub(super) others: Vec<PathBuf>,
}

/// The `pool@N` subdirectories of a volume. Each has a drive of a pool that `adminctl pool widen`
/// has created.
pub(super) fn pool_directories(volume: &str) -> Vec<String> {
    let entries = fs::read_dir(volume).into_iter().flatten().flatten();
    let entries = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let pools = entries.filter_map(|entry| pool_of_directory(entry.file_name().to_str()?));
    pools.map(|pool| pool_directory(volume, pool)).collect()
}

/// Lists a drive's directory. It follows no symbolic links, and enters no other file systems.
pub(super) fn survey(root: &Path) -> io::Result<DirectoryInventory> {
    let device = fs::metadata(root)?.dev();
    let mut found = DirectoryInventory::default();
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let entry = entry?;
            let path = directory.join(entry.file_name());
            let about = entry.metadata()?;
            let Some(parts) = parts(&path) else {
                found.others.push(path);
                continue;
            };
            if about.is_dir() && about.dev() == device && is_our_directory(&parts) {
                directories.push(path);
            } else if about.is_file() && is_our_file(&parts) {
                found.bytes += about.blocks() * BLOCK;
                found.files.push(path);
            } else if path != Path::new("lost+found") && pool_of_directory(parts[0]).is_none() {
                found.others.push(path);
            }
        }
    }
    Ok(found)
}

/// Removes the files that [`survey`] found. The identity files are removed last, so that a partly
/// wiped drive still names its cluster.
pub(super) fn remove(root: &Path, found: &DirectoryInventory) -> io::Result<()> {
    let is_identity =
        |path: &&PathBuf| [IDENTITY, IDENTITY_COPY].iter().any(|name| path == &Path::new(name));
    let (mut last, first): (Vec<&PathBuf>, Vec<&PathBuf>) =
        found.files.iter().partition(is_identity);
    for path in first {
        fs::remove_file(root.join(path))?;
    }
    File::open(root)?.sync_all()?;
    last.sort_by_key(|path| *path == Path::new(IDENTITY));
    for path in last {
        fs::remove_file(root.join(path))?;
    }
    // `remove_dir` fails for a directory that is not empty, so unrelated files keep their
    // directories.
    let mut directories: Vec<&Path> =
        found.files.iter().flat_map(|path| path.ancestors().skip(1)).collect();
    directories.extend(
        ["log", "volumes", "runs", "manifest", "index/sled/blobs", "index/sled", "index"]
            .map(Path::new),
    );
    directories.sort();
    directories.dedup();
    for directory in
        directories.into_iter().rev().filter(|directory| !directory.as_os_str().is_empty())
    {
        let _ = fs::remove_dir(root.join(directory));
    }
    File::open(root)?.sync_all()
}

/// The ID of the cluster that a directory belongs to. It is read from the identity file, its copy,
/// the layout or a proposed layout, in that order.
pub(super) fn cluster_of(root: &Path) -> Option<String> {
    let read = |name: &str| fs::read(root.join(name)).ok();
    let by_identity = |name: &str| {
        let bytes =
            read(name).filter(|bytes| bytes.len() == IDENTITY_BYTES && bytes.starts_with(MAGIC))?;
        Some(ClusterId::from_bytes(bytes[CLUSTER].try_into().ok()?).to_string())
    };
    let by_layout = |name: &str| {
        let document: serde_json::Value = serde_json::from_slice(&read(name)?).ok()?;
        Some(document["layout"]["cluster"].as_str()?.to_owned())
    };
    by_identity(IDENTITY)
        .or_else(|| by_identity(IDENTITY_COPY))
        .or_else(|| by_layout("layout"))
        .or_else(|| by_layout("layout.proposed"))
}

/// The components of a path; `None` if one is not UTF-8. The names of Holdfast's files are always
/// UTF-8.
fn parts(path: &Path) -> Option<Vec<&str>> {
    path.iter().map(OsStr::to_str).collect()
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_our_directory(parts: &[&str]) -> bool {
    match parts {
        ["aside"] => true,
        ["aside", number, rest @ ..] => {
            is_number(number) && (rest.is_empty() || is_our_directory(rest))
        }
        ["log" | "volumes" | "runs" | "manifest" | "index" | "index.aside"] => true,
        ["index" | "index.aside", "sled"] | ["index" | "index.aside", "sled", "blobs"] => true,
        _ => false,
    }
}

fn is_our_file(parts: &[&str]) -> bool {
    let Some((name, directories)) = parts.split_last() else { return false };
    let name = name.strip_suffix(".tmp").unwrap_or(name);
    let ends = |end: &str| name.strip_suffix(end).is_some_and(is_number);
    match directories {
        ["aside", number, rest @ ..] => is_number(number) && is_our_file(&[rest, &[name]].concat()),
        [] => [IDENTITY, "layout", "layout.proposed", "opens", "quarantine", "speed-test"]
            .contains(&name),
        ["log"] => ends(".seg"),
        ["volumes"] => ends(".vol"),
        ["runs"] => ends(".run"),
        ["manifest"] => {
            ends(".manifest")
                || [IDENTITY, "layout", "pages", "segments", "new", "progress", "faults"]
                    .contains(&name)
        }
        ["index" | "index.aside"] => name == "certificate",
        ["index" | "index.aside", "sled"] => {
            ["conf", "db"].contains(&name) || name.starts_with("snap.")
        }
        ["index" | "index.aside", "sled", "blobs"] => is_number(name),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The source file in which the `node` crate lists the file names of a drive's directory.
    const NAMES: &str = include_str!("../../../crates/operations/node/src/drives/file_names.rs");

    fn fill(root: &Path, names: &[&str]) {
        for name in names {
            let path = root.join(name);
            fs::create_dir_all(path.parent().expect("a folder")).expect("folders");
            fs::write(path, name).expect("a file");
        }
    }

    /// Goal: only Holdfast's files are removed. Method: a drive with unrelated files in several of
    /// its directories, and a link that leads out of it.
    #[test]
    fn only_our_files_go() {
        let directory = tempfile::tempdir().expect("a folder");
        let root = directory.path().join("d");
        let outside = directory.path().join("outside");
        let ours = [
            "identity",
            "layout",
            "layout.proposed.tmp",
            "opens",
            "quarantine",
            "log/00000001.seg",
            "log/00000002.seg.tmp",
            "volumes/00000001.vol",
            "runs/00000000000000ff.run",
            "manifest/0000000000000001.manifest",
            "manifest/identity",
            "manifest/pages",
            "manifest/progress",
            "manifest/faults",
            "manifest/new.tmp",
            "index/certificate",
            "index/sled/db",
            "index/sled/conf",
            "index/sled/blobs/12",
            "index/sled/snap.0A",
            "aside/1/identity",
            "aside/1/log/00000001.seg",
        ];
        let theirs = [
            "notes.txt",
            "log/old.seg",
            "volumes/backup.tar",
            "aside/mine/identity",
            "other/identity",
        ];
        fill(&root, &ours);
        fill(&root, &theirs);
        fill(&outside, &["00000001.run"]);
        std::os::unix::fs::symlink(&outside, root.join("index.aside")).expect("a link");
        let found = survey(&root).expect("a folder");
        assert_eq!(found.files.len(), ours.len());
        // An unrelated directory counts as one entry.
        assert_eq!(found.others.len(), theirs.len() + 1, "{:?}", found.others);
        remove(&root, &found).expect("files");
        assert!(theirs.iter().all(|name| root.join(name).exists()));
        assert!(ours.iter().all(|name| !root.join(name).exists()));
        assert!(outside.join("00000001.run").exists());
        assert!(!root.join("runs").exists() && !root.join("index").exists());
        assert!(survey(&root).expect("a folder").files.is_empty(), "nothing is left to do");
    }

    /// Goal: this module recognizes every file and directory that the daemon writes. Method: check
    /// each name in `NAMES`.
    #[test]
    fn names_are_those_of_the_daemon() {
        let lists = NAMES.split(" fn ").next().expect("the head of the file");
        let names: Vec<&str> = lists.split('"').skip(1).step_by(2).collect();
        assert!(names.len() >= 12, "{names:?}");
        // File systems create `lost+found`, and operators create the names that start with a dot.
        let is_made_by_others = |name: &str| name == "lost+found" || name.starts_with('.');
        for name in names.into_iter().filter(|name| !is_made_by_others(name)) {
            let path: Vec<&str> = name.split('/').collect();
            assert!(is_our_file(&path) || is_our_directory(&path), "{name}");
        }
    }

    #[test]
    fn a_directory_says_whose_it_is() {
        let directory = tempfile::tempdir().expect("a folder");
        let root = directory.path();
        assert_eq!(cluster_of(root), None);
        let layout = r#"{"layout":{"cluster":"0a"}}"#;
        fs::write(root.join("layout.proposed"), layout).expect("a file");
        assert_eq!(cluster_of(root).as_deref(), Some("0a"));
        let mut identity = [7_u8; IDENTITY_BYTES];
        identity[..MAGIC.len()].copy_from_slice(MAGIC);
        fs::create_dir(root.join("manifest")).expect("a folder");
        fs::write(root.join(IDENTITY_COPY), identity).expect("a file");
        fs::write(root.join(IDENTITY), b"torn").expect("a file");
        assert_eq!(cluster_of(root), Some("07".repeat(16)));
    }
}
