//! Put/GetBucketLifecycleConfiguration.

use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    error::{invalid, not_implemented},
    identity::rules::names,
    lifecycle::{configuration::LifecycleRules, rules},
    ops::{Gateway, setting_version},
    xml::document::{self, RawXml},
};

/// S3's default for the minimum size of objects that change their storage class. Holdfast has no
/// transitions, but reports this value because clients such as Terraform wait until they read back
/// what they sent.
const SMALLEST: &str = TransitionDefaultMinimumObjectSize::ALL_STORAGE_CLASSES_128K;

fn smallest() -> Option<TransitionDefaultMinimumObjectSize> {
    Some(TransitionDefaultMinimumObjectSize::from_static(SMALLEST))
}

pub(crate) async fn put(
    gateway: &Gateway,
    request: S3Request<PutBucketLifecycleConfigurationInput>,
) -> S3Result<S3Response<PutBucketLifecycleConfigurationOutput>> {
    let input = request.input;
    if input.transition_default_minimum_object_size.is_some_and(|size| size.as_str() != SMALLEST) {
        return Err(not_implemented("transition to another storage class"));
    }
    let xml = request.extensions.get().filter(|RawXml(xml)| !xml.is_empty());
    let RawXml(xml) = xml.ok_or_else(|| invalid("MalformedXML", "there are no rules"))?;
    let mut configuration: LifecycleRules = document::read(xml)?;
    rules::check(&mut configuration.0)?;
    let text = document::write(&configuration)?;
    gateway.set(&input.bucket, names::LIFECYCLE, Some(text), &|_| Ok(())).await?;
    let transition_default_minimum_object_size = smallest();
    let output = PutBucketLifecycleConfigurationOutput { transition_default_minimum_object_size };
    Ok(S3Response::new(output))
}

pub(crate) async fn get(
    gateway: &Gateway,
    request: S3Request<GetBucketLifecycleConfigurationInput>,
) -> S3Result<S3Response<GetBucketLifecycleConfigurationOutput>> {
    let missing = "NoSuchLifecycleConfiguration";
    let text = gateway.setting(&request.input.bucket, names::LIFECYCLE, missing).await?;
    // Earlier releases stored the rules without S3's namespace.
    let xml = document::write(&document::read::<LifecycleRules>(text.as_bytes())?)?;
    let output = GetBucketLifecycleConfigurationOutput {
        rules: None,
        transition_default_minimum_object_size: smallest(),
    };
    let mut response = setting_version::response(output, Some(&text));
    response.extensions.insert(RawXml(xml.into()));
    Ok(response)
}
