//! Serves CORS preflight requests, and adds CORS headers to other responses ([`crate::cors`]).

use std::borrow::Cow;

use holdfast_engine_api::StoreError;
use http::{
    HeaderMap, Method, Response,
    header::{
        ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD,
        ORIGIN,
    },
    request::Parts,
};
use s3s::S3Result;

use super::GatewayService;
use crate::{
    admission::AdmissionPermit,
    context::{RequestInfo, Resource},
    cors::CorsRules,
    error::s3_error,
    identity::Caller,
};

/// The operation name of preflight requests.
const PREFLIGHT: &str = "Preflight";

/// The method and CORS headers of a request, kept for its response.
pub(super) struct CorsRequestHead {
    method: Method,
    headers: HeaderMap,
}

impl CorsRequestHead {
    pub(super) fn of(parts: &Parts) -> Self {
        let names = [ORIGIN, ACCESS_CONTROL_REQUEST_METHOD, ACCESS_CONTROL_REQUEST_HEADERS];
        let said = names.into_iter().filter_map(|name| {
            let value = parts.headers.get(&name)?.clone();
            Some((name, value))
        });
        Self { method: parts.method.clone(), headers: said.collect() }
    }
}

/// Serves a preflight request. It is never signed, so it is admitted as an anonymous request.
pub(super) async fn preflight(
    gateway: &GatewayService,
    parts: &Parts,
    resource: &Resource,
    request_info: &RequestInfo,
) -> S3Result<(Response<s3s::Body>, AdmissionPermit)> {
    let inner = &*gateway.inner;
    request_info.activity.name(PREFLIGHT);
    let timers = &request_info.activity.timers;
    let anonymous_permit = inner.admission.anonymous_permit(parts, timers).await?;
    // Fetch the newest rules. A browser sends no request after a refused preflight, so nothing else
    // would reveal that the cached rules are outdated.
    let default = &inner.default_cors;
    let cors_headers = match resource.bucket() {
        _ if resource.is_admin() => CorsRules::default().preflight(&parts.headers)?,
        Some(bucket) => match inner.authorizer.store.newest_settings(bucket).await {
            Ok(settings) => {
                inner.authorizer.rules.of(&settings).cors.or(default).preflight(&parts.headers)?
            }
            // The web page may be about to create the bucket.
            Err(StoreError::NoSuchBucket { .. }) if !default.is_empty() => {
                default.preflight(&parts.headers)?
            }
            Err(error) => return Err(s3_error(error)),
        },
        None => default
            .preflight(&parts.headers)
            .or_else(|_| CorsRules::of_token_service().preflight(&parts.headers))?,
    };
    let mut answer = Response::new(s3s::Body::empty());
    answer.headers_mut().extend(cors_headers);
    let turn = inner.admission.turn(parts, timers, inner.holder(&Caller::Anonymous)).await?;
    Ok((answer, AdmissionPermit::new(turn, Some(anonymous_permit))))
}

/// Adds CORS headers to a response, even to an error, from the bucket's rules or else the default
/// rules. If there are rules, a cacheable response gets `Vary` even if the request has no `Origin`.
pub(super) async fn add_cors_headers<B>(
    gateway: &GatewayService,
    script: CorsRequestHead,
    request_info: &RequestInfo,
    mut answer: Response<B>,
) -> Response<B> {
    let inner = &*gateway.inner;
    let is_cached =
        matches!(script.method, Method::GET | Method::HEAD) && answer.status().is_success();
    let is_script = script.headers.contains_key(ORIGIN) && script.method != Method::OPTIONS;
    if !is_script && !is_cached {
        return answer;
    }
    let known = request_info.resource.get().map(Cow::Borrowed);
    // A request that was refused before its resource was recorded may come from anybody, so the
    // lookup of the bucket counts towards the limit on anonymous requests.
    let (resource, _anonymous_permit) = match known {
        Some(resource) => (resource, None),
        None => {
            let address = inner.hosts.read(&request_info.host, &request_info.path);
            match (address, inner.admission.try_anonymous_permit()) {
                (Ok(address), Ok(place)) => (Cow::Owned(address.resource), Some(place)),
                _ => return answer,
            }
        }
    };
    if resource.is_admin() || answer.headers().contains_key(ACCESS_CONTROL_ALLOW_ORIGIN) {
        return answer;
    }
    let default = &inner.default_cors;
    let headers_by = |rules: &CorsRules| rules.answer(&script.method, &script.headers);
    let cors_headers = match resource.bucket() {
        None => headers_by(default),
        Some(bucket) => match inner.authorizer.store.known_settings(bucket).await {
            Ok(settings) => headers_by(inner.authorizer.rules.of(&settings).cors.or(default)),
            Err(StoreError::NoSuchBucket { .. }) => headers_by(default),
            Err(_) => None,
        },
    };
    answer.headers_mut().extend(cors_headers.unwrap_or_default());
    answer
}
