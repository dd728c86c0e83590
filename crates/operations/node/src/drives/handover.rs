//! Gives the drives to an unprivileged user and switches to it, in a container that starts as root.
//!
//! Container engines create volumes and host directories that only root can write to, so the image
//! starts as root. A container that may not switch users, as with `cap_drop: ALL`, stays root.
//! Otherwise the node takes two steps before it starts a thread or opens a drive:
//!
//! 1. It makes the image's user the owner of each drive's directory, the contents first and the
//!    directory itself last. A directory that the user owns already can therefore be skipped, and
//!    an interrupted change is repeated at the next start.
//! 2. It permanently switches to that user (`SystemUser::switch_permanently`).
//!
//! File modes do not change. If an owner cannot be changed, the later checks of the drive report
//! the missing permission.

use std::{
    fs::{self, File},
    io,
    os::{
        fd::OwnedFd,
        unix::fs::{MetadataExt, chown},
    },
    path::{Path, PathBuf},
    sync::Arc,
};

use holdfast_placement::PoolSpec;
use holdfast_types::seam::Clock;
use rustix::fs::{
    AtFlags, Dir, FileType, Mode, OFlags, Uid, chownat, fchown, fstat, open, openat, statat,
};

use crate::{
    drives::{
        directories::DriveDirectories,
        directory_contents::{DirectoryContents, survey_directory},
        local_storage::LocalStorage,
        mounts::Mounts,
        path_checks::DirectoryRules,
    },
    failure::FatalError,
    system::user::SystemUser,
};

/// The directories that a node with drives gives to the image's user.
pub struct HandoverVolumes<'a> {
    /// All drives of the cluster.
    pub pools: &'a [PoolSpec],
    /// The directory with the default volumes and the generated keys, if the node uses it.
    pub store: Option<&'a Path>,
    /// Where new drives may be created.
    pub rules: DirectoryRules,
}

/// Gives the drives to the image's user and switches to that user, if this container started as
/// root. Returns the lines to log.
///
/// # Errors
/// [`FatalError`] when the directories cannot be used for drives, or root cannot switch users.
pub fn leave_root(
    volumes: Option<HandoverVolumes<'_>>,
    clock: Arc<dyn Clock>,
) -> Result<Vec<String>, FatalError> {
    let Some(user) = SystemUser::to_become() else { return Ok(Vec::new()) };
    if !SystemUser::can_switch() {
        return Ok(vec![format!(
            "running as user 0, because the container lacks the SETUID or SETGID capability; to \
             avoid that, start it as user {}",
            user.uid.as_raw()
        )]);
    }
    let mut log_lines = Vec::new();
    if let Some(HandoverVolumes { pools, store, rules }) = volumes {
        let drives = paths(pools);
        drives.iter().for_each(|path| reserve_note(Path::new(path), user));
        log_lines = hand_over(drives, store, rules, user, clock)?;
    }
    user.switch_permanently()?;
    Ok(log_lines)
}

fn paths(pools: &[PoolSpec]) -> Vec<String> {
    pools.iter().flat_map(|pool| &pool.endpoints).map(|drive| drive.path.clone()).collect()
}

/// Changes the owner of every drive's directory, or of the `store` that contains all of them.
fn hand_over(
    drives: Vec<String>,
    store: Option<&Path>,
    rules: DirectoryRules,
    user: SystemUser,
    clock: Arc<dyn Clock>,
) -> Result<Vec<String>, FatalError> {
    let of_drives = || drives.iter().map(PathBuf::from).collect();
    let directories: Vec<PathBuf> = store.map_or_else(of_drives, |store| vec![store.to_owned()]);
    let is_others = |directory: &PathBuf| {
        // Root without capabilities may have created a drive in the user's directory.
        SystemUser::owner(directory).is_none_or(|one| one.uid != user.uid)
            || SystemUser::owner(&directory.join("identity")).is_some_and(|one| one.uid.is_root())
    };
    // Root creates the missing directories, but only on a single node. In a cluster, drives are
    // mounted, and some of the paths may belong to other nodes.
    if rules.is_single && directories.iter().any(is_others) {
        drop(DriveDirectories::prepare(Arc::new(LocalStorage), drives, rules, clock)?);
    }
    let (mut log_lines, mut strange) = (Vec::new(), Vec::new());
    for directory in directories.iter().filter(|directory| directory.exists()) {
        let is_others = is_others(directory);
        if is_others
            && store.is_none()
            && let DirectoryContents::Unusable(why) =
                survey_directory(&LocalStorage, &directory.to_string_lossy())
        {
            strange.push(format!("cannot use drive {}: {why}", directory.display()));
            continue;
        }
        open_way(directory, user);
        if is_others {
            let path = directory.display();
            let id = user.uid.as_raw();
            log_lines.push(match give(directory, user) {
                Ok(()) => format!("{path} and its contents are now owned by user {id}"),
                Err(error) => format!("cannot change the owner of {path} to user {id}: {error}"),
            });
        }
    }
    // The node cannot start without a drive. The reason is reported now, because the user may be
    // unable to read the directories.
    match strange.first().filter(|_| strange.len() == directories.len()) {
        Some(line) => Err(FatalError::of_line(line, "give the drive a dedicated directory")),
        None => Ok(log_lines),
    }
}

/// Makes `user` the owner of each parent directory that this user could not traverse otherwise. The
/// contents of those directories keep their owners.
fn open_way(directory: &Path, user: SystemUser) {
    for above in directory.ancestors().skip(1) {
        let found = fs::metadata(above);
        if found.is_ok_and(|found| found.uid() != user.uid.as_raw() && found.mode() & 0o001 == 0) {
            // A failure is reported when the drive is opened.
            let _ = chown(above, Some(user.uid.as_raw()), Some(user.gid.as_raw()));
        }
    }
}

