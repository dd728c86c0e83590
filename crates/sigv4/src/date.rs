//! `20130524T000000Z`, the only form of a time that is signed.

use time::{OffsetDateTime, PrimitiveDateTime, macros::format_description};

/// Seconds since the epoch; `None` when `text` is not of that form.
#[must_use]
pub fn parse(text: &str) -> Option<i64> {
    let form = format_description!("[year][month][day]T[hour][minute][second]Z");
    // The parser takes signs and other digits where the form has none.
    let is_plain = text.len() == 16 && text.bytes().filter(u8::is_ascii_digit).count() == 14;
    let at = PrimitiveDateTime::parse(text, &form).ok().filter(|_| is_plain)?;
    Some(at.assume_utc().unix_timestamp())
}

/// The text of a time.
#[must_use]
pub fn text(seconds: i64) -> String {
    let form = format_description!("[year][month][day]T[hour][minute][second]Z");
    let at = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    at.format(&form).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: one form, both ways, and no other. Method: the example's date, and neighbours of the form.
    #[test]
    fn there_and_back() {
        assert_eq!(parse("20130524T000000Z"), Some(1_369_353_600));
        assert_eq!(text(1_369_353_600), "20130524T000000Z");
        for odd in ["", "20130524", "2013-05-24T00:00:00Z", "20131324T000000Z", "+0130524T000000Z"]
        {
            assert_eq!(parse(odd), None, "{odd}");
        }
    }
}
