//! The mount table and `/etc/fstab`.

use std::{
    collections::BTreeSet,
    env,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::machine::Computer;

/// A mounted file system.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MountFacts {
    /// Its device number, `major:minor`.
    pub number: String,
    /// The directory within the file system that is mounted; `/` for the whole file system.
    pub root: String,
    /// The mount point.
    pub point: String,
    /// Its options, those of the mount and of the file system.
    pub options: Vec<String>,
    /// The file system type.
    pub kind: String,
    /// The device, or another source such as `tmpfs`.
    pub source: String,
}

/// A line of `/etc/fstab`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FstabEntry {
    /// The line number, counted from 1; 0 from nodes that do not report it.
    #[serde(default)]
    pub line: usize,
    /// `LABEL=...`, `UUID=...` or the path of a device.
    pub source: String,
    /// Where it is mounted.
    pub point: String,
    /// The file system type.
    pub kind: String,
    /// Its options.
    pub options: Vec<String>,
}

/// The current mounts, the mounts that fstab configures, and the swap areas.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MountTables {
    /// The current mounts. A later one hides an earlier one at the same mount point.
    pub mounted: Vec<MountFacts>,
    /// The lines of `/etc/fstab`.
    pub planned: Vec<FstabEntry>,
    /// The swap devices and files in use.
    pub swaps: Vec<String>,
}

impl MountTables {
    /// Reads the tables of a machine.
    #[must_use]
    pub fn gather(machine: &Computer) -> Self {
        let text = |path| machine.text(path).unwrap_or_default();
        let swaps = text("/proc/swaps");
        // `text` would trim the file, which could change the line numbers.
        let fstab = machine.bytes("/etc/fstab").unwrap_or_default();
        Self {
            mounted: parse_mounts(&text("/proc/self/mountinfo")),
            planned: parse_fstab(&String::from_utf8_lossy(&fstab)),
            swaps: swaps.lines().skip(1).filter_map(first_word).collect(),
        }
    }

    /// Replaces the fstab entries with those in `text`.
    #[must_use]
    pub fn with_fstab(self, text: &str) -> Self {
        Self { planned: parse_fstab(text), ..self }
    }

    /// The file system that contains a directory.
    #[must_use]
    pub fn of(&self, directory: &str) -> Option<&MountFacts> {
        let above = self.mounted.iter().filter(|mount| is_below(directory, &mount.point));
        above.max_by_key(|mount| mount.point.len())
    }

    /// The fstab entry for a mount point. If there are several, the last one counts.
    #[must_use]
    pub fn plan_for(&self, point: &str) -> Option<&FstabEntry> {
        self.planned.iter().rfind(|entry| entry.point == point)
    }

    pub(super) fn points_that_begin(&self, prefix: &str) -> BTreeSet<String> {
        let mounted = self.mounted.iter().map(|mount| &mount.point);
        let all = mounted.chain(self.planned.iter().map(|entry| &entry.point));
        all.filter(|point| point.starts_with(prefix)).cloned().collect()
    }
}

/// The two possible paths of the marker file which records that a drive belongs at a mount point
/// (docs/internals/format/identity.md): beside the mount point, or in the node's state directory. A
/// path that is on the mounted disk itself is left out.
#[must_use]
pub fn marker_paths(point: &Path) -> Vec<PathBuf> {
    let Some(name) = point.file_name() else { return Vec::new() };
    let beside = point.with_file_name(format!(".holdfast-{}", name.to_string_lossy()));
    let below = state_directory().join("mounts").join(beside.strip_prefix("/").unwrap_or(&beside));
    [beside, below].into_iter().filter(|note| !note.starts_with(point)).collect()
}

/// The prefix of the lines that name a node's cluster, in its mount markers and its cluster record.
pub const CLUSTER_LINE: &str = "Cluster: ";

/// The file in which a service records its cluster (docs/internals/format/identity.md).
#[must_use]
pub fn cluster_record_path() -> PathBuf {
    state_directory().join("cluster")
}

fn state_directory() -> PathBuf {
    // systemd sets the variable for `StateDirectory=`.
    PathBuf::from(env::var_os("STATE_DIRECTORY").unwrap_or("/var/lib/holdfast".into()))
}

