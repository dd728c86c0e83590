//! What lifecycle rules would delete, so that a comparison of two buckets can allow for it.

use std::{collections::BTreeSet, time::Duration};

use holdfast_engine::{api::ListedVersion, settings::BucketSettings};
use holdfast_types::VersionId;

use super::{planner::ExpiryPlanner, schedule::Schedule};
use crate::identity::rules::names;

/// The lifecycle rules of a bucket, which may be on another server.
pub struct ExpiryForecast(Schedule);

impl ExpiryForecast {
    /// Reads S3's XML; `None` if it has elements that Holdfast does not know.
    #[must_use]
    pub fn read(xml: &str, day: Duration) -> Option<Self> {
        Schedule::read(xml, day).ok().map(Self)
    }

    /// The rules of a bucket in this cluster.
    #[must_use]
    pub fn of(settings: &BucketSettings, day: Duration) -> Option<Self> {
        Self::read(settings.get(names::LIFECYCLE)?, day)
    }

    /// Whether a rule may ever delete a version of `key`.
    #[must_use]
    pub fn covers(&self, key: &str) -> bool {
        self.0.prefixes_of_objects(true).iter().any(|prefix| key.starts_with(prefix))
    }

    /// Which of one key's versions, given newest first, have expired at `now_micros`.
    #[must_use]
    pub fn expired(&self, versions: &[ListedVersion], now_micros: u64) -> BTreeSet<VersionId> {
        let due = ExpiryPlanner::new(&self.0, now_micros).plan(versions.to_vec(), true);
        due.iter().map(|due| due.version.unwrap_or(versions[0].object.version)).collect()
    }
}
