//! Parses numbers and switches. Each error names the setting and suggests valid values.

use std::{ops::RangeInclusive, time::Duration};

use holdfast_node::failure::FatalError;
use holdfast_provision::parse_quantity;
use holdfast_types::amount::parse_duration;

use crate::system::runtimes::RUNTIMES_MAX;

/// The highest value of `HOLDFAST_ARBITERS`, which exceeds any node's number of drives.
const ARBITERS_MAX: usize = 256;

/// The lifetimes that a session token can have.
const STS_SECONDS: RangeInclusive<u64> = 900..=365 * 86_400;

/// A node needs at least this much memory.
const MEMORY_BYTES_MIN: u64 = 256 << 20;

/// The highest value of `HOLDFAST_REQUESTS`, which exceeds any node's number of connections.
const REQUESTS_MAX: usize = 1 << 20;

/// Tests make drives smaller by at most this factor.
const SCALE_MAX: u32 = 1 << 16;

pub(super) fn parse_arbiters(text: &str) -> Result<usize, FatalError> {
    parse_count("HOLDFAST_ARBITERS", text, ARBITERS_MAX)
}

pub(super) fn parse_runtimes(text: &str) -> Result<usize, FatalError> {
    parse_count("HOLDFAST_RUNTIMES", text, RUNTIMES_MAX)
}

pub(super) fn parse_requests(text: &str) -> Result<usize, FatalError> {
    parse_count("HOLDFAST_REQUESTS", text, REQUESTS_MAX)
}

fn parse_count(name: &str, text: &str, most: usize) -> Result<usize, FatalError> {
    let number = text.parse().ok().filter(|number| (1..=most).contains(number));
    number.ok_or_else(|| {
        FatalError::new(
            format!("invalid settings: {name} is {text}"),
            format!("use a number from 1 to {most}, or unset it"),
        )
    })
}

pub(super) fn parse_memory(text: &str) -> Result<u64, FatalError> {
    let cure = "use a size of at least 256MiB, such as 2GiB, 512M or 4000000000; or unset it to \
                use the memory of the machine or container";
    let wrong = |why: String| {
        FatalError::new(format!("invalid settings: HOLDFAST_MEMORY is {text}: {why}"), cure)
    };
    match parse_quantity(text) {
        Ok(bytes) if bytes >= MEMORY_BYTES_MIN => Ok(bytes),
        Ok(_) => Err(wrong("that is too little for a node".to_owned())),
        Err(why) => Err(wrong(why)),
    }
}

pub(super) fn parse_read_cache(text: &str) -> Result<u64, FatalError> {
    if text.eq_ignore_ascii_case("off") {
        return Ok(0);
    }
    parse_quantity(text).map_err(|why| {
        FatalError::new(
            format!("invalid settings: HOLDFAST_READ_CACHE is {text}: {why}"),
            "use a size such as 4GiB, or off; or unset it to use a sixteenth of the memory",
        )
    })
}

/// Reads the expiry of abandoned uploads; `None` when it is off or zero.
pub(super) fn parse_uploads_expiry(text: Option<&str>) -> Result<Option<Duration>, FatalError> {
    let Some(text) = text.map(str::trim) else { return Ok(None) };
    if text == "0" || text.eq_ignore_ascii_case("off") {
        return Ok(None);
    }
    let expiry = parse_duration(text).ok_or_else(|| {
        FatalError::new(
            format!("invalid settings: HOLDFAST_STALE_UPLOADS_EXPIRY is {text}"),
            "use a duration with a unit, such as 24h, 1h30m or 7d; or off",
        )
    })?;
    Ok(Some(expiry).filter(|expiry| !expiry.is_zero()))
}

/// Reads the longest lifetime of temporary credentials.
pub(super) fn parse_sts_duration(text: Option<&str>) -> Result<Option<Duration>, FatalError> {
    let Some(text) = text.map(str::trim) else { return Ok(None) };
    let duration = parse_duration(text).filter(|it| STS_SECONDS.contains(&it.as_secs()));
    duration.map(Some).ok_or_else(|| {
        FatalError::new(
            format!("invalid settings: HOLDFAST_STS_MAX_DURATION is {text}"),
            "use a duration from 15m to 365d, such as 7d",
        )
    })
}

/// Parses a setting that is `on` or `off`.
pub(super) fn parse_switch(name: &str, text: &str) -> Result<bool, FatalError> {
    match text.to_ascii_lowercase().as_str() {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err(FatalError::new(format!("invalid settings: {name} is {text}"), "use on or off")),
    }
}

pub(super) fn parse_scale(text: &str) -> Result<u32, FatalError> {
    let number = text.strip_prefix("1/").unwrap_or(text).parse().ok();
    number.filter(|number| (1..=SCALE_MAX).contains(number)).ok_or_else(|| {
        FatalError::new(
            format!("invalid settings: HOLDFAST_SCALE is {text}"),
            "use 1/N, such as 1/1024, and only in tests",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Amounts are read with binary units, decimal units or no unit.
    #[test]
    fn what_a_node_may_use_is_set() {
        for (text, bytes) in [("2GiB", 2 << 30), ("512M", 512_000_000), ("1073741824", 1 << 30)] {
            assert_eq!(parse_memory(text), Ok(bytes));
        }
        assert_eq!((parse_requests("64"), parse_scale("1/1024")), (Ok(64), Ok(1024)));
        assert!(parse_requests("0").is_err() && parse_scale("2/3").is_err());
    }

    #[test]
    fn read_cache_is_a_size_or_off() {
        assert_eq!(["4GiB", "off", "0"].map(parse_read_cache), [Ok(4 << 30), Ok(0), Ok(0)]);
        assert!(parse_read_cache("on").is_err() && parse_read_cache("-1").is_err());
    }

    #[test]
    fn uploads_expiry_is_a_duration_or_off() {
        for (text, hours) in [("24h", 24), ("24h0m0s", 24), ("1.5h30m", 2), ("7d", 168)] {
            assert_eq!(
                parse_uploads_expiry(Some(text)),
                Ok(Some(Duration::from_secs(hours * 3600)))
            );
        }
        for text in ["off", "0", "0s"] {
            assert_eq!(parse_uploads_expiry(Some(text)), Ok(None));
        }
        for text in ["24", "-1h", "soon"] {
            assert!(parse_uploads_expiry(Some(text)).is_err(), "{text}");
        }
    }
}