pub(crate) fn is_below(directory: &str, point: &str) -> bool {
    let rest = directory.strip_prefix(point.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn first_word(line: &str) -> Option<String> {
    line.split_whitespace().next().map(unescape)
}

/// Parses lines such as `36 35 98:0 /root /point rw,noatime shared:1 - xfs /dev/sda rw`. Any number
/// of fields can come between the options and the dash (`Documentation/filesystems/proc.rst`).
fn parse_mounts(text: &str) -> Vec<MountFacts> {
    let parse = |line: &str| {
        let (before, behind) = line.split_once(" - ")?;
        let before: Vec<&str> = before.split(' ').collect();
        let mut behind = behind.split(' ');
        let (kind, source) = (behind.next()?, behind.next()?);
        let of_file_system = behind.next().unwrap_or_default();
        Some(MountFacts {
            number: (*before.get(2)?).to_owned(),
            root: unescape(before.get(3)?),
            point: unescape(before.get(4)?),
            options: options(&format!("{},{of_file_system}", before.get(5)?)),
            kind: kind.to_owned(),
            source: unescape(source),
        })
    };
    text.lines().filter_map(parse).collect()
}

/// Parses the entries of an fstab file, in order.
#[must_use]
pub fn parse_fstab(text: &str) -> Vec<FstabEntry> {
    let parse = |(line, text): (usize, &str)| {
        let mut words = text.split_whitespace();
        let source = words.next().filter(|word| !word.starts_with('#'))?;
        // `LABEL="name"` is allowed.
        let source = unescape(source).replace('"', "");
        let (point, kind) = (unescape(words.next()?), words.next()?.to_owned());
        let options = options(words.next().unwrap_or_default());
        Some(FstabEntry { line, source, point, kind, options })
    };
    (1..).zip(text.lines()).filter_map(parse).collect()
}

fn options(text: &str) -> Vec<String> {
    text.split(',').filter(|option| !option.is_empty()).map(str::to_owned).collect()
}

/// Decodes a field of fstab or of the mount table. Both write white space and backslashes as `\`
/// and three octal digits.
fn unescape(text: &str) -> String {
    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&first, behind)) = rest.split_first() {
        let code = behind.get(..3).and_then(|digits| std::str::from_utf8(digits).ok());
        let code =
            code.filter(|_| first == b'\\').and_then(|code| u8::from_str_radix(code, 8).ok());
        plain.push(code.unwrap_or(first));
        rest = if code.is_some() { &behind[3..] } else { behind };
    }
    String::from_utf8_lossy(&plain).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a directory's file system is found even among malformed lines. Method: nested mounts,
    /// names with spaces, and truncated lines.
    #[test]
    fn a_directory_is_on_the_nearest_mount() {
        let mounted = parse_mounts(
            "22 1 259:1 / / rw,relatime shared:1 - ext4 /dev/nvme0n1p2 rw\n\
             torn\n30 22\n31 22 0:5 / /x rw - \n\
             40 22 259:3 / /mnt/a\\040b rw,noatime shared:9 master:2 - xfs /dev/nvme1n1 rw,noquota\n",
        );
        let mounts = MountTables { mounted, ..MountTables::default() };
        let point = |directory: &str| mounts.of(directory).map(|mount| mount.point.as_str());
        assert_eq!(point("/mnt/a b"), Some("/mnt/a b"));
        assert_eq!(point("/mnt/a b/c"), Some("/mnt/a b"));
        assert_eq!(point("/mnt/a bc"), Some("/"));
        assert_eq!(mounts.mounted[1].options, ["rw", "noatime", "rw", "noquota"]);
        assert_eq!(mounts.mounted.len(), 2);
    }

    #[test]
    fn fstab_is_read() {
        let text = "# LABEL=a /a xfs\n\nLABEL=\"H 1\" /x xfs\nLABEL=H\\0401 /mnt/h xfs noatime,nofail 0 0\nUUID=1\n";
        let planned = parse_fstab(text);
        let entry = |source: &str, point: &str, options: &[&str]| FstabEntry {
            line: 4,
            source: source.to_owned(),
            point: point.to_owned(),
            kind: "xfs".to_owned(),
            options: options.iter().map(|&option| option.to_owned()).collect(),
        };
        // Quotes do not protect a space, in `mount` or here, so only the line with `\040` has this
        // label.
        assert_eq!(planned.last(), Some(&entry("LABEL=H 1", "/mnt/h", &["noatime", "nofail"])));
        assert_eq!(["\\", "\\04", "\\999", "é\\040"].map(unescape), ["\\", "\\04", "\\999", "é "]);
    }
}
