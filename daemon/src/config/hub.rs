//! `HOLDFAST_HUB_BUCKET`.

use holdfast_s3_gateway::is_new_bucket_name;

use crate::failure::FatalError;

pub(super) fn parse_bucket(text: &str) -> Result<String, FatalError> {
    if is_new_bucket_name(text) {
        return Ok(text.to_owned());
    }
    Err(FatalError::new(
        format!("invalid settings: HOLDFAST_HUB_BUCKET is {text}"),
        "use a bucket's name without s3:// or a path, such as hub, or unset it",
    ))
}
