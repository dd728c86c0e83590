//! The response headers that say when a lifecycle rule will delete an object or abort an upload.

use std::time::Duration;

use holdfast_engine_api::{api::UploadInfo, meta::ObjectMeta, settings::BucketSettings};
use holdfast_services::settings_cache::SettingsCache;
use percent_encoding::utf8_percent_encode;
use s3s::dto::Timestamp;

use super::{rule::VersionFacts, schedule::Schedule};
use crate::{
    convert::URL,
    dates::{http_date, timestamp},
    identity::rules::names,
};

/// The end of the year 9999 in microseconds since 1970. Headers cannot show later dates.
const DATES_END: u64 = 253_402_300_800_000_000;

/// Computes `x-amz-expiration` and the `x-amz-abort-*` headers, and caches the parsed rules of each
/// bucket.
pub(crate) struct Expiries {
    day: Duration,
    /// `None` for rules that this release cannot parse. Such rules also delete nothing.
    schedules: SettingsCache<Option<Schedule>>,
}

impl Expiries {
    pub(crate) fn new(day: Duration) -> Self {
        Self { day, schedules: SettingsCache::default() }
    }

    /// The value of `x-amz-expiration`: when the object expires, and by which rule. The rule's ID
    /// is percent-encoded, because it can be any text.
    pub(crate) fn header(
        &self,
        settings: &BucketSettings,
        key: &[u8],
        meta: &ObjectMeta,
    ) -> Option<String> {
        let text = settings.get(names::LIFECYCLE)?;
        let read = || Schedule::read(text, self.day).ok();
        let schedule = self.schedules.of(settings, read);
        let end = (*schedule).as_ref()?.end_of(&VersionFacts::of(key, meta));
        let (moment, rule) = end.filter(|(moment, _)| *moment < DATES_END)?;
        let rule = utf8_percent_encode(rule, URL);
        Some(format!("expiry-date=\"{}\", rule-id=\"{rule}\"", http_date(moment)))
    }

    /// The values of `x-amz-abort-date` and `x-amz-abort-rule-id`.
    pub(crate) fn abort_rule(
        &self,
        settings: &BucketSettings,
        upload: &UploadInfo,
    ) -> Option<(Timestamp, String)> {
        let text = settings.get(names::LIFECYCLE)?;
        let schedule = self.schedules.of(settings, || Schedule::read(text, self.day).ok());
        let end = (*schedule).as_ref()?.end_of_upload(&upload.key, upload.created_micros);
        let (moment, rule) = end.filter(|(moment, _)| *moment < DATES_END)?;
        // An ID may contain characters that are not allowed in a header.
        let rule = utf8_percent_encode(rule, percent_encoding::CONTROLS);
        Some((timestamp(moment), rule.to_string()))
    }
}
