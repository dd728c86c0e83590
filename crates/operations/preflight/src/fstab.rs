//! Adds lines to `/etc/fstab` and removes them. All other lines stay as they are, byte for byte.

use crate::gather::mounts::{FstabEntry, parse_fstab};

/// The file without `entries`. They are matched by source and mount point, because the file may
/// have been edited since it was read.
#[must_use]
pub fn without(before: &[u8], entries: &[&FstabEntry]) -> Vec<u8> {
    let is_kept = |line: &&[u8]| {
        let found = parse_fstab(&String::from_utf8_lossy(line)).pop();
        found.is_none_or(|it| !entries.iter().any(|e| e.source == it.source && e.point == it.point))
    };
    before.split_inclusive(|byte| *byte == b'\n').filter(is_kept).flatten().copied().collect()
}

/// The file with `lines` appended.
#[must_use]
pub fn with(before: &[u8], lines: &[String]) -> Vec<u8> {
    let mut after = before.to_vec();
    if !after.is_empty() && !after.ends_with(b"\n") && !lines.is_empty() {
        after.push(b'\n');
    }
    for line in lines {
        assert!(!line.contains('\n'), "an fstab entry contains no newline");
        after.extend(line.as_bytes());
        after.push(b'\n');
    }
    after
}

/// Escapes white space and backslashes for a field of fstab.
#[must_use]
pub fn escape(text: &str) -> String {
    let written = |c: char| match c {
        ' ' | '\t' | '\n' | '\\' => format!("\\{:03o}", u32::from(c)),
        other => other.to_string(),
    };
    text.chars().map(written).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_entries_are_removed() {
        let before = b"# \xff LABEL=a /a xfs\nLABEL=\"a\"\t/a xfs\r\nLABEL=a /b xfs";
        let entries = parse_fstab("LABEL=a /a xfs");
        assert_eq!(without(before, &[&entries[0]]), b"# \xff LABEL=a /a xfs\nLABEL=a /b xfs");
    }

    #[test]
    fn the_rest_stays() {
        let lines = ["LABEL=A /a xfs noatime 0 0".to_owned()];
        let odd = b"# \xff comment\r\n\n/dev/x / ext4";
        let after = with(odd, &lines);
        assert_eq!(after.strip_prefix(odd), Some(&b"\nLABEL=A /a xfs noatime 0 0\n"[..]));
        assert_eq!(with(b"", &lines), b"LABEL=A /a xfs noatime 0 0\n");
        assert_eq!(with(odd, &[]), odd);
        assert_eq!(escape("/a b\\"), "/a\\040b\\134");
    }
}
