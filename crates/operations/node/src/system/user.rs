//! The unprivileged user that a container's node switches to after it has started as root.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use rustix::{
    process::{DumpableBehavior, geteuid, set_dumpable_behavior},
    thread::{
        CapabilitySet, CapabilitySets, Gid, Uid, set_capabilities, set_no_new_privs,
        set_thread_groups, set_thread_res_gid, set_thread_res_uid, set_thread_uid,
    },
};

use crate::failure::FatalError;

/// A file in the container image (`packaging/image.py`) whose owner is the user to switch to.
const SIGN: &str = "/usr/lib/holdfast/user";

/// Empty capability sets.
const NO_CAPABILITIES: CapabilitySets = CapabilitySets {
    effective: CapabilitySet::empty(),
    permitted: CapabilitySet::empty(),
    inheritable: CapabilitySet::empty(),
};

/// A Unix user and its primary group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SystemUser {
    /// The user.
    pub uid: Uid,
    /// Its group.
    pub gid: Gid,
}

impl SystemUser {
    /// The user that this process must switch to: the image's user, if the process runs as root.
    #[must_use]
    pub(crate) fn to_become() -> Option<Self> {
        Self::owner(Path::new(SIGN)).filter(|user| geteuid().is_root() && !user.uid.is_root())
    }

    /// Whether this process has the capabilities to become another user.
    pub(crate) fn can_switch() -> bool {
        let needed = CapabilitySet::SETUID | CapabilitySet::SETGID;
        // If the capabilities cannot be read, try the switch, which then reports any error.
        rustix::thread::capabilities(None).map_or(true, |sets| sets.effective.contains(needed))
    }

    /// The owner and group of a file; `None` if its metadata cannot be read.
    #[must_use]
    pub fn owner(path: &Path) -> Option<Self> {
        let found = fs::metadata(path).ok()?;
        Some(Self { uid: Uid::from_raw(found.uid()), gid: Gid::from_raw(found.gid()) })
    }

    /// Permanently switches the calling thread, and every thread that it starts, to this user. They
    /// can never change users or gain capabilities again. Other threads are not affected, so the
    /// process must have no other thread.
    ///
    /// # Errors
    /// [`FatalError`] when the process is not permitted to switch.
    pub(crate) fn switch_permanently(self) -> Result<(), FatalError> {
        let Self { uid, gid } = self;
        let change = || {
            set_thread_groups(&[])?;
            set_thread_res_gid(gid, gid, gid)?;
            // Giving up the last root ID clears all capabilities except the inheritable ones that a
            // container engine has set.
            set_thread_res_uid(uid, uid, uid)?;
            set_capabilities(None, NO_CAPABILITIES)?;
            set_no_new_privs(true)?;
            // Otherwise the statistics in `/proc/self` would be readable only by root.
            set_dumpable_behavior(DumpableBehavior::Dumpable)
        };
        change().map_err(|error| {
            FatalError::new(
                format!(
                    "cannot switch to user {}, which this image runs as: {error}",
                    uid.as_raw()
                ),
                format!(
                    "keep the container's CHOWN, SETGID and SETUID capabilities, or start it as \
                     a user that owns the drives (`--user {}:{}`)",
                    uid.as_raw(),
                    gid.as_raw()
                ),
            )
        })?;
        assert!(set_thread_uid(Uid::ROOT).is_err(), "root privileges must be dropped permanently");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use rustix::{
        process::getgroups,
        thread::{capabilities, no_new_privs},
    };

    use super::*;

    /// After the switch, a thread has none of root's IDs, groups or capabilities. The test does
    /// nothing unless it runs as root.
    #[test]
    fn who_left_root_has_no_rights() {
        if !geteuid().is_root() {
            eprintln!("not root: nothing to leave");
            return;
        }
        let left = thread::spawn(|| {
            let user = SystemUser { uid: Uid::from_raw(65532), gid: Gid::from_raw(65533) };
            user.switch_permanently().expect("root may");
            assert_eq!(getgroups().expect("read"), []);
            assert_eq!(capabilities(None).expect("read"), NO_CAPABILITIES);
            assert!(no_new_privs().expect("read"));
            let status = fs::read_to_string("/proc/thread-self/status").expect("read");
            assert!(status.contains("\nUid:\t65532\t65532\t65532\t65532\n"), "{status}");
            assert!(status.contains("\nGid:\t65533\t65533\t65533\t65533\n"), "{status}");
            assert!(fs::read_to_string("/proc/thread-self/io").is_ok(), "its figures are its own");
        });
        left.join().expect("all of that");
    }
}
