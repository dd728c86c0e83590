//! The head of a form's part: the name of its field, and of its file (RFC 7578, 4.2).

use holdfast_sigv4::text;
use s3s::S3Result;

use crate::post_form::malformed;

/// Encodings that change nothing.
const PLAIN: [&str; 3] = ["7bit", "8bit", "binary"];

/// What a head says. Field names are in lower case: S3 does not tell `Key` from `key`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PartHead {
    pub(super) field: String,
    /// Without folders; empty when there is none.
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

/// The parameters behind the first word of a header, `name=value` or `name="value"`, names in lower case. `None` when a quote
/// does not end.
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

/// The text up to the next quote, and what is behind it. Only quotes are escaped: some browsers send folders, whose backslashes
/// mean themselves.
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

/// `UTF-8''a%20b` (RFC 8187), by which some libraries write names that are not ASCII.
fn decoded(coded: &str) -> String {
    let text = coded.rsplit('\'').next().unwrap_or_default();
    String::from_utf8_lossy(&text::decode_path(text)).into_owned()
}

/// Nobody encodes parts any more (RFC 7578, 4.7). To store the code instead of the file would be wrong.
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

    /// Goal: a head that says nothing certain is refused. Method: a head of each kind.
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
