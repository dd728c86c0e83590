//! Carries out the plan of `adminctl drive prepare`. After a crash in any step, a new plan can
//! continue from the machine's state.
//!
//! 1. Remove the lines of `/etc/fstab` that name disks that are about to be erased. If they were
//!    removed later, a crash could leave a machine that does not boot.
//! 2. Erase the disks if requested, and create the file systems, on all disks in parallel. A crash
//!    can leave incomplete file systems. The next plan treats those as data, so the operator must
//!    pass `--erase` for them.
//! 3. Add the new lines to `/etc/fstab`. The file is replaced atomically.
//! 4. Mount the disks and set their owners, one after the other.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::Instant,
};

use holdfast_preflight::{
    Computer, fstab,
    prepare::DrivePlan,
    text::{counted, first_line},
};
use rustix::fs::OFlags;

use super::device;

/// The time limit for a secure erase: two hours, in milliseconds. The kernel resets the drive if
/// the erase takes longer.
const ERASE_MILLIS_MAX: &str = "--timeout=7200000";

/// The limit for the numbers of fstab backups.
const BACKUPS_MAX: u32 = 10_000;

/// Carries out the jobs, and returns an error message for each failure.
pub(super) fn carry_out(
    machine: &Computer,
    jobs: &[&DrivePlan],
    table: &Path,
    owner: (u32, u32),
) -> Vec<String> {
    let begun = Instant::now();
    let mut failed = Vec::new();
    // Check and close all disks before any program is started. While a child process starts, it
    // briefly holds this process's open files, so another program could find its disk in use.
    let seen: Vec<_> = jobs.iter().map(|&job| (job, is_as_planned(job))).collect();
    let fit = seen.iter().filter(|(_, seen)| seen.is_ok());
    let stale: Vec<_> = fit.flat_map(|(job, _)| &job.fstab_removed).collect();
    if !stale.is_empty() {
        let change = format!("removed {}", counted(stale.len(), "line"));
        if let Err(error) = rewrite(table, &change, |before| fstab::without(before, &stale)) {
            return vec![format!("cannot write {}: {error}", table.display())];
        }
    }
    let formatted: Vec<Result<&DrivePlan, String>> = thread::scope(|scope| {
        let one = |job: &'_ DrivePlan, seen: Result<(), String>| {
            let made = if job.formats { seen.and_then(|()| format(job)) } else { Ok(()) };
            let took = begun.elapsed().as_secs();
            if made.is_ok() && job.formats {
                eprintln!("{}: file system {} created after {took} s", job.disk, job.label);
            }
            made
        };
        let spawn = |(job, seen)| (job, scope.spawn(move || one(job, seen)));
        let all: Vec<_> = seen.into_iter().map(spawn).collect();
        let join = |(job, made): (_, thread::ScopedJoinHandle<'_, Result<(), String>>)| {
            made.join().expect("steps do not panic").map(|()| job)
        };
        all.into_iter().map(join).collect()
    });
    let mut sound = Vec::new();
    for made in formatted {
        match made {
            Ok(job) => sound.push(job),
            Err(error) => failed.push(error),
        }
    }
    let lines: Vec<String> = sound.iter().filter_map(|job| job.fstab.clone()).collect();
    if let Err(error) = add_lines(table, &lines) {
        failed.push(format!("cannot write {}: {error}", table.display()));
        return failed;
    }
    // Failures are ignored, because the machine may have neither systemd nor udev.
    let _ = machine.live().run(&["systemctl", "daemon-reload"]);
    let _ = machine.live().run(&["udevadm", "settle", "--timeout=10"]);
    for job in sound {
        match mount(job, table, owner) {
            Ok(()) => eprintln!("{}: ready at {}", job.disk, job.point),
            Err(error) => failed.push(format!("{}: {error}", job.disk)),
        }
    }
    failed
}

/// Checks that a disk that is to be formatted is not in use, and is still empty unless the plan
/// erases it.
fn is_as_planned(job: &DrivePlan) -> Result<(), String> {
    if !job.formats {
        return Ok(());
    }
    let path = format!("/dev/{}", job.disk);
    // `O_EXCL` fails if the disk or one of its partitions is in use, even in another container.
    let exclusive = i32::try_from(OFlags::EXCL.bits()).expect("O_EXCL fits in an i32");
    let file = OpenOptions::new().read(true).write(true).custom_flags(exclusive).open(&path);
    let file = file.map_err(|error| format!("{path} is in use: {error}"))?;
    let is_empty =
        device::is_empty(file).map_err(|error| format!("cannot read {path}: {error}"))?;
    match is_empty || job.erases.is_some() {
        true => Ok(()),
        false => Err(format!(
            "{path} was skipped because data was written to it after the plan was shown"
        )),
    }
}

