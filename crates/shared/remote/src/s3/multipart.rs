//! The document that completes a multipart upload.

use bytes::Bytes;
use quick_xml::escape::escape;

/// A part that the server has stored.
pub struct UploadedPart {
    /// The part number, from 1.
    pub number: u32,
    /// The part's ETag, with or without its quotes.
    pub etag: String,
    /// The algorithm, such as `SHA256`, and the value in Base64.
    pub checksum: Option<(String, String)>,
}

impl UploadedPart {
    /// Parts without checksums, numbered from 1.
    #[must_use]
    pub fn numbered(etags: &[String]) -> Vec<Self> {
        let parts = (1..).zip(etags.iter().cloned());
        parts.map(|(number, etag)| Self { number, etag, checksum: None }).collect()
    }

    fn to_xml(&self) -> String {
        let checksum = self.checksum.as_ref().map(|(algorithm, value)| {
            format!("<Checksum{algorithm}>{}</Checksum{algorithm}>", escape(value))
        });
        format!(
            "<Part><PartNumber>{}</PartNumber><ETag>{}</ETag>{}</Part>",
            self.number,
            escape(&self.etag),
            checksum.unwrap_or_default()
        )
    }
}

/// The body of CompleteMultipartUpload.
#[must_use]
pub fn completion_document(parts: &[UploadedPart]) -> Bytes {
    let root = "CompleteMultipartUpload";
    let parts: String = parts.iter().map(UploadedPart::to_xml).collect();
    format!(r#"<{root} xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{parts}</{root}>"#).into()
}
