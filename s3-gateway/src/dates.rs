//! Converts the store's times, in microseconds since 1970, to S3's timestamps and HTTP dates.

use s3s::dto::{Timestamp, TimestampFormat};
use time::OffsetDateTime;

const MICROS: i64 = 1_000_000;

/// Rounds down to whole seconds, the precision of HTTP's `Last-Modified`.
pub(crate) fn timestamp(micros: u64) -> Timestamp {
    let seconds = i64::try_from(micros).unwrap_or(i64::MAX) / MICROS;
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH).into()
}

pub(crate) fn http_date(micros: u64) -> String {
    let mut text = Vec::new();
    let formatted = timestamp(micros).format(TimestampFormat::HttpDate, &mut text);
    formatted.ok().and_then(|()| String::from_utf8(text).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_whole_seconds() {
        assert_eq!(http_date(1_700_000_000_999_999), "Tue, 14 Nov 2023 22:13:20 GMT");
    }
}