/// Erases the disk if the plan says so, and creates its file system.
fn format(job: &DrivePlan) -> Result<(), String> {
    let path = format!("/dev/{}", job.disk);
    if job.secure_erase {
        // `--ses=1` erases all user data. A self-encrypting drive may do so by discarding its key,
        // so it needs no separate command. Without `--force`, nvme would first wait ten seconds.
        run(&["nvme", "format", &path, "--ses=1", "--force", ERASE_MILLIS_MAX])?;
        eprintln!("{}: erased", job.disk);
    } else if job.erases.is_some() {
        run(&["wipefs", "--quiet", "--all", &path])?;
    }
    // Without its force option, mkfs.xfs refuses a disk that was formatted since the check.
    run(&["mkfs.xfs", "-q", "-L", &job.label, &path])
}

/// Runs a program without a time limit, because mkfs first discards all blocks of a disk, which can
/// take long.
fn run(command: &[&str]) -> Result<(), String> {
    let (program, arguments) = command.split_first().expect("a command has a name");
    let ran = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let ran = ran.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => format!("{program} is not installed"),
        _ => format!("cannot start {program}: {error}"),
    })?;
    let said = String::from_utf8_lossy(&ran.stderr);
    let named = command.join(" ");
    if ran.status.success() { Ok(()) } else { Err(format!("{named}: {}", first_line(&said))) }
}

fn mount(job: &DrivePlan, table: &Path, (user, group): (u32, u32)) -> Result<(), String> {
    let point = &job.point;
    if job.mounts {
        fs::create_dir_all(point).map_err(|error| format!("cannot create {point}: {error}"))?;
        let table = table.display().to_string();
        run(&["mount", "--fstab", &table, point])?;
    }
    if job.owns {
        chown(point, Some(user), Some(group)).map_err(|error| format!("chown {point}: {error}"))?;
    }
    Ok(())
}

/// Appends lines to fstab, and keeps a backup of the old file beside it.
fn add_lines(table: &Path, lines: &[String]) -> io::Result<()> {
    if lines.is_empty() {
        return Ok(());
    }
    let change = format!("added {}", counted(lines.len(), "line"));
    rewrite(table, &change, |before| fstab::with(before, lines))
}

/// Replaces the fstab file at `table` atomically, after saving a backup. `change` describes the
/// edit to the user.
fn rewrite(table: &Path, change: &str, edit: impl FnOnce(&[u8]) -> Vec<u8>) -> io::Result<()> {
    // If fstab is a symbolic link, replace its target and keep the link.
    let table = fs::canonicalize(table)?;
    let (before, found) = (fs::read(&table)?, fs::metadata(&table)?);
    let beside = |end: &str| PathBuf::from(format!("{}{end}", table.display()));
    let write = |path: &Path, bytes: &[u8]| {
        let mut file = File::create_new(path)?;
        file.write_all(bytes)?;
        file.set_permissions(fs::Permissions::from_mode(found.mode() & 0o7777))?;
        chown(path, Some(found.uid()), Some(found.gid()))?;
        file.sync_all()
    };
    let mut backups = (1..BACKUPS_MAX).map(|number| beside(&format!(".before-holdfast-{number}")));
    let backup = backups.find(|path| !path.exists()).ok_or(io::ErrorKind::AlreadyExists)?;
    write(&backup, &before)?;
    let new = beside(".holdfast.tmp");
    // A crash may have left this temporary file.
    let _ = fs::remove_file(&new);
    write(&new, &edit(&before))?;
    fs::rename(&new, &table)?;
    let directory = table.parent().expect("a file has a parent directory");
    eprintln!("{}: {change}; backup: {}", table.display(), backup.display());
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adding lines to fstab keeps its contents and mode, and leaves a backup, even if the file is
    /// not valid UTF-8.
    #[test]
    fn the_table_of_file_systems_is_kept() {
        let directory = tempfile::tempdir().expect("a folder");
        let table = directory.path().join("fstab");
        let before = b"# \xff\n/dev/vda / ext4".to_vec();
        fs::write(&table, &before).expect("a file");
        fs::set_permissions(&table, fs::Permissions::from_mode(0o640)).expect("a mode");
        let line = |name: &str| vec![format!("LABEL={name} /{name} xfs noatime 0 0")];
        add_lines(&table, &[]).expect("nothing to do");
        add_lines(&table, &line("a")).expect("a line");
        add_lines(&table, &line("b")).expect("a line");
        let read = |name: &str| fs::read(directory.path().join(name)).expect(name);
        assert_eq!(read("fstab.before-holdfast-1"), before);
        let after = [&before[..], b"\nLABEL=a /a xfs noatime 0 0\nLABEL=b /b xfs noatime 0 0\n"];
        assert_eq!(read("fstab"), after.concat());
        assert_eq!(fs::metadata(&table).expect("it is there").mode() & 0o777, 0o640);
        assert_eq!(fs::read_dir(directory.path()).expect("a folder").count(), 3);
    }
}
