//! Finds out what a drive's directory contains, without opening the drive. This is called a
//! *survey*.

use bytes::Bytes;
use holdfast_drive::{
    Identity,
    device::{Disk, read_file},
};
use holdfast_placement::layout::DOCUMENT_BYTES_MAX;
use holdfast_types::{ClusterId, DriveId};

use crate::drives::{
    file_names::{LAYOUT, LAYOUT_COPY, PROPOSED, is_harmless, is_ours},
    layout_document::LayoutDocument,
    storage::Storage,
};

/// The message for [`DirectoryContents::Remains`].
pub(crate) const REMAINS: &str = "it contains drive files but no identity file";

/// The directory that every MinIO drive contains.
const MINIO: &str = ".minio.sys";

/// The contents of a drive's directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DirectoryContents {
    /// No drive: the directory was never used, was wiped, or does not exist.
    Blank,
    /// A proposed layout, and no identity file yet.
    Proposed(LayoutDocument),
    /// A drive.
    Formatted {
        /// The drive's ID.
        drive: DriveId,
        /// The cluster that it belongs to.
        cluster: ClusterId,
        /// Its copy of the layout; `None` if it has no intact one.
        document: Option<LayoutDocument>,
    },
    /// A drive's files without an identity file, after a partial wipe or an interrupted formatting.
    Remains,
    /// No drive may be created or opened here without an operator's command, for example because
    /// the disk is not mounted or this user cannot write. The text has the cause and the fix.
    Missing(String),
    /// The directory cannot be used. The text has the cause, and the fix if one is known.
    Unusable(String),
}

/// A drive's directory and its contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurveyedDirectory {
    /// The directory's path.
    pub path: String,
    /// Its contents.
    pub found: DirectoryContents,
}

impl SurveyedDirectory {
    /// Why the directory cannot be formatted, beginning with its path.
    pub(crate) fn formatting_obstacle(&self) -> Option<String> {
        let path = &self.path;
        match &self.found {
            DirectoryContents::Blank | DirectoryContents::Proposed(_) => None,
            DirectoryContents::Unusable(why) | DirectoryContents::Missing(why) => {
                Some(format!("{path}: {why}"))
            }
            DirectoryContents::Remains => Some(format!("{path}: {REMAINS}")),
            DirectoryContents::Formatted { drive, .. } => {
                Some(format!("{path} is already formatted as drive {drive}"))
            }
        }
    }
}

/// Whether a directory may be formatted: it must already hold `document` as its proposed layout.
#[must_use]
pub(crate) fn may_format(found: &DirectoryContents, document: &LayoutDocument) -> bool {
    matches!(found, DirectoryContents::Proposed(proposed) if proposed.bytes == document.bytes)
}

/// Surveys a directory, which another thread may be formatting at the same time.
#[must_use]
pub(crate) fn survey_directory(storage: &dyn Storage, path: &str) -> DirectoryContents {
    match look(storage, path) {
        // Formatting writes the identity and then renames the layout. A survey that overlaps with
        // either step can miss that file, and a second survey finds it.
        DirectoryContents::Remains | DirectoryContents::Formatted { document: None, .. } => {
            look(storage, path)
        }
        found => found,
    }
}

fn look(storage: &dyn Storage, path: &str) -> DirectoryContents {
    // A directory that this user cannot read may be full of data. It is never reported as blank.
    let unusable = |error: &dyn std::fmt::Display| {
        let obstacle = storage.permission_obstacle(path).map(|failure| failure.line());
        DirectoryContents::Unusable(obstacle.unwrap_or_else(|| error.to_string()))
    };
    let disk = match storage.open(path) {
        Ok(disk) => disk,
        // The directory is created together with its drive.
        Err(error) if error.is_not_found() => return DirectoryContents::Blank,
        Err(error) => {
            return unusable(&format!("{error}; check its disk, then unmount and mount it again"));
        }
    };
    match Identity::load(&*disk) {
        Err(fault) => unusable(&fault),
        Ok(Some(Identity { drive, cluster, .. })) => {
            let intact = |name| read_layout(&*disk, name).ok().flatten();
            let document = [LAYOUT, PROPOSED, LAYOUT_COPY].into_iter().find_map(intact);
            DirectoryContents::Formatted { drive, cluster, document }
        }
        Ok(None) => match read_layout(&*disk, PROPOSED) {
            Ok(Some(document)) => DirectoryContents::Proposed(document),
            // A corrupt proposal is ignored, because no drive has been created here yet.
            Err(_) if storage.permission_obstacle(path).is_none() => DirectoryContents::Blank,
            Err(error) => unusable(&error),
            Ok(None) => match disk.list("") {
                Err(error) => unusable(&error),
                Ok(names) => match names.iter().find(|name| !is_harmless(name)) {
                    None => DirectoryContents::Blank,
                    Some(_) if names.iter().all(|name| is_remains(name)) => {
                        DirectoryContents::Remains
                    }
                    Some(_) if names.iter().any(|name| name == MINIO) => {
                        DirectoryContents::Unusable(
                            "it contains MinIO data (.minio.sys), which Holdfast does not serve \
                             or change; give this drive an empty directory or volume, and set \
                             HOLDFAST_IMPORT_FROM to the path of the old one, or use \
                             `adminctl import` for a cluster (docs/import-drives.md)"
                                .to_owned(),
                        )
                    }
                    Some(name) => DirectoryContents::Unusable(format!(
                        "it is not a Holdfast drive and is not empty (it contains {name}); give \
                         the drive a dedicated directory"
                    )),
                },
            },
        },
    }
}

