//! Formatting and escaping of text. Labels, host names and device names are untrusted: they must
//! not control the terminal, and must remain one word in a suggested shell command.

use std::io;

/// The most characters that [`first_line`] returns.
const CHARS_MAX: usize = 400;

/// Escapes control characters and invisible formatting characters, such as bidirectional overrides,
/// for printing on a terminal. Line feeds are kept.
#[must_use]
pub fn printable(text: &str) -> String {
    text.chars().fold(String::with_capacity(text.len()), |mut shown, c| {
        if is_safe(c) {
            shown.push(c);
        } else {
            shown.extend(c.escape_unicode());
        }
        shown
    })
}

fn is_safe(c: char) -> bool {
    let turns = matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}');
    c == '\n' || !(c.is_control() || turns)
}

/// Decodes UTF-8, or UTF-16 that starts with a byte order mark, as Windows PowerShell writes it.
/// Any byte order mark is dropped.
///
/// # Errors
/// When the bytes are in another encoding.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = rest.as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok().filter(|_| odd.is_empty())
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).ok(),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    };
    text.ok_or_else(|| io::Error::other("the file is not valid text; save it as UTF-8"))
}

/// Quotes `text` as one shell word, if it needs quoting.
#[must_use]
pub fn word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_@%+=:,./-".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// A count with its noun: `1 node`, `2 nodes`.
#[must_use]
pub fn counted(count: usize, thing: &str) -> String {
    let end = if count == 1 { "" } else { "s" };
    format!("{count} {thing}{end}")
}

/// The first non-empty line of a program's output, shortened for use in a message.
#[must_use]
pub fn first_line(text: &str) -> String {
    let line = text.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or_default();
    line.chars().take(CHARS_MAX).collect()
}

/// Formats a size in decimal units, as drive manufacturers do: `15.36 TB`.
#[must_use]
pub fn decimal(bytes: u64) -> String {
    let units = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    let power = (bytes.max(1).ilog10() / 3) as usize;
    let value = bytes as f64 / 1000_f64.powi(i32::try_from(power).unwrap_or_default());
    let shown = format!("{value:.2}");
    format!("{} {}", shown.trim_end_matches('0').trim_end_matches('.'), units[power])
}

/// Parses a size such as `15.36TB`, `960 GB` or `14TiB`.
///
/// # Errors
/// A message that shows the expected format.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let end = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let unit = text[end..].to_ascii_uppercase();
    let powers = ["K", "M", "G", "T", "P"];
    let power = |end: &str| {
        let at = powers.iter().position(|power| unit.strip_prefix(power) == Some(end));
        at.and_then(|at| i32::try_from(at + 1).ok())
    };
    let factor = match (power("B").or(power("")), power("IB")) {
        (Some(power), _) => Some(1000_f64.powi(power)),
        (None, Some(power)) => Some(1024_f64.powi(power)),
        (None, None) => (unit.is_empty() || unit == "B").then_some(1.0),
    };
    let count =
        text[..end].trim().parse::<f64>().ok().filter(|count| *count > 0.0 && *count < 1e18);
    let bytes =
        count.zip(factor).map(|(count, factor)| count * factor).filter(|bytes| *bytes < 1e18);
    bytes.map(|bytes| bytes as u64).ok_or_else(|| "expected a size such as 15.36TB".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Untrusted text, such as a label, cannot send escape sequences or bidirectional overrides to
    /// the terminal, or break out of its quotes in a command.
    #[test]
    fn texts_of_others_stay_where_they_are() {
        assert_eq!(printable("HOLDFAST1 ä\n2"), "HOLDFAST1 ä\n2");
        assert_eq!(printable("a\u{1b}[2Jb\u{202e}\r"), "a\\u{1b}[2Jb\\u{202e}\\u{d}");
        assert_eq!(word("/mnt/holdfast1"), "/mnt/holdfast1");
        assert_eq!(word("a b;$(reboot)'"), r"'a b;$(reboot)'\'''");
        assert_eq!(word(""), "''");
    }

    #[test]
    fn sizes_are_those_on_the_drive() {
        let shown = [0, 999, 960_197_124_096, 15_360_950_534_144, u64::MAX].map(decimal);
        assert_eq!(shown, ["0 B", "999 B", "960.2 GB", "15.36 TB", "18.45 EB"]);
    }

    #[test]
    fn sizes_are_read_as_they_are_written() {
        let read = ["15.36TB", "960 gb", "1TiB", "512", "1.5k"].map(parse_size);
        assert_eq!(read, [15_360_000_000_000, 960_000_000_000, 1 << 40, 512, 1_500].map(Ok));
        for odd in ["", "TB", "-1TB", "1XB", "nan", "1e9TB", "0", "1 T B", "9999999PB"] {
            parse_size(odd).expect_err(odd);
        }
    }
}
