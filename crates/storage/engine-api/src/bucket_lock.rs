//! A bucket's object lock configuration, and the lock that it gives new versions.

use std::{collections::BTreeMap, fmt};

use holdfast_types::{ObjectLock, Retention, RetentionMode};

use crate::{
    error::StoreError,
    settings::{OBJECT_LOCK, Versioning},
};

const DAY_MICROS: u64 = 86_400_000_000;

/// The configuration of a bucket that has object lock enabled. It is stored as `Enabled`, or as a
/// default retention such as `GOVERNANCE 30 days`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BucketLock {
    /// The retention of new versions whose request sets none.
    pub default_retention: Option<(RetentionMode, Period)>,
}

/// The length of a default retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Period {
    /// Days of 24 hours.
    Days(u16),
    /// Calendar years.
    Years(u16),
}

impl BucketLock {
    /// The configuration in a bucket's settings; `None` if object lock is not enabled.
    #[must_use]
    pub fn of(texts: &BTreeMap<String, String>) -> Option<Self> {
        texts.get(OBJECT_LOCK).map(|text| Self { default_retention: parse_default(text) })
    }

    /// As [`Self::of`], for a request that needs object lock.
    ///
    /// # Errors
    /// [`StoreError::InvalidRequest`] if object lock is not enabled.
    pub fn required(texts: &BTreeMap<String, String>) -> Result<Self, StoreError> {
        let message = "Bucket is missing Object Lock Configuration";
        Self::of(texts).ok_or_else(|| StoreError::InvalidRequest { message: message.to_owned() })
    }

    /// The default retention of a version that was created at this time.
    #[must_use]
    pub fn default_for(self, created_micros: u64) -> Option<Retention> {
        let (mode, period) = self.default_retention?;
        // Round down to milliseconds, the precision in which responses show the date. Otherwise, a
        // client that sends that date back would be asking to shorten the retention.
        let start_micros = created_micros - created_micros % 1000;
        let days = period.days_from(start_micros / DAY_MICROS);
        Some(Retention { mode, until_micros: start_micros + days * DAY_MICROS })
    }

    /// Whether [`Self::default_for`] might return `retention` under some configuration. This checks
    /// only that the retention ends at the time of day at which the version was created.
    #[must_use]
    pub const fn may_be_default(retention: Retention, created_micros: u64) -> bool {
        retention.until_micros % DAY_MICROS == (created_micros - created_micros % 1000) % DAY_MICROS
    }
}

impl fmt::Display for BucketLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.default_retention {
            None => f.write_str("Enabled"),
            Some((mode, Period::Days(days))) => write!(f, "{} {days} days", mode.name()),
            Some((mode, Period::Years(years))) => write!(f, "{} {years} years", mode.name()),
        }
    }
}

fn parse_default(text: &str) -> Option<(RetentionMode, Period)> {
    let (mode, period) = text.split_once(' ')?;
    let period = match period.split_once(' ')? {
        (days, "days") => Period::Days(days.parse().ok()?),
        (years, "years") => Period::Years(years.parse().ok()?),
        _ => return None,
    };
    Some((RetentionMode::named(mode)?, period))
}

/// Checks a bucket's settings after a change: object lock stays enabled, and requires versioning
/// (INV-LOCK-3).
pub(crate) fn check_settings(
    had_lock: bool,
    texts: &BTreeMap<String, String>,
) -> Result<(), StoreError> {
    let is_versioned = Versioning::of(texts) == Versioning::Enabled;
    let message = match (had_lock, texts.contains_key(OBJECT_LOCK)) {
        (true, false) => "object lock cannot be disabled once it is enabled",
        (true, true) if !is_versioned => "versioning cannot be suspended with object lock enabled",
        (false, true) if !is_versioned => "enable versioning before you enable object lock",
        _ => return Ok(()),
    };
    Err(StoreError::InvalidBucketState { message: message.to_owned() })
}

/// The lock of a version that is created at `now_micros` in a bucket with these settings. `asked`
/// is the lock in the request, which may be empty.
pub fn lock_of_new_version(
    texts: &BTreeMap<String, String>,
    asked: ObjectLock,
    now_micros: u64,
) -> Result<ObjectLock, StoreError> {
    if !asked.protects() && !texts.contains_key(OBJECT_LOCK) {
        return Ok(ObjectLock::default());
    }
    let default = BucketLock::required(texts)?.default_for(now_micros);
    Ok(ObjectLock { retention: asked.retention.or(default), ..asked })
}

impl Period {
    /// The length in days of a period that starts `day` days after 1 January 1970.
    fn days_from(self, mut day: u64) -> u64 {
        const FEBRUARY_29: u64 = 31 + 28;
        let years = match self {
            Self::Days(days) => return days.into(),
            Self::Years(years) => u64::from(years),
        };
        let mut year = 1970;
        while day >= days_in(year) {
            day -= days_in(year);
            year += 1;
        }
        let first_february = year + u64::from(day >= FEBRUARY_29);
        (first_february..first_february + years).map(days_in).sum()
    }
}

fn days_in(year: u64) -> u64 {
    let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    365 + u64::from(is_leap)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configurations_round_trip() {
        for (text, default_retention) in [
            ("Enabled", None),
            ("GOVERNANCE 30 days", Some((RetentionMode::Governance, Period::Days(30)))),
            ("COMPLIANCE 7 years", Some((RetentionMode::Compliance, Period::Years(7)))),
        ] {
            let lock = BucketLock { default_retention };
            assert_eq!(lock.to_string(), text);
            assert_eq!(BucketLock::of(&[(OBJECT_LOCK.into(), text.into())].into()), Some(lock));
        }
    }

    #[test]
    fn years_end_on_the_same_calendar_date() {
        let february_28_2024 = 19_781;
        assert_eq!(Period::Years(1).days_from(february_28_2024), 366);
        assert_eq!(Period::Years(1).days_from(february_28_2024 + 2), 365);
        assert_eq!(Period::Years(1).days_from(february_28_2024 - 364), 366);
        assert_eq!(Period::Years(1).days_from(february_28_2024 - 365), 365);
        assert_eq!(Period::Years(100).days_from(february_28_2024 + 2), 36_524);
    }
}
