//! Uploads by HTML forms: `POST /bucket` with `multipart/form-data` (S3 API, "POST Object").
//!
//! A website signs a policy that says what its visitors may upload, and until when. The form
//! contains the policy, the fields that the policy restricts, and finally the file. This module
//! converts the form into a PUT, which the gateway serves and authorizes like any other.
//!
//! ```text
//! body --> PostForm::read (fields) --> PostForm::signer --> PostForm::verify (signature, policy)
//!      --> PostedObject (key, headers, file) --> served as a PUT --> PostResponseSpec::of
//! ```
//!
//! | Module | Responsibility |
//! |---|---|
//! | `form_body`, `splitter`, `part_head` | Parsing `multipart/form-data` as it arrives |
//! | `fields` | The fields before the file |
//! | `signature`, `policy` | Verifying the signature, and the conditions of the policy |
//! | `put_headers` | Converting fields into the headers of the PUT |
//! | `file` | Streaming the file |
//! | `form_response` | The redirect, status or XML that the form requests |

mod fields;
mod file;
mod form_body;
mod form_response;
mod part_head;
mod policy;
mod put_headers;
mod signature;
mod splitter;
#[cfg(test)]
mod tests;

use holdfast_types::limits::CHUNK_BYTES;
use http::{HeaderMap, Method, header::CONTENT_TYPE};
use s3s::{S3Error, S3Result};

use self::{
    fields::{Fields, argument},
    form_body::FormBody,
    policy::FormPolicy,
    signature::PolicySignature,
};
pub use self::{file::PostedFile, form_response::PostResponseSpec, signature::SignedForm};
use crate::{
    error::{invalid, with_elements},
    idle_timeout::IDLE_MAX,
};

/// The limit for everything before the file's first byte. S3: "The form data and boundaries
/// (excluding the content of the file) cannot exceed 20 KB."
const FIELDS_BYTES_MAX: usize = 20 << 10;

/// The memory that is reserved for a form while it waits for admission. The fields are held three
/// times: as received, parsed, and with `${filename}` replaced. `CHUNK_BYTES` is an estimate for
/// the start of the file, which arrives together with the fields.
pub(crate) const HELD_BYTES: usize = 3 * FIELDS_BYTES_MAX + CHUNK_BYTES;

/// The maximum length of a boundary (RFC 2046, 5.1.1).
const BOUNDARY_MAX: usize = 70;

const MALFORMED: &str = "The body of your POST request is not well-formed multipart/form-data.";

/// Whether a request is a POST form. A form has its signature, if any, in its fields instead of the
/// headers or the query.
#[must_use]
pub(crate) fn is_form(method: &Method, headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).map(http::HeaderValue::as_bytes);
    let kind = kind.and_then(|kind| kind.split(|byte| *byte == b';').next()).unwrap_or_default();
    *method == Method::POST && kind.trim_ascii().eq_ignore_ascii_case(b"multipart/form-data")
}

/// A form whose fields have been read, but not verified.
pub(crate) struct PostForm {
    fields: Fields,
    signature: Option<PolicySignature>,
    body: FormBody,
}

/// The credentials that a form claims to be signed with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signer<'f> {
    /// The access key whose secret must verify the signature.
    pub access_key: &'f str,
    /// The token of temporary credentials, which must be verified too.
    pub session_token: Option<&'f str>,
}

/// A verified form, as the key, headers and body of a PUT.
pub(crate) struct PostedObject {
    /// The form's signer; `None` for an anonymous upload.
    pub signed: Option<SignedForm>,
    /// The object key. It is literal text, and is not decoded like a URL path.
    pub key: String,
    /// The headers of the PUT, built from the fields. The headers of the POST itself are not
    /// signed, and grant no permissions.
    pub headers: HeaderMap,
    /// The XML that the tags in `headers` were read from. Its unknown elements are yet to be
    /// checked.
    pub tagging: String,
    /// The body.
    pub file: PostedFile,
    /// The response to send once the object is stored.
    pub answer: PostResponseSpec,
}

impl PostForm {
    /// Reads the fields of a form, up to the start of its file. The caller must limit how many
    /// forms are read at once, because anonymous clients can send forms.
    ///
    /// # Errors
    /// When the form is malformed, a required field is missing or invalid, or the fields are too
    /// large or do not arrive in time.
    pub async fn read(headers: &HeaderMap, body: s3s::Body) -> S3Result<Self> {
        let mut body = FormBody::new(body, &boundary(headers)?);
        let reading = tokio::time::timeout(IDLE_MAX, Fields::read(&mut body)).await;
        let fields = reading
            .map_err(|_| invalid("RequestTimeout", "the form's fields did not arrive in time"))??;
        if fields.required("key")?.is_empty() {
            return Err(argument("User key must have a length greater than 0.", "key"));
        }
        let signature = PolicySignature::read(&fields)?;
        Ok(Self { fields, signature, body })
    }

    /// The credentials whose secret [`Self::verify`] needs; `None` if the form is not signed.
    #[must_use]
    pub fn signer(&self) -> Option<Signer<'_>> {
        let token = self.fields.get("x-amz-security-token").filter(|token| !token.is_empty());
        self.signature
            .as_ref()
            .map(|signature| Signer { access_key: &signature.access_key, session_token: token })
    }

    /// Checks that the form's policy was signed with `secret`, and that it allows this upload to
    /// `bucket` at `now`, in seconds since 1970. `secret` is `None` if the access key does not
    /// exist. An unsigned form has no policy to check.
    ///
    /// # Errors
    /// When the access key is unknown, the signature is wrong, the policy does not allow the
    /// upload, or a field is missing, invalid or not supported.
    pub fn verify(self, secret: Option<&str>, bucket: &str, now: i64) -> S3Result<PostedObject> {
        let Self { fields, signature, body } = self;
        let mut sizes = policy::SIZES;
        if let Some(signature) = &signature {
            let encoded = fields.required("policy")?;
            signature.verify(encoded, secret)?;
            let policy = FormPolicy::read(encoded)?;
            policy.check(&fields, bucket, now)?;
            sizes = policy.sizes;
        }
        let key = fields.required("key")?;
        Ok(PostedObject {
            signed: signature.map(PolicySignature::signed),
            key: key.to_owned(),
            headers: put_headers::of(&fields)?,
            tagging: fields.get("tagging").unwrap_or_default().to_owned(),
            file: PostedFile::new(body, sizes),
            answer: PostResponseSpec::new(&fields, bucket, key),
        })
    }
}

fn boundary(headers: &HeaderMap) -> S3Result<String> {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let parameters = part_head::parameters(kind).unwrap_or_default();
    let boundary = parameters.into_iter().find(|(name, _)| name == "boundary");
    let boundary = boundary.map(|(_, value)| value);
    boundary
        .filter(|text| (1..=BOUNDARY_MAX).contains(&text.len()))
        .ok_or_else(|| malformed("the Content-Type must have a boundary of 1 to 70 characters"))
}

fn malformed(detail: &str) -> S3Error {
    with_elements(invalid("MalformedPOSTRequest", MALFORMED), &[("Detail", detail)])
}

fn too_large() -> S3Error {
    let message = "Your POST request fields preceding the upload file were too large.";
    invalid("MaxPostPreDataLengthExceededError", message)
}
