//! Put/GetBucketLifecycleConfiguration.

use std::collections::BTreeSet;

use holdfast_types::view::TierPhase;
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    error::{invalid, not_implemented, s3_error},
    identity::rules::names,
    lifecycle::{configuration::LifecycleRules, rules},
    ops::{Gateway, setting_version},
    xml::document::{self, RawXml},
};

/// S3's default, by which objects below 128 KiB keep their storage class.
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
        return Err(not_implemented("transition of objects below 128 KiB"));
    }
    let xml = request.extensions.get().filter(|RawXml(xml)| !xml.is_empty());
    let RawXml(xml) = xml.ok_or_else(|| invalid("MalformedXML", "there are no rules"))?;
    let mut configuration: LifecycleRules = document::read(xml)?;
    rules::check(&mut configuration.0)?;
    // The author of a draft may be about to add the tiers, and checks them itself.
    if gateway.draft.is_none() {
        check_tiers(gateway, configuration.tiers()).await?;
    }
    let text = document::write(&configuration)?;
    gateway.set(&input.bucket, names::LIFECYCLE, Some(text), &|_| Ok(())).await?;
    let transition_default_minimum_object_size = smallest();
    let output = PutBucketLifecycleConfigurationOutput { transition_default_minimum_object_size };
    Ok(S3Response::new(output))
}

/// Fails unless the cluster has all `named` tiers.
async fn check_tiers(gateway: &Gateway, mut named: BTreeSet<String>) -> S3Result<()> {
    if !named.is_empty()
        && let Ok(tiers) = gateway.names.services.tiers()
    {
        for tier in tiers.list().await.map_err(s3_error)? {
            if matches!(tier.phase, TierPhase::Open | TierPhase::Closed) {
                named.remove(&tier.settings.name);
            }
        }
    }
    let Some(name) = named.first() else { return Ok(()) };
    let message = format!("there is no tier {name}; add it with `adminctl tier add` first");
    Err(invalid("InvalidStorageClass", message))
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