fn is_remains(name: &str) -> bool {
    is_ours(name) || is_harmless(name)
}

/// Reads a layout file; `None` if it does not exist.
pub(super) fn read_layout(disk: &dyn Disk, name: &str) -> Result<Option<LayoutDocument>, String> {
    match read_file(disk, name, DOCUMENT_BYTES_MAX as u64) {
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.to_string()),
        Ok(bytes) => {
            LayoutDocument::read(Bytes::from(bytes)).map(Some).map_err(|error| error.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    };

    use holdfast_placement::{Layout, parse_volumes};
    use holdfast_types::{ClusterId, seam::SeededRandom};

    use super::*;
    use crate::drives::local_storage::LocalStorage;

    /// Goal: a drive that is being formatted is never surveyed as `Remains`, which would keep its
    /// node from starting. Method: one thread adds the identity and renames the proposal, then
    /// undoes both, in a loop. It waits in each state until another thread has made two surveys.
    #[test]
    fn a_drive_that_is_being_formatted_is_never_taken_for_remains() {
        let dir = tempfile::tempdir().expect("a folder");
        let directory = dir.path().join("d1");
        let ready = dir.path().join("ready");
        fs::create_dir_all(directory.join("log")).expect("made");
        let path = directory.display().to_string();
        let pools = parse_volumes(std::slice::from_ref(&path)).expect("valid");
        let layout = Layout::plan(ClusterId(7), &pools, "http://me:1", &SeededRandom::new(1));
        let document = LayoutDocument::of(layout.expect("planned"));
        let drive = document.layout.registry_set().drives[0].drive;
        let identity = Identity {
            drive,
            cluster: ClusterId(7),
            set: None,
            parity: holdfast_types::Parity::DEFAULT,
            formatted_at: 1,
        };
        identity
            .store(
                &*LocalStorage.open(&path).expect("a folder"),
                holdfast_types::ClusterLevel::FLOOR,
            )
            .expect("stored");
        let [whole, proposed, named] =
            ["identity", PROPOSED, LAYOUT].map(|name| directory.join(name));
        fs::write(&proposed, &document.bytes).expect("written");
        fs::rename(&whole, &ready).expect("not yet");
        let (looks, done) = (AtomicUsize::new(0), AtomicBool::new(false));
        let looked_twice = || {
            let until = looks.load(Ordering::SeqCst) + 2;
            while looks.load(Ordering::SeqCst) < until && !done.load(Ordering::SeqCst) {
                std::hint::spin_loop();
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..1_000 {
                    fs::rename(&ready, &whole).expect("its identity");
                    fs::rename(&proposed, &named).expect("its layout's name");
                    looked_twice();
                    fs::rename(&named, &proposed).expect("as before");
                    fs::rename(&whole, &ready).expect("as before");
                    looked_twice();
                }
                done.store(true, Ordering::SeqCst);
            });
            let mut odd = None;
            while !done.load(Ordering::SeqCst) {
                let found = survey_directory(&LocalStorage, &path);
                looks.fetch_add(1, Ordering::SeqCst);
                if matches!(
                    found,
                    DirectoryContents::Remains
                        | DirectoryContents::Formatted { document: None, .. }
                ) {
                    odd = Some(found);
                    done.store(true, Ordering::SeqCst);
                }
            }
            assert_eq!(odd, None);
        });
    }
}
