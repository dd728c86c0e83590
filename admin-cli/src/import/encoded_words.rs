//! Decodes metadata that a source returns as the encoded words of RFC 2047. AWS and MinIO's last
//! releases encode text that is not ASCII in this way, which makes it up to three times as long.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use holdfast_types::{limits::USER_METADATA_BYTES_MAX, view::VersionDetails};

use super::details::{METADATA_PREFIX, metadata_bytes};

/// Decodes the values of user metadata in `details`.
///
/// A client may have uploaded the encoded form itself. A value is therefore decoded only if the
/// listing shows the decoded text. If the listing lacks the value, the size decides: the value is
/// decoded if the encoded metadata is too long to have been uploaded.
pub(super) fn decode_metadata(details: &mut VersionDetails, listed: Option<&VersionDetails>) {
    let is_too_long = metadata_bytes(details) > USER_METADATA_BYTES_MAX;
    for (name, value) in &mut details.headers {
        if name.starts_with(METADATA_PREFIX)
            && let Some(text) = decode(value)
            && listed.and_then(|it| it.headers.get(name)).map_or(is_too_long, |it| *it == text)
        {
            *value = text;
        }
    }
}

fn decode(words: &str) -> Option<String> {
    let mut bytes = Vec::new();
    for word in words.split(' ') {
        let (start, text) = word.strip_suffix("?=")?.split_at_checked("=?utf-8?b?".len())?;
        match start.to_ascii_lowercase().as_str() {
            "=?utf-8?b?" => bytes.extend(STANDARD.decode(text).ok()?),
            "=?utf-8?q?" => {
                let text = text.replace('_', " ");
                let mut pieces = text.split('=');
                bytes.extend(pieces.next()?.bytes());
                for piece in pieces {
                    let (hex, rest) = piece.split_at_checked(2)?;
                    bytes.push(u8::from_str_radix(hex, 16).ok()?);
                    bytes.extend(rest.bytes());
                }
            }
            _ => return None,
        }
    }
    String::from_utf8(bytes).ok().filter(|text| !text.contains(char::is_control))
}

#[cfg(test)]
mod tests {
    use holdfast_types::mutant::{Mutants, rounds};

    use super::*;

    #[test]
    fn encoded_words_are_decoded_and_damaged_ones_make_no_invalid_header() {
        let words = "=?UTF-8?q?a_=C3=A9?= =?utf-8?B?w7w=?=";
        assert_eq!(decode(words).unwrap(), "a éü");
        for other in ["", "a", "=?utf-8?b?w7w=?= a", "=?koi8-r?b?YQ==?=", "=?utf-8?q?=0A?="] {
            assert_eq!(decode(other), None, "{other}");
        }
        let mutants = Mutants::new(1);
        for _ in 0..rounds("encoded words", 2_000) {
            let text = decode(&String::from_utf8_lossy(&mutants.next(&[words.into()])));
            assert!(http::HeaderValue::try_from(text.unwrap_or_default()).is_ok());
        }
    }
}
