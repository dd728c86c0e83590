//! The continuation tokens of ListObjectsV2.
//!
//! The token of a full page is its last key or common prefix in Base64. A page *ends early* if the
//! engine stops before the page is full, after skipping many deleted keys. The next page then
//! continues at a deleted key. Such a token is encrypted, because the key may be below a prefix
//! that the caller may not list.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use holdfast_engine_api::api::{ListObjects, ObjectPage};
use s3s::S3Result;

use crate::{
    error::{invalid, s3_error},
    identity::Users,
};

/// The first character of an encrypted token. It does not occur in Base64.
const ENCRYPTED: char = '.';

/// The token for the page after `page`; `None` if `page` is the last.
pub(super) async fn encode(
    users: &Users,
    bucket: &str,
    page: &ObjectPage,
) -> S3Result<Option<String>> {
    let Some(position) = &page.resume_at else {
        return Ok(page.next.as_ref().map(|next| BASE64.encode(next)));
    };
    let encrypted = users.encrypt(&context(bucket), position).await.map_err(s3_error)?;
    Ok(Some(format!("{ENCRYPTED}{}", BASE64.encode(encrypted))))
}

/// Makes `list` continue where `token` says.
pub(super) async fn apply(users: &Users, token: &str, list: &mut ListObjects) -> S3Result<()> {
    let incorrect = || invalid("InvalidArgument", "The continuation token provided is incorrect");
    let encrypted = token.strip_prefix(ENCRYPTED);
    let bytes = BASE64.decode(encrypted.unwrap_or(token)).map_err(|_| incorrect())?;
    if encrypted.is_some() {
        let keys = users.keys().await.map_err(s3_error)?;
        let (position, _) =
            keys.open_value(&context(&list.bucket), &bytes).ok_or_else(incorrect)?;
        list.resume_at = position.into();
    } else {
        list.after = bytes.into();
    }
    Ok(())
}

fn context(bucket: &str) -> String {
    format!("list position {bucket}")
}
