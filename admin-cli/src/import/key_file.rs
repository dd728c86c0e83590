//! Reads the file of `--keys`, in any of the forms in which editors, shells and spreadsheets save
//! it.
//!
//! A key can contain quotes and blanks, so a line can be read in several ways. This module returns
//! all *readings*, and the import checks which of them exist at the source.

use std::{collections::BTreeSet, path::Path};

use super::details::url_decoded;
use crate::client::ClientError;

/// A line that is neither empty nor a comment.
pub(super) struct KeyLine {
    number: usize,
    text: String,
    /// The buckets and keys that it may mean.
    pub(super) readings: BTreeSet<(String, String)>,
}

impl KeyLine {
    /// Names the line in a message.
    pub(super) fn describe(&self) -> String {
        format!("line {} of --keys, {:?},", self.number, self.text)
    }
}

pub(super) fn read_key_file(path: &Path) -> Result<Vec<KeyLine>, ClientError> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string());
    let lines = bytes.and_then(|bytes| parse(&bytes));
    lines.map_err(|why| {
        ClientError::InvalidArguments(format!("cannot read {}: {why}", path.display()))
    })
}

fn parse(bytes: &[u8]) -> Result<Vec<KeyLine>, String> {
    let text = decode(bytes)?.replace("\r\n", "\n");
    let mut lines = Vec::new();
    for (number, text) in (1..).zip(text.split(['\n', '\r'])) {
        let content = trim(text);
        if !content.is_empty() && !content.starts_with('#') {
            lines.push(KeyLine { number, text: text.to_owned(), readings: readings(text) });
        }
    }
    Ok(lines)
}

fn decode(bytes: &[u8]) -> Result<String, String> {
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] | [_, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, ..] => u16::from_be_bytes,
        _ => {
            return str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
                let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
                format!("line {line} is not UTF-8; save the file as UTF-8")
            });
        }
    };
    let (pairs, rest) = bytes.as_chunks();
    let text = char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>();
    let text = text.ok().filter(|text| rest.is_empty() && !text.contains('\0'));
    text.ok_or_else(|| "it is neither UTF-8 nor UTF-16; save it as UTF-8".to_owned())
}

/// Removes blanks, invisible characters, and the separators of empty spreadsheet columns.
fn trim(text: &str) -> &str {
    text.trim_matches(|it: char| it.is_whitespace() || ",;\u{feff}\u{200b}\u{1a}".contains(it))
}

fn unquote(text: &str) -> String {
    let quotes = [('"', '"'), ('\'', '\''), ('\u{201c}', '\u{201d}')];
    let inner =
        quotes.iter().find_map(|(open, close)| text.strip_prefix(*open)?.strip_suffix(*close));
    inner.map_or_else(|| text.to_owned(), |inner| inner.replace("\"\"", "\""))
}

fn readings(line: &str) -> BTreeSet<(String, String)> {
    let literal = line.trim_start_matches('\u{feff}').trim_start();
    let cleaned = unquote(trim(line));
    // The line may be the path of an object's metadata file on one of MinIO's drives.
    let slashed = cleaned.replace('\\', "/");
    let directory = slashed.strip_suffix("/xl.meta").unwrap_or(&slashed);
    let split = |text: &str| {
        let text = text.strip_prefix("s3://").unwrap_or(text).trim_start_matches(['.', '/']);
        let (bucket, key) = text.split_once('/').filter(|(_, key)| !key.is_empty())?;
        Some((bucket.to_owned(), key.to_owned()))
    };
    let decoded = url_decoded(&cleaned);
    [literal, literal.trim_end(), &cleaned, directory, &decoded]
        .into_iter()
        .filter_map(split)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_keeps_its_literal_reading() {
        let keys: Vec<_> = readings("b/a%41, ").into_iter().map(|(_, key)| key).collect();
        assert_eq!(keys, ["a%41", "a%41,", "a%41, ", "aA"]);
    }

    #[test]
    fn other_encodings_are_refused() {
        assert!(decode(b"b/a\nb/caf\xe9\n").unwrap_err().starts_with("line 2 "));
        assert!(decode(b"\xff\xfe\0\0b\0\0\0").is_err());
        assert!(decode(b"\xff\xfeb\0/").is_err());
    }
}
