//! This cluster's role in a pair of sites (`docs/standby.md`).

use holdfast_engine::settings::BucketSettings;

const REVISION_HEADER: &str = "x-holdfast-bucket-revision";

/// The header that makes a standby wait until it has these settings of the primary's bucket.
#[must_use]
pub fn revision_header(settings: &BucketSettings) -> (&'static str, String) {
    (REVISION_HEADER, settings.id.to_string())
}
