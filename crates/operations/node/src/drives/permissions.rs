//! Finds out why this process cannot read or write a drive's directory, and how to fix that.
//!
//! An unreadable directory may be full of data, so the suggested fixes change only owners, modes
//! and mounts.

use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use holdfast_preflight::{Computer, gather::SystemUsers};
use rustix::{
    fs::{Access, access},
    io::Errno,
    process::{getegid, geteuid},
};

use crate::{drives::file_names::is_ours, failure::FatalError, system::container};

/// The directories that systemd can restrict for a service, each with the setting that does it.
const HIDDEN: [(&str, &str); 9] = [
    ("/home", "ProtectHome"),
    ("/root", "ProtectHome"),
    ("/run/user", "ProtectHome"),
    ("/tmp", "PrivateTmp"),
    ("/var/tmp", "PrivateTmp"),
    ("/usr", "ProtectSystem"),
    ("/boot", "ProtectSystem"),
    ("/efi", "ProtectSystem"),
    ("/etc", "ProtectSystem"),
];

/// The obstacle to reading or writing a path.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Obstacle {
    /// This user cannot traverse this parent directory.
    Hidden(PathBuf),
    /// It belongs to another user.
    Owner(u32),
    /// It belongs to this user, and its mode forbids the access.
    Mode,
    /// Its file system is read-only.
    ReadOnly,
    /// The directory does not exist, and this user cannot create it.
    Absent,
}

/// Why this process cannot read and write the directory or the drive's files in it.
#[must_use]
pub(crate) fn access_obstacle(path: &str) -> Option<FatalError> {
    let directory = Path::new(path);
    // Only a drive's own files are checked, because `lost+found` and the like remain owned by root.
    let inside = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut ours = inside.filter(|entry| is_ours(&entry.file_name().to_string_lossy()));
    let obstacle = to(directory).or_else(|| ours.find_map(|entry| to(&entry.path())));
    obstacle.map(|obstacle| tell_here(directory, &obstacle))
}

/// Why this process cannot create the directory, or files in it.
#[must_use]
pub(crate) fn write_obstacle(path: &str) -> Option<FatalError> {
    let directory = Path::new(path);
    let is_there = |above: &&Path| fs::symlink_metadata(above).is_ok();
    let nearest = directory.ancestors().find(is_there).unwrap_or(directory);
    let obstacle = match to(nearest)? {
        Obstacle::Owner(_) | Obstacle::Mode if nearest != directory => Obstacle::Absent,
        obstacle => obstacle,
    };
    Some(tell_here(directory, &obstacle))
}

fn ids() -> (u32, u32) {
    (geteuid().as_raw(), getegid().as_raw())
}

fn to(path: &Path) -> Option<Obstacle> {
    let found = match fs::metadata(path) {
        Ok(found) => found,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            let is_closed = |above: &&Path| {
                fs::metadata(above).is_ok() && access(*above, Access::EXEC_OK).is_err()
            };
            return path.ancestors().find(is_closed).map(|above| Obstacle::Hidden(above.into()));
        }
        // A missing file or a failing device is not a permission problem.
        Err(_) => return None,
    };
    let all = Access::READ_OK | Access::WRITE_OK;
    match access(path, if found.is_dir() { all | Access::EXEC_OK } else { all }) {
        Err(Errno::ACCESS | Errno::PERM) if found.uid() == ids().0 => Some(Obstacle::Mode),
        Err(Errno::ACCESS | Errno::PERM) => Some(Obstacle::Owner(found.uid())),
        Err(Errno::ROFS) => Some(Obstacle::ReadOnly),
        _ => None,
    }
}

/// As [`tell`], with a fix that is possible in a pod or container if the process runs in one.
fn tell_here(directory: &Path, obstacle: &Obstacle) -> FatalError {
    let (user, group) = ids();
    let FatalError { cause, cure, .. } = tell(directory, obstacle, (user, group));
    let cure = match obstacle {
        Obstacle::ReadOnly if container::is_pod() => {
            "mount a volume there without `readOnly`; if there is one, check its disk for errors"
                .to_owned()
        }
        _ if container::is_pod() => format!(
            "set `fsGroup: {group}` in the pod's securityContext; if the volume ignores that, as \
             hostPath and NFS do, make {user}:{group} the owner of its files on their host"
        ),
        Obstacle::Owner(owner) if *owner != 0 && container::is_container() => {
            format!("{cure}, or start the container with `--user {owner}`")
        }
        _ => cure,
    };
    FatalError::new(cause, cure)
}

