//! The tags of buckets and objects: the tagging operations, `x-amz-tagging`, and S3's limits.

use bytes::Bytes;
use holdfast_engine_api::{
    api::{self, Revision},
    attributes::{Tags, encode_tags},
};
use holdfast_sigv4::sent::utf8;
use http::{HeaderMap, StatusCode};
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    convert::version,
    error::{invalid, s3_error},
    headers::minio_extensions::is_replica_write,
    identity::rules::names,
    ops::{Gateway, object_metadata::TAGGING, setting_version},
    query,
};

/// S3: "You can associate up to 10 tags with an object."
const OF_AN_OBJECT_MAX: usize = 10;

/// S3: "a maximum of 50 tags per bucket".
const OF_A_BUCKET_MAX: usize = 50;

/// S3: "A tag key can be up to 128 Unicode characters in length, and tag values can be up to 256."
const NAME_CHARACTERS_MAX: usize = 128;
const VALUE_CHARACTERS_MAX: usize = 256;

pub(crate) async fn put_on_bucket(
    gateway: &Gateway,
    request: S3Request<PutBucketTaggingInput>,
) -> S3Result<S3Response<PutBucketTaggingOutput>> {
    let input = request.input;
    let text = bucket_setting(input.tagging)?;
    gateway.set(&input.bucket, names::TAGGING, Some(text), &|_| Ok(())).await?;
    Ok(S3Response::new(PutBucketTaggingOutput {}))
}

/// Checks a bucket's tags, and returns them as they are stored in its settings.
pub(super) fn bucket_setting(tagging: Tagging) -> S3Result<String> {
    let tags = checked(pairs(tagging), OF_A_BUCKET_MAX, false)?;
    Ok(serde_json::to_string(&tags).expect("the tags serialize to JSON"))
}

pub(crate) async fn of_bucket(
    gateway: &Gateway,
    request: S3Request<GetBucketTaggingInput>,
) -> S3Result<S3Response<GetBucketTaggingOutput>> {
    let text = gateway.setting(&request.input.bucket, names::TAGGING, "NoSuchTagSet").await?;
    let tags: Tags = serde_json::from_str(&text).unwrap_or_default();
    Ok(setting_version::response(GetBucketTaggingOutput { tag_set: shown(tags) }, Some(&text)))
}

pub(crate) async fn put_on_object(
    gateway: &Gateway,
    request: S3Request<PutObjectTaggingInput>,
) -> S3Result<S3Response<PutObjectTaggingOutput>> {
    let input = request.input;
    let tags = checked(pairs(input.tagging), OF_AN_OBJECT_MAX, false)?;
    let object = (&input.bucket[..], input.key);
    let version_id = set(gateway, object, input.version_id.as_deref(), tags).await?;
    Ok(S3Response::new(PutObjectTaggingOutput { version_id }))
}

pub(crate) async fn remove_from_object(
    gateway: &Gateway,
    request: S3Request<DeleteObjectTaggingInput>,
) -> S3Result<S3Response<DeleteObjectTaggingOutput>> {
    let input = request.input;
    let object = (&input.bucket[..], input.key);
    let version_id = set(gateway, object, input.version_id.as_deref(), Tags::new()).await?;
    let output = DeleteObjectTaggingOutput { version_id };
    Ok(S3Response::with_status(output, StatusCode::NO_CONTENT))
}

/// Replaces the tags of a version. Returns the value for `x-amz-version-id`.
async fn set(
    gateway: &Gateway,
    (bucket, key): (&str, String),
    version_id: Option<&str>,
    tags: Tags,
) -> S3Result<Option<String>> {
    // Policy conditions on a request's tags read them from `x-amz-tagging`.
    let gateway = gateway.with_implied_headers(&[(TAGGING, &encode_tags(&tags))]);
    let asked = version(version_id)?;
    let info = gateway.store.revise(bucket, &Bytes::from(key), asked, Revision::Tags(tags)).await;
    let info = info.map_err(s3_error)?;
    gateway.announce(&info).await;
    Ok(gateway.read_version(info.version).await)
}

pub(crate) async fn of_object(
    gateway: &Gateway,
    request: S3Request<GetObjectTaggingInput>,
) -> S3Result<S3Response<GetObjectTaggingOutput>> {
    let input = request.input;
    let (version, key) = (version(input.version_id.as_deref())?, Bytes::from(input.key));
    let get = api::GetObject { bucket: input.bucket, key, version, ..Default::default() };
    let get = gateway.resolve(get).await.map_err(s3_error)?;
    let info = gateway.store.head_object(get).await.map_err(s3_error)?.info;
    let tag_set = shown(info.meta.tags);
    let version_id = gateway.read_version(info.version).await;
    Ok(S3Response::new(GetObjectTaggingOutput { tag_set, version_id }))
}

