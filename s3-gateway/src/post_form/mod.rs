//! Uploads by HTML forms: `POST /bucket` with `multipart/form-data` (S3 API, "POST Object").
//!
//! A site signs a policy that says what its visitors may upload, and until when. The form brings the policy, the fields that it
//! speaks of, and the file at its end. What comes out is a PUT, which the gateway serves as any other, with the same checks of who
//! may do what.
//!
//! ```text
//! body --> PostForm::read: the fields --> PostForm::signer: whose secret? --> PostForm::verify: signature, policy
//!      --> PostedObject: key, headers, file --> served as a PUT --> PostAnswer::of: its response for a browser
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `form_body`, `splitter`, `part_head` | the parts of a form as they come |
//! | `fields` | what stands before the file |
//! | `signature`, `policy` | who signed, and what that allows |
//! | `put_headers` | the headers that the fields stand for |
//! | `file` | the file while it comes |
//! | `answer` | the page, status or XML that the form asks for |

mod answer;
mod fields;
mod file;
mod form_body;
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

pub use self::{answer::PostAnswer, file::PostedFile, signature::SignedForm};
use self::{
    fields::{Fields, argument},
    form_body::FormBody,
    policy::FormPolicy,
    signature::PolicySignature,
};
use crate::{
    error::{invalid, with_elements},
    idle_timeout::IDLE_MAX,
};

/// Everything before the file's first byte. S3: "The form data and boundaries (excluding the content of the file) cannot exceed 20 KB."
const FIELDS_BYTES_MAX: usize = 20 << 10;

/// The memory that a form takes until its file is read: the fields as they came, by name, and with the file's name in them; and the
/// piece of the body in which the file begins, a frame of HTTP/2 at most.
pub(crate) const HELD_BYTES: usize = 3 * FIELDS_BYTES_MAX + CHUNK_BYTES;

/// Characters of a boundary (RFC 2046, 5.1.1).
const BOUNDARY_MAX: usize = 70;

const MALFORMED: &str = "The body of your POST request is not well-formed multipart/form-data.";

/// Whether a request brings a form. Its signature, if any, is among the fields, and not where requests have theirs.
#[must_use]
pub(crate) fn is_form(method: &Method, headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).map(http::HeaderValue::as_bytes);
    let kind = kind.and_then(|kind| kind.split(|byte| *byte == b';').next()).unwrap_or_default();
    *method == Method::POST && kind.trim_ascii().eq_ignore_ascii_case(b"multipart/form-data")
}

/// A form whose fields have come. Nothing in it is known to be true.
pub(crate) struct PostForm {
    fields: Fields,
    signature: Option<PolicySignature>,
    body: FormBody,
}

/// Who says to have signed a form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signer<'f> {
    /// Whose secret is to verify it.
    pub access_key: &'f str,
    /// Comes with keys that are given out for a time, and has to be verified, too.
    pub session_token: Option<&'f str>,
}

/// An upload as its policy allows it: a PUT of this key with these headers and this body.
pub(crate) struct PostedObject {
    /// Who signed the form; `None` when nobody did. Then the upload is an anonymous one.
    pub signed: Option<SignedForm>,
    /// The key: a text, whatever it looks like.
    pub key: String,
    /// The headers of the PUT. Those of the form's own request are not signed, and give no rights.
    pub headers: HeaderMap,
    /// The body.
    pub file: PostedFile,
    /// What the browser gets when the object is stored.
    pub answer: PostAnswer,
}

impl PostForm {
    /// Reads the fields of a request with these headers, and nothing of the file. Strangers may send forms, so that the caller
    /// reserves [`HELD_BYTES`] before.
    ///
    /// # Errors
    /// When the body is no such form, says too much before its file, or does not come in time.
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

    /// Whose secret [`Self::verify`] needs; `None` when nobody signed.
    #[must_use]
    pub fn signer(&self) -> Option<Signer<'_>> {
        let token = self.fields.get("x-amz-security-token").filter(|token| !token.is_empty());
        self.signature
            .as_ref()
            .map(|signature| Signer { access_key: &signature.access_key, session_token: token })
    }

    /// Checks at `now`, in seconds since 1970, that the signer's `secret` signed the form's policy, and that it allows this upload
    /// to the bucket that the request is addressed to. `secret` is `None` when nobody has the access key.
    ///
    /// # Errors
    /// Why the upload is not allowed, or what in the form cannot be obeyed.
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
            file: PostedFile::new(body, sizes),
            answer: PostAnswer::new(&fields, bucket, key),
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
