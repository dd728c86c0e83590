//! Parses and formats sizes and durations for people.

use std::time::Duration;

/// The units by their lower-case names. Decimal units are powers of 1,000, and binary units of
/// 1,024.
const UNITS: [(&str, u64); 14] = [
    ("", 1),
    ("b", 1),
    ("k", 1_000),
    ("kb", 1_000),
    ("kib", 1 << 10),
    ("m", 1_000_000),
    ("mb", 1_000_000),
    ("mib", 1 << 20),
    ("g", 1_000_000_000),
    ("gb", 1_000_000_000),
    ("gib", 1 << 30),
    ("t", 1_000_000_000_000),
    ("tb", 1_000_000_000_000),
    ("tib", 1 << 40),
];

/// Parses a size such as `50000000`, `512M` or `2 GiB`.
///
/// # Errors
/// A message for the user that describes the problem.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let unit = text[digits.len()..].trim().to_ascii_lowercase();
    let unit = UNITS.iter().find(|(name, _)| *name == unit).map(|(_, bytes)| *bytes);
    let unit = unit.ok_or_else(|| {
        let written = text[digits.len()..].trim();
        format!("{written} is not a known unit; use K, M, G, T, KiB, MiB, GiB or TiB")
    })?;
    let count: u64 = digits.parse().map_err(|_| "expected a whole number of bytes".to_owned())?;
    count.checked_mul(unit).ok_or_else(|| "the number is too large".to_owned())
}

/// Formats a size in binary units with one decimal, such as `1.5 KiB`.
#[must_use]
pub fn show_bytes(count: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if count < 1024 {
        return format!("{count} B");
    }
    let power = (count.ilog2() / 10) as usize;
    let value = count as f64 / (1_u64 << (power * 10)) as f64;
    format!("{value:.1} {}", UNITS[power - 1])
}

/// Parses a duration in Go's format (`1m30.5s`, `100ms`), or with days (`7d`).
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let mut sum = 0.0;
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, behind) = rest.split_at(digits);
        let end = behind.find(|c: char| c.is_ascii_digit()).unwrap_or(behind.len());
        let (unit, behind) = behind.split_at(end);
        let seconds = match unit {
            "d" => 86_400.0,
            "h" => 3600.0,
            "m" => 60.0,
            "s" => 1.0,
            "ms" => 1e-3,
            "us" | "µs" => 1e-6,
            "ns" => 1e-9,
            _ => return None,
        };
        sum += number.parse::<f64>().ok()? * seconds;
        rest = behind;
    }
    Duration::try_from_secs_f64(sum).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Amounts are read with decimal units, binary units or no unit. Anything else is refused.
    #[test]
    fn amounts_have_units() {
        let read =
            ["0", "1500", "10M", "100 MiB", "2gb", " 2GiB ", "512M", "1TiB"].map(parse_bytes);
        let meant = [0, 1500, 10_000_000, 100 << 20, 2_000_000_000, 2 << 30, 512_000_000, 1 << 40];
        assert_eq!(read, meant.map(Ok));
        let bad = ["", "M", "1.5M", "10X", "-3", "99999999999G", "G1", "1 2"];
        assert!(bad.iter().all(|bad| parse_bytes(bad).is_err()));
        assert!(parse_bytes("10X").unwrap_err().contains("X is not a known unit"));
    }

    #[test]
    fn amounts_are_shown_short() {
        let shown = [0, 1023, 1024, 1536, 15 << 40].map(show_bytes);
        assert_eq!(shown, ["0 B", "1023 B", "1.0 KiB", "1.5 KiB", "15.0 TiB"]);
    }

    #[test]
    fn durations_are_those_of_go() {
        let micros = |text| parse_duration(text).map(|duration| duration.as_micros());
        for (text, expected) in
            [("0s", 0), ("", 0), ("100ms", 100_000), ("1m1.5s", 61_500_000), ("5µs", 5)]
        {
            assert_eq!(micros(text), Some(expected), "{text}");
        }
        for text in ["5", "s", "-1s", "1x", "1.2.3s"] {
            assert_eq!(micros(text), None, "{text}");
        }
    }
}
