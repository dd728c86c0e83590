//! Parses the settings for anonymous access.

use holdfast_node::failure::FatalError;
use holdfast_s3_gateway::IgnoredAcls;

/// The value of `HOLDFAST_PUBLIC_ACCESS` with which only bucket policies give public access.
const IGNORE_ACLS: &str = "ignore-acls";

/// The value of `HOLDFAST_PUBLIC_ACCESS` with which new buckets honour public ACLs.
const ALLOW_ACLS: &str = "allow-acls";

/// The buckets that ignore public ACLs under this value of `HOLDFAST_PUBLIC_ACCESS`.
pub(super) fn ignored_acls(value: Option<&str>) -> IgnoredAcls {
    match value {
        Some(IGNORE_ACLS) => IgnoredAcls::Everywhere,
        Some(ALLOW_ACLS) => IgnoredAcls::OnRequest,
        _ => IgnoredAcls::InNewBuckets,
    }
}

/// The value of `HOLDFAST_PUBLIC_ACCESS` that selects `ignored`; `None` for the default.
pub(super) const fn acls_value(ignored: IgnoredAcls) -> Option<&'static str> {
    match ignored {
        IgnoredAcls::Everywhere => Some(IGNORE_ACLS),
        IgnoredAcls::InNewBuckets => None,
        IgnoredAcls::OnRequest => Some(ALLOW_ACLS),
    }
}

/// Whether metrics are public. `jwt` is MinIO's word for private.
pub(super) fn parse_metrics(text: &str) -> Result<bool, FatalError> {
    match text {
        "public" => Ok(true),
        "private" | "jwt" => Ok(false),
        _ => Err(FatalError::new(
            format!("invalid settings: HOLDFAST_METRICS is {text}"),
            "use public to let anyone read /_metrics, or private to require authentication",
        )),
    }
}

/// Whether buckets and objects can be public.
pub(super) fn parse_access(text: &str) -> Result<bool, FatalError> {
    match text {
        "on" | IGNORE_ACLS | ALLOW_ACLS => Ok(true),
        "off" => Ok(false),
        _ => Err(FatalError::new(
            format!("invalid settings: HOLDFAST_PUBLIC_ACCESS is {text}"),
            "use off to block public access to all buckets and objects, ignore-acls to allow it \
             only through bucket policies, on to let their owners decide, or allow-acls to also \
             honour public ACLs in new buckets",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A misspelling of `off` is refused, so that it cannot leave public access on.
    #[test]
    fn access_is_on_or_off() {
        assert_eq!((parse_access("on"), parse_access("off")), (Ok(true), Ok(false)));
        for slip in ["Off", "false", "0", "no"] {
            assert!(parse_access(slip).is_err_and(|failure| failure.cause.contains(slip)));
        }
    }
}
