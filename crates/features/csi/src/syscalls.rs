//! The system calls for mounts. They need Linux 5.12.
#![expect(unsafe_code, reason = "rustix has no mount_setattr")]

use std::{
    ffi::CString,
    io,
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
};

/// Bind-mounts the directory `source` at `target`: read-only, nosuid and nodev.
///
/// The mount gets its flags before it is attached. A remount would change only this namespace's
/// copy, and leave the one that propagated to the kubelet writable.
pub(crate) fn bind_read_only(source: &OwnedFd, target: &Path) -> io::Result<()> {
    let target = CString::new(target.as_os_str().as_bytes())?;
    let empty = c"".as_ptr();
    let flags = libc::OPEN_TREE_CLONE | (libc::O_CLOEXEC | libc::AT_EMPTY_PATH).cast_unsigned();
    // SAFETY: the path is a C string.
    let tree =
        check(unsafe { libc::syscall(libc::SYS_open_tree, source.as_raw_fd(), empty, flags) })?;
    // SAFETY: the call has returned a new descriptor, which nothing else owns.
    let tree = unsafe { OwnedFd::from_raw_fd(tree) };
    let tree = tree.as_raw_fd();
    let attributes = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_RDONLY | libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV,
        attr_clr: 0,
        propagation: libc::MS_PRIVATE,
        userns_fd: 0,
    };
    let size = size_of_val(&attributes);
    let flags = libc::AT_EMPTY_PATH;
    // SAFETY: the path is a C string, and `size` is that of the attributes.
    check(unsafe {
        libc::syscall(libc::SYS_mount_setattr, tree, empty, flags, &raw const attributes, size)
    })?;
    let flags = libc::MOVE_MOUNT_F_EMPTY_PATH;
    // SAFETY: both paths are C strings that outlive the call.
    check(unsafe {
        libc::syscall(libc::SYS_move_mount, tree, empty, libc::AT_FDCWD, target.as_ptr(), flags)
    })?;
    Ok(())
}

/// Unmounts `target`, unless a process still uses that mount.
pub(crate) fn unmount(target: &Path) -> io::Result<()> {
    let target = CString::new(target.as_os_str().as_bytes())?;
    // SAFETY: the path is a C string that outlives the call.
    check(unsafe { libc::umount2(target.as_ptr(), libc::UMOUNT_NOFOLLOW) }.into())?;
    Ok(())
}

fn check(result: libc::c_long) -> io::Result<libc::c_int> {
    let result = libc::c_int::try_from(result).ok();
    result.filter(|it| *it >= 0).ok_or_else(io::Error::last_os_error)
}
