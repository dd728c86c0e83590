//! Parses the settings for anonymous access.

use holdfast_node::failure::FatalError;

/// The value of `HOLDFAST_PUBLIC_ACCESS` with which only bucket policies give public access.
pub(super) const IGNORE_ACLS: &str = "ignore-acls";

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
        "on" | IGNORE_ACLS => Ok(true),
        "off" => Ok(false),
        _ => Err(FatalError::new(
            format!("invalid settings: HOLDFAST_PUBLIC_ACCESS is {text}"),
            "use off to block public access to all buckets and objects, ignore-acls to allow it \
             only through bucket policies, or on to let their owners decide",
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
