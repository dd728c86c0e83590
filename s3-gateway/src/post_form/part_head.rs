//! Parses the *head* of a form's part: the header lines with its field name and file name (RFC
//! 7578, 4.2).

use holdfast_sigv4::text;
use s3s::S3Result;

use crate::post_form::malformed;

/// The transfer encodings that leave the data unchanged.
const PLAIN: [&str; 3] = ["7bit", "8bit", "binary"];

/// The names in a head. The field name is in lower case, because S3 ignores its case.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PartHead {
    pub(super) field: String,
    /// The file name without directories; empty if there is none.
    pub(super) file_name: String,
}

impl PartHead {
    /// Reads the lines of a head.
    pub(super) fn read(head: &[u8]) -> S3Result<Self> {
        let head = str::from_utf8(head)
            .map_err(|_| malformed("the name of a field or file is not UTF-8"))?;
        let mut disposition = None;
        for line in head.split("\r\n") {
            let (name, value) =
                line.split_once(':').ok_or_else(|| malformed("a part header has no colon"))?;
            match name.to_ascii_lowercase().as_str() {
                "content-disposition" => disposition = Some(value),
                "content-transfer-encoding" => check_encoding(value.trim())?,
                _ => {}
            }
        }
        let parameters = disposition.and_then(parameters).unwrap_or_default();
        let of =
            |name: &str| parameters.iter().find(|(known, _)| known == name).map(|(_, value)| value);
        let field = of("name").ok_or_else(|| malformed("a part has no field name"))?;
        let named = of("filename").cloned().or_else(|| of("filename*").map(|coded| decoded(coded)));
        let file_name = named.as_deref().and_then(|path| path.rsplit(['/', '\\']).next());
        Ok(Self {
            field: field.to_ascii_lowercase(),
            file_name: file_name.unwrap_or_default().to_owned(),
        })
    }
}

/// Parses the parameters after a header's first `;`, written as `name=value` or `name="value"`.
/// Returns the names in lower case, or `None` if a quote is not closed.
pub(super) fn parameters(header: &str) -> Option<Vec<(String, String)>> {
    let mut found = Vec::new();
    let mut rest = header.split_once(';').map_or("", |(_, parameters)| parameters);
    while let Some((name, behind)) = rest.split_once('=') {
        let value;
        (value, rest) = match behind.strip_prefix('"') {
            Some(quoted) => unquoted(quoted)?,
            None => {
                let (value, rest) = behind.split_once(';').unwrap_or((behind, ""));
                (value.trim().to_owned(), rest)
            }
        };
        let name = name.trim_matches([' ', '\t', ';']);
        found.push((name.to_ascii_lowercase(), value));
    }
    Some(found)
}

/// Splits at the closing quote, and returns the unescaped text and the rest. A backslash escapes
/// only a quote, because some browsers send paths with literal backslashes.
fn unquoted(quoted: &str) -> Option<(String, &str)> {
    let mut from = 0;
    loop {
        let end = from + quoted[from..].find('"')?;
        if !quoted[..end].ends_with('\\') {
            return Some((quoted[..end].replace("\\\"", "\""), &quoted[end + 1..]));
        }
        from = end + 1;
    }
}

/// Decodes the form `UTF-8''a%20b` (RFC 8187), which some libraries use for non-ASCII names.
fn decoded(coded: &str) -> String {
    let text = coded.rsplit('\'').next().unwrap_or_default();
    String::from_utf8_lossy(&text::decode_path(text)).into_owned()
}

/// Refuses every transfer encoding that is not in [`PLAIN`]. Transfer encodings are deprecated (RFC
/// 7578, 4.7). Ignoring one would store the encoded text instead of the file.
fn check_encoding(encoding: &str) -> S3Result<()> {
    if PLAIN.iter().any(|plain| encoding.eq_ignore_ascii_case(plain)) {
        return Ok(());
    }
    Err(malformed("Content-Transfer-Encoding is not supported; send the part unencoded"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: names are read as browsers and libraries write them. Method: a head of each kind.
    #[test]
    fn names_of_fields_and_files() {
        for (head, field, file_name) in [
            ("Content-Disposition: form-data; name=\"Key\"", "key", ""),
            ("content-disposition:form-data;name=key", "key", ""),
            (
                "Content-Type: image/png\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a b.png\"",
                "file",
                "a b.png",
            ),
            (
                "Content-Disposition: form-data; filename=\"name=x;.txt\"; name=\"file\"",
                "file",
                "name=x;.txt",
            ),
            (
                "Content-Disposition: form-data; name=\"file\"; filename=\"C:\\My files\\caf\u{e9}.txt\"",
                "file",
                "caf\u{e9}.txt",
            ),
            ("Content-Disposition: form-data; name=\"file\"; filename=\"a/../b\"", "file", "b"),
            (
                "Content-Disposition: form-data; name=\"file\"; filename=\"say \\\"hi\\\".txt\"",
                "file",
                "say \"hi\".txt",
            ),
            (
                "Content-Disposition: form-data; name=\"file\"; filename*=utf-8''caf%C3%A9%20b",
                "file",
                "caf\u{e9} b",
            ),
            (
                "Content-Disposition: form-data; name=\"file\"; filename=\"\"\r\nContent-Transfer-Encoding: Binary",
                "file",
                "",
            ),
        ] {
            let expected = PartHead { field: field.to_owned(), file_name: file_name.to_owned() };
            assert_eq!(PartHead::read(head.as_bytes()).expect(head), expected, "{head}");
        }
    }

    /// Goal: a malformed or ambiguous head is refused. Method: a head with each kind of fault.
    #[test]
    fn unclear_heads() {
        for head in [
            &b""[..],
            b"Content-Type: text/plain",
            b"Content-Disposition: form-data",
            b"Content-Disposition: form-data; name=\"key",
            b"Content-Disposition: form-data; name=\"key\\\"",
            b"Content-Disposition: form-data; name=\"k\xff\"",
            b"Content-Disposition: form-data; name=\"key\"\r\nno header",
            b"Content-Disposition: form-data; name=\"file\"\r\nContent-Transfer-Encoding: base64",
        ] {
            let error = PartHead::read(head).expect_err("unclear");
            assert_eq!(error.code().as_str(), "MalformedPOSTRequest", "{head:?}");
        }
    }
}