/// Creates an empty mount marker ([`crate::drives::expected_mounts`]) that the user can write
/// later. Most markers are in the container's `/`, where only root can create files.
fn reserve_note(directory: &Path, user: SystemUser) {
    let ground = Mounts::read().locate(directory);
    let Some(note) = ground.and_then(|ground| note_of(&ground.point)) else { return };
    if File::create_new(&note).is_ok() {
        let _ = chown(note, Some(user.uid.as_raw()), Some(user.gid.as_raw()));
    }
}

fn note_of(point: &Path) -> Option<PathBuf> {
    let name = point.file_name()?.to_string_lossy().into_owned();
    Some(point.with_file_name(format!(".holdfast-{name}")))
}

/// Changes the owner of a directory and its contents, except for other file systems mounted in it.
fn give(directory: &Path, user: SystemUser) -> io::Result<()> {
    let top = open(directory, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    if fstat(&top)?.st_uid == user.uid.as_raw() {
        // Give the directory to root first. If the user owned it, the next start would skip it
        // after an interruption.
        fchown(&top, Some(Uid::ROOT), None)?;
    }
    give_inside(&top, fstat(&top)?.st_dev, user)?;
    Ok(fchown(&top, Some(user.uid), Some(user.gid))?)
}

/// Changes the owner of everything in `directory`. Does not follow symlinks, because anyone who can
/// write to the volume may have created them.
fn give_inside(directory: &OwnedFd, device: u64, user: SystemUser) -> io::Result<()> {
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let found = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
        if [&b"."[..], b".."].contains(&name.to_bytes()) || found.st_dev != device {
            continue;
        }
        if FileType::from_raw_mode(found.st_mode).is_dir() {
            let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            give_inside(&openat(directory, name, flags, Mode::empty())?, device, user)?;
        }
        chownat(directory, name, Some(user.uid), Some(user.gid), AtFlags::SYMLINK_NOFOLLOW)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use holdfast_types::seam::ManualClock;
    use rustix::{
        process::geteuid,
        thread::{Gid, Uid},
    };

    use super::*;
    use crate::drives::{expected_mounts, mounts::DirectoryLocation};

    fn start(path: &Path) -> Result<Vec<String>, FatalError> {
        let user = SystemUser { uid: Uid::from_raw(65532), gid: Gid::from_raw(65532) };
        let rules = DirectoryRules { allows_system: true, is_single: true, takes_buckets: false };
        let drives = vec![path.display().to_string()];
        hand_over(drives, None, rules, user, Arc::new(ManualClock::at(0)))
    }

    /// Goal: the user gets a drive's directory once, with unchanged modes, and gets nothing else.
    /// Method: hand over a directory that root owns, which is inside a private directory and has a
    /// symlink to a file outside. Give a file in it back to root, and start again. Then try a
    /// directory with foreign files.
    #[test]
    fn a_directory_is_given_once_and_whole() {
        if !geteuid().is_root() {
            eprintln!("not root: nobody can give files away");
            return;
        }
        // Use `/tmp`, because another location may have private parent directories, whose owner the
        // test would change.
        let dir = tempfile::tempdir_in("/tmp").expect("a folder");
        let at = |name: &str| dir.path().join(name);
        fs::set_permissions(at(""), fs::Permissions::from_mode(0o755)).expect("open");
        let owner = |name: &str| fs::symlink_metadata(at(name)).expect("there").uid();
        fs::create_dir_all(at("closed/drive/log")).expect("made");
        fs::set_permissions(at("closed"), fs::Permissions::from_mode(0o700)).expect("closed");
        for name in ["closed/drive/log/1", "precious"] {
            fs::write(at(name), "bytes").expect("written");
            fs::set_permissions(at(name), fs::Permissions::from_mode(0o640)).expect("set");
        }
        symlink(at("precious"), at("closed/drive/index")).expect("linked");

        assert_eq!(start(&at("closed/drive")).map(|log_lines| log_lines.len()), Ok(1));
        for name in ["closed", "closed/drive", "closed/drive/log/1", "closed/drive/index"] {
            assert_eq!(owner(name), 65532, "{name}");
        }
        assert_eq!((owner(""), owner("precious")), (0, 0));
        let mode = fs::metadata(at("closed/drive/log/1")).expect("there").mode();
        assert_eq!(mode & 0o7777, 0o640);

        chown(at("closed/drive/log/1"), Some(0), Some(0)).expect("root may");
        assert_eq!(start(&at("closed/drive")), Ok(Vec::new()));
        assert_eq!(owner("closed/drive/log/1"), 0, "nobody looked into the folder");

        fs::create_dir_all(at("minio/.minio.sys")).expect("made");
        let refused = start(&at("minio")).expect_err("it is not a Holdfast drive");
        assert!(refused.cause.contains(".minio.sys"), "{refused}");
        assert_eq!((owner("minio"), owner("minio/.minio.sys")), (0, 0));
    }

    /// Goal: the mount marker that is reserved for the user has the path that the node later
    /// writes. Method: compare both paths for one mount point.
    #[test]
    fn the_note_is_that_of_the_drive() {
        let dir = tempfile::tempdir().expect("a folder");
        let point = dir.path().join("data");
        let note = note_of(&point).expect("it has a name");
        let ground = DirectoryLocation {
            place: point.clone(),
            point,
            within: "/".to_owned(),
            is_bound: false,
            device: 1,
            disk: String::new(),
        };
        expected_mounts::write_mount_marker(&ground, "").expect("kept");
        assert!(note.exists(), "{}", note.display());
    }
}