/// The cause and the fix. The caller adds the drive's path to the cause.
fn tell(directory: &Path, obstacle: &Obstacle, (user, group): (u32, u32)) -> FatalError {
    let path = directory.display();
    let users = SystemUsers::gather(&Computer::here());
    let name = users.name_of(user);
    let (cause, mut cure) = match obstacle {
        Obstacle::Hidden(above) => {
            let above = above.display();
            let cure = format!("allow access: `chmod a+x {above}`");
            (format!("permission denied: user {name} cannot access {above}"), cure)
        }
        Obstacle::Owner(owner) => (
            format!(
                "permission denied: it is owned by {}, but this process runs as {name}",
                users.name_of(*owner)
            ),
            format!("make {name} the owner: `chown -R {user}:{group} {path}`"),
        ),
        Obstacle::Mode => (
            format!("permission denied: its mode does not allow user {name} to write"),
            format!("allow writing: `chmod -R u+rwX {path}`"),
        ),
        Obstacle::Absent => (
            format!("permission denied: it does not exist, and user {name} cannot create it"),
            format!("create it: `mkdir -p {path} && chown {user}:{group} {path}`"),
        ),
        Obstacle::ReadOnly => (
            "its file system is read-only".to_owned(),
            format!(
                "find the cause (`dmesg`), then make it writable: `mount -o remount,rw {path}`, \
                 or mount it without `ro`"
            ),
        ),
    };
    if let Some(hint) = hidden_from_services(directory) {
        cure = format!("{hint}; otherwise {cure}");
    }
    FatalError::new(cause, cure)
}

/// A hint about the systemd setting that restricts access to `path`; `None` if no setting does, or
/// this process is not a systemd service.
#[must_use]
pub(crate) fn hidden_from_services(path: &Path) -> Option<String> {
    std::env::var_os("INVOCATION_ID").and_then(|_| setting_that_hides(path))
}

fn setting_that_hides(path: &Path) -> Option<String> {
    let (above, setting) = HIDDEN.iter().find(|(above, _)| path.starts_with(above))?;
    Some(format!(
        "systemd restricts the service's access to {above}: set `{setting}=no` in its unit \
         (`systemctl edit holdfast`)"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: no message proposes to empty an unreadable directory, and each fix is sufficient.
    /// Method: the message of every obstacle.
    #[test]
    fn cures_leave_data_alone() {
        let message = |obstacle| tell(Path::new("/mnt/d1"), &obstacle, (8, 9)).to_string();
        let words = [
            (Obstacle::Owner(7), "chown -R 8:9 /mnt/d1"),
            (Obstacle::Mode, "chmod -R u+rwX /mnt/d1"),
            (Obstacle::ReadOnly, "remount,rw /mnt/d1"),
            (Obstacle::Absent, "mkdir -p /mnt/d1"),
            (Obstacle::Hidden("/mnt".into()), "chmod a+x /mnt"),
        ];
        for (obstacle, cure) in words {
            let message = message(obstacle);
            assert!(message.contains(cure), "{message}");
            for harm in ["empty", "remove", "wipe", "format"] {
                assert!(!message.contains(harm), "{message}");
            }
        }
        let others = message(Obstacle::Owner(0));
        assert!(others.contains("it is owned by root, but this process runs as "), "{others}");
        let home = setting_that_hides(Path::new("/home/disks/d1")).expect("hidden");
        assert!(home.contains("ProtectHome=no"), "{home}");
        assert_eq!(setting_that_hides(Path::new("/homes/d1")), None);
    }

    /// Goal: this user's own directories have no obstacles. Method: one with a file, and one that
    /// is missing.
    #[test]
    fn own_directories_have_no_obstacles() {
        let dir = tempfile::tempdir().expect("a folder");
        fs::write(dir.path().join("a"), "").expect("written");
        let path = dir.path().display().to_string();
        assert_eq!((access_obstacle(&path), write_obstacle(&format!("{path}/b/c"))), (None, None));
    }
}
