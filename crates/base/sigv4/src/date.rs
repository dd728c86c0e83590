//! Timestamps such as `20130524T000000Z`, the only format that Signature Version 4 signs.

use time::{Date, OffsetDateTime, macros::format_description};

/// Parses a timestamp into seconds since the Unix epoch; `None` if `text` has another format.
#[must_use]
pub fn parse(text: &str) -> Option<i64> {
    let [.., b'T', _, _, _, _, _, _, b'Z'] = <[u8; 16]>::try_from(text.as_bytes()).ok()? else {
        return None;
    };
    let digit = |at: usize| text.as_bytes()[at].checked_sub(b'0').filter(|digit| *digit < 10);
    let pair = |at| Some(10 * digit(at)? + digit(at + 1)?);
    let year = 100 * i32::from(pair(0)?) + i32::from(pair(2)?);
    let day = Date::from_calendar_date(year, pair(4)?.try_into().ok()?, pair(6)?).ok()?;
    let at = day.with_hms(pair(9)?, pair(11)?, pair(13)?).ok()?;
    Some(at.assume_utc().unix_timestamp())
}

/// Formats seconds since the Unix epoch as a timestamp.
#[must_use]
pub fn text(seconds: i64) -> String {
    let form = format_description!("[year][month][day]T[hour][minute][second]Z");
    let at = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    at.format(&form).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Dates in the format `YYYYMMDDTHHMMSSZ` round-trip. Other formats and impossible dates are
    /// refused.
    #[test]
    fn there_and_back() {
        assert_eq!(parse("20130524T000000Z"), Some(1_369_353_600));
        assert_eq!(text(1_369_353_600), "20130524T000000Z");
        assert_eq!(parse("20240229T235958Z"), Some(1_709_251_198));
        for impossible in ["20230229T000000Z", "20130524T240000Z", "20130524T00000:Z"] {
            assert_eq!(parse(impossible), None, "{impossible}");
        }
        for odd in ["", "20130524", "2013-05-24T00:00:00Z", "20131324T000000Z", "+0130524T000000Z"]
        {
            assert_eq!(parse(odd), None, "{odd}");
        }
    }
}
