//! The replication rules of a bucket. They can name only destinations that an operator has added.

use std::collections::BTreeMap;

use holdfast_engine_api::{
    StoreError,
    replication::{BucketDestination, ReplicationConfig, ReplicationRule},
    settings::REPLICATION,
};
use http::StatusCode;
use s3s::{
    S3Request, S3Response, S3Result,
    dto::{
        DeleteBucketReplicationInput, DeleteBucketReplicationOutput, GetBucketReplicationInput,
        GetBucketReplicationOutput, PutBucketReplicationInput, PutBucketReplicationOutput,
    },
};

use crate::{
    error::{coded, s3_error},
    ops::{Gateway, setting_version},
    xml::{self, document::RawXml},
};

pub(crate) async fn put(
    gateway: &Gateway,
    request: S3Request<PutBucketReplicationInput>,
) -> S3Result<S3Response<PutBucketReplicationOutput>> {
    let bucket = &request.input.bucket;
    // This authorizes the request, so that the errors below do not reveal which destinations exist.
    gateway.rules(bucket).await?;
    let body = request.extensions.get::<RawXml>().map(|raw| &raw.0[..]);
    replace_rules(gateway, bucket, &xml::replication::read(body.unwrap_or_default())?).await?;
    gateway.names.services.destinations.rules_changed.notify_one();
    Ok(S3Response::new(PutBucketReplicationOutput::default()))
}

pub(crate) async fn get(
    gateway: &Gateway,
    request: S3Request<GetBucketReplicationInput>,
) -> S3Result<S3Response<GetBucketReplicationOutput>> {
    let settings = gateway.store.settings(&request.input.bucket).await.map_err(s3_error)?;
    let config = ReplicationConfig::of(&settings.texts);
    if config.rules.is_empty() {
        return Err(coded("ReplicationConfigurationNotFoundError", StatusCode::NOT_FOUND, ""));
    }
    let output = GetBucketReplicationOutput::default();
    let mut response = setting_version::response(output, settings.get(REPLICATION));
    response.headers.insert("content-type", http::HeaderValue::from_static("application/xml"));
    response.extensions.insert(RawXml(xml::replication::write(&config).into()));
    Ok(response)
}

pub(crate) async fn delete(
    gateway: &Gateway,
    request: S3Request<DeleteBucketReplicationInput>,
) -> S3Result<S3Response<DeleteBucketReplicationOutput>> {
    let bucket = &request.input.bucket;
    if gateway.store.settings(bucket).await.map_err(s3_error)?.get(REPLICATION).is_some() {
        replace_rules(gateway, bucket, &ReplicationConfig::default()).await?;
    }
    let mut response = S3Response::new(DeleteBucketReplicationOutput::default());
    // MinIO's clients get 200, because minio-go treats S3's 204 as an error.
    let agent = request.headers.get("user-agent");
    if agent.is_some_and(|agent| agent.as_bytes().starts_with(b"MinIO")) {
        response.extensions.insert(StatusCode::OK);
    }
    Ok(response)
}

/// Stores the rules and the `Role` element of `wanted`. The bucket's destinations stay.
async fn replace_rules(
    gateway: &Gateway,
    bucket: &str,
    wanted: &ReplicationConfig,
) -> S3Result<()> {
    gateway.refuse_anonymous()?;
    let edit = |texts: &mut BTreeMap<String, String>| {
        let destinations = ReplicationConfig::of(texts).destinations;
        let mut config = ReplicationConfig { destinations, ..wanted.clone() };
        for rule in &mut config.rules {
            rule.destination = resolve(&config.destinations, &rule.arn, &config.role)?;
        }
        check_priorities(&config.rules)?;
        let before = texts.get(REPLICATION).cloned();
        config.store(texts);
        let after = texts.get(REPLICATION).map(String::as_str);
        setting_version::check(&gateway.authority.facts.headers, before.as_deref(), after)
    };
    gateway.store.configure(bucket, &edit).await.map_err(s3_error)
}

/// The ID of the destination that a rule names. The rule gives the destination's ARN or, as in S3,
/// the destination's bucket. Old releases of `mc` put the destination's ARN into the
/// configuration's `Role` element.
fn resolve(
    destinations: &[BucketDestination],
    arn: &str,
    role: &str,
) -> Result<String, StoreError> {
    let remote = arn.strip_prefix("arn:aws:s3:::");
    let is_named = |it: &&BucketDestination| {
        it.mirror.is_none() && (it.arn() == arn || remote == Some(it.bucket.as_str()))
    };
    let mut named: Vec<&BucketDestination> = destinations.iter().filter(is_named).collect();
    if named.iter().any(|it| it.arn() == role) {
        named.retain(|it| it.arn() == role);
    }
    let problem = match named[..] {
        [only] => return Ok(only.id.clone()),
        [] => "is not a destination of this bucket; add it with `adminctl replicate add` first",
        _ => "matches several destinations; use an ARN from `adminctl replicate list`",
    };
    Err(StoreError::InvalidArgument { message: format!("{arn:?} {problem}") })
}

/// Refuses two rules with the same destination and priority whose prefixes overlap, because neither
/// would take precedence.
fn check_priorities(rules: &[ReplicationRule]) -> Result<(), StoreError> {
    for (index, rule) in rules.iter().enumerate() {
        let competes = |other: &&ReplicationRule| {
            other.priority == rule.priority
                && other.destination == rule.destination
                && (other.prefix.starts_with(&rule.prefix)
                    || rule.prefix.starts_with(&other.prefix))
        };
        if let Some(other) = rules[..index].iter().find(competes) {
            let ids = format!("{:?} and {:?}", other.id, rule.id);
            let message = format!("rules {ids} overlap; give them different priorities");
            return Err(StoreError::InvalidRequest { message });
        }
    }
    Ok(())
}
