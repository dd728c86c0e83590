//! The origins whose scripts may use buckets that have no CORS rules.

use holdfast_node::failure::FatalError;

/// Reads `HOLDFAST_CORS_ALLOW_ORIGIN`: origins separated by commas, or `off`.
///
/// # Errors
/// [`FatalError`] for an entry that no browser would send as its origin.
pub(super) fn parse(text: &str) -> Result<Vec<String>, FatalError> {
    if text.trim().eq_ignore_ascii_case("off") {
        return Ok(Vec::new());
    }
    let entries = text.split([',', ' ']).filter(|entry| !entry.is_empty());
    entries.map(origin).collect()
}

fn origin(entry: &str) -> Result<String, FatalError> {
    let origin = entry.trim_end_matches('/').to_ascii_lowercase();
    let host = origin.split_once("://").map(|(_, host)| host);
    let is_origin = match host {
        Some(host) => !host.is_empty() && !host.contains('/'),
        None => origin.contains('*') || origin == "null",
    };
    if is_origin {
        return Ok(origin);
    }
    Err(FatalError::new(
        format!("HOLDFAST_CORS_ALLOW_ORIGIN contains {entry:?}, which is not an origin"),
        "write origins with their scheme and without a path, as in \
         https://app.example.com,https://*.example.org; or * for all, or off",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_written_as_browsers_send_them() {
        let read = parse("https://App.example/, http://*.example:8080,*").unwrap();
        assert_eq!(read, ["https://app.example", "http://*.example:8080", "*"]);
        assert_eq!(parse("off").unwrap(), [""; 0]);
        for wrong in ["app.example", "https://app.example/upload", "on"] {
            assert!(parse(wrong).unwrap_err().cause.contains(wrong));
        }
    }
}
