//! The `Range` of a request for a file that is not stored yet.

use std::ops::Range;

/// The bytes that the header selects. The range is empty if it starts beyond the file's last byte.
/// As in S3, a malformed header or one with several ranges is ignored, which gives `None`.
pub(crate) fn select(header: &str, size: u64) -> Option<Range<u64>> {
    let number = |text: &str| text.parse::<u64>().ok();
    match header.strip_prefix("bytes=")?.split_once('-')? {
        ("", length) => Some(size.saturating_sub(number(length)?)..size),
        (first, "") => Some(number(first)?..size),
        (first, last) => {
            let first = number(first)?;
            let last = number(last).filter(|last| *last >= first)?;
            Some(first..size.min(last.saturating_add(1)))
        }
    }
}

/// Whether a client continues a download whose start it has from an earlier response.
pub(crate) fn is_resumption(header: &str) -> bool {
    header.ends_with('-') && header != "bytes=0-"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_stay_inside_the_file() {
        for (header, expected) in [
            ("bytes=2-4", Some(2..5)),
            ("bytes=2-", Some(2..10)),
            ("bytes=-3", Some(7..10)),
            ("bytes=-30", Some(0..10)),
            ("bytes=10-", Some(10..10)),
            ("bytes=1-18446744073709551615", Some(1..10)),
            ("bytes=4-2", None),
            ("bytes=0-1,3-4", None),
            ("bytes=-", None),
        ] {
            assert_eq!(select(header, 10), expected, "{header}");
        }
    }
}
