//! Put/GetBucketCors.

use http::StatusCode;
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    cors::CorsRules,
    error::{coded, invalid, s3_error},
    identity::rules::names,
    ops::{Gateway, setting_version},
};

pub(crate) async fn put(
    gateway: &Gateway,
    request: S3Request<PutBucketCorsInput>,
) -> S3Result<S3Response<PutBucketCorsOutput>> {
    let input = request.input;
    let rules = CorsRules::try_from(input.cors_configuration)?;
    let text = serde_json::to_string(&rules).map_err(|e| invalid("MalformedXML", e.to_string()))?;
    gateway.set(&input.bucket, names::CORS, Some(text), &|_| Ok(())).await?;
    Ok(S3Response::new(PutBucketCorsOutput {}))
}

pub(crate) async fn get(
    gateway: &Gateway,
    request: S3Request<GetBucketCorsInput>,
) -> S3Result<S3Response<GetBucketCorsOutput>> {
    let settings = gateway.store.settings(&request.input.bucket).await.map_err(s3_error)?;
    let rules = gateway.authority.authorizer.rules.of(&settings).cors.clone();
    if rules.is_empty() {
        return Err(coded("NoSuchCORSConfiguration", StatusCode::NOT_FOUND, ""));
    }
    let cors_rules = Some(CORSConfiguration::from(rules).cors_rules);
    Ok(setting_version::response(GetBucketCorsOutput { cors_rules }, settings.get(names::CORS)))
}
