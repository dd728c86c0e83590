//! Tiers: buckets on other S3 servers, to which lifecycle rules move the bodies of versions.