/// The tags that `x-amz-tagging` gives a new object.
///
/// # Errors
/// `InvalidTag` for tags that S3 would refuse.
pub(crate) fn of_header(headers: &HeaderMap) -> S3Result<Tags> {
    let Some(text) = headers.get(TAGGING) else { return Ok(Tags::new()) };
    let text = utf8(text.as_bytes());
    let pairs = query::pairs(&text).into_iter();
    let pairs = pairs.map(|(name, value)| (name.into_owned(), value.into_owned()));
    checked(pairs, OF_AN_OBJECT_MAX, is_replica_write(headers))
}

fn pairs(tagging: Tagging) -> impl Iterator<Item = (String, String)> {
    let tags = tagging.tag_set.into_iter();
    tags.map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default()))
}

fn shown(tags: impl IntoIterator<Item = (String, String)>) -> TagSet {
    let tags = tags.into_iter();
    tags.map(|(key, value)| Tag { key: Some(key), value: Some(value) }).collect()
}

/// Validates tags as S3 does. A replica keeps the `aws:` tags and the punctuation that its source
/// has accepted.
fn checked(
    pairs: impl Iterator<Item = (String, String)>,
    most: usize,
    is_replica: bool,
) -> S3Result<Tags> {
    let refused = |message: &str| Err(invalid("InvalidTag", message));
    let mut tags = Tags::new();
    for (name, value) in pairs {
        if name.is_empty() || !is_text(&name, NAME_CHARACTERS_MAX, is_replica) {
            return refused("The TagKey you have provided is invalid");
        }
        if !is_replica && name.to_ascii_lowercase().starts_with("aws:") {
            return refused("System tags cannot be added/updated by requester");
        }
        if !is_text(&value, VALUE_CHARACTERS_MAX, is_replica) {
            return refused("The TagValue you have provided is invalid");
        }
        if tags.insert(name, value).is_some() {
            return refused("Cannot provide multiple Tags with the same key");
        }
    }
    if tags.len() > most {
        return refused(&format!("there are {} tags, but the limit is {most}", tags.len()));
    }
    Ok(tags)
}

/// S3 allows "letters, numbers, and spaces representable in UTF-8", and the characters in
/// `+-=._:/@`.
fn is_text(text: &str, characters_max: usize, is_replica: bool) -> bool {
    let is_allowed = |character: char| {
        character.is_alphanumeric()
            || character == ' '
            || "+-=._:/@".contains(character)
            || (is_replica && !character.is_control())
    };
    text.chars().count() <= characters_max && text.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<String, String> {
        let value = http::HeaderValue::from_bytes(text.as_bytes()).expect("a value");
        let headers = HeaderMap::from_iter([(http::HeaderName::from_static(TAGGING), value)]);
        let tags = of_header(&headers).map(|tags| encode_tags(&tags));
        tags.map_err(|error| error.message().unwrap_or_default().to_owned())
    }

    /// Goal: an object's tags are accepted only within S3's limits. Method: values at each limit,
    /// and just beyond it.
    #[test]
    fn limits_of_tags() {
        let many =
            |count: usize| (0..count).map(|at| format!("k{at}=v")).collect::<Vec<_>>().join("&");
        let (name, value) = ("\u{e9}".repeat(128), "\u{e9}".repeat(256));
        assert_eq!(read("foo=bar&bar&a+b=%2F"), Ok("a%20b=%2F&bar=&foo=bar".to_owned()));
        assert_eq!(read(""), Ok(String::new()));
        assert!(read(&many(10)).is_ok() && read(&format!("{name}={value}")).is_ok());
        for (text, message) in [
            (many(11), "there are 11 tags"),
            (format!("{name}x=v"), "The TagKey"),
            (format!("k={value}x"), "The TagValue"),
            ("=v".to_owned(), "The TagKey"),
            ("a%0Ab=v".to_owned(), "The TagKey"),
            ("k=%3Cb%3E".to_owned(), "The TagValue"),
            ("aws:kind=v".to_owned(), "System tags"),
            ("k=1&k=2".to_owned(), "Cannot provide multiple"),
        ] {
            let error = read(&text).expect_err(message);
            assert!(error.starts_with(message), "{text}: {error}");
        }
    }
}
