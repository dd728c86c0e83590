//! Parses the region that is reported to clients. Clients can sign for any region.

use holdfast_node::failure::FatalError;

/// The length limit of a region name, which exceeds that of every real region.
const REGION_BYTES_MAX: usize = 64;

/// Checks a region name, which appears in headers, XML and signatures.
///
/// # Errors
/// [`FatalError`] for a name that is too long or has other characters than letters, digits, `-` and
/// `_`.
pub(super) fn parse(text: &str) -> Result<String, FatalError> {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if text.len() <= REGION_BYTES_MAX && text.bytes().all(is_part) {
        return Ok(text.to_owned());
    }
    Err(FatalError::new(
        format!("invalid settings: HOLDFAST_REGION is {text}"),
        "use letters, digits and dashes, such as eu-north-1, or unset it; clients can sign for \
         any region",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A valid name is kept unchanged, and a name that could break a response is refused.
    #[test]
    fn names_and_what_is_none() {
        for name in ["eu-north-1", "rack_7", "Home"] {
            assert_eq!(parse(name).as_deref(), Ok(name));
        }
        for odd in ["eu north", "a/b", "a\nb", "\u{e9}u", &"x".repeat(65)] {
            assert!(
                parse(odd).is_err_and(|failure| failure.cause.contains("HOLDFAST_REGION")),
                "{odd}"
            );
        }
    }
}
