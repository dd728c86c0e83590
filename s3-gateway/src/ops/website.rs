//! Put/GetBucketWebsite.

use http::{HeaderValue, StatusCode};
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    error::{coded, invalid, s3_error},
    ops::{Gateway, setting_version},
    website::{SETTING, Website},
};

/// The response header with the host at which this node serves the website.
const HOST: &str = "x-holdfast-website-host";

/// Refuses a configuration that would not be served.
pub(crate) async fn put(
    gateway: &Gateway,
    request: S3Request<PutBucketWebsiteInput>,
) -> S3Result<S3Response<PutBucketWebsiteOutput>> {
    let input = request.input;
    let website = Website::try_from(input.website_configuration)?;
    if gateway.names.website_domain.is_none() {
        let message = "websites are off, because they need a domain apart from that of S3; set \
                       HOLDFAST_WEBSITE_DOMAIN on all nodes to serve them at BUCKET.DOMAIN";
        return Err(coded("NotImplemented", StatusCode::NOT_IMPLEMENTED, message));
    }
    let text =
        serde_json::to_string(&website).map_err(|e| invalid("MalformedXML", e.to_string()))?;
    gateway.set(&input.bucket, SETTING, Some(text), &|_| Ok(())).await?;
    Ok(S3Response::new(PutBucketWebsiteOutput {}))
}

pub(crate) async fn get(
    gateway: &Gateway,
    request: S3Request<GetBucketWebsiteInput>,
) -> S3Result<S3Response<GetBucketWebsiteOutput>> {
    let bucket = &request.input.bucket;
    let settings = gateway.store.settings(bucket).await.map_err(s3_error)?;
    let missing = || coded("NoSuchWebsiteConfiguration", StatusCode::NOT_FOUND, "");
    let website = Website::of(&settings).ok_or_else(missing)?;
    let mut response = setting_version::response(website.into(), settings.get(SETTING));
    if let Some(domains) = &gateway.names.website_domain
        && let Ok(host) = HeaderValue::try_from(host_of(bucket, domains))
    {
        response.headers.insert(HOST, host);
    }
    Ok(response)
}

/// The bucket's name if that is one of `domains`, and otherwise a host below the first of them.
fn host_of(bucket: &str, domains: &str) -> String {
    match domains.split(',').any(|domain| domain == bucket) {
        true => bucket.to_owned(),
        false => format!("{bucket}.{}", domains.split(',').next().unwrap_or_default()),
    }
}
