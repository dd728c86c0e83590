//! The checks of a tier's settings and of its remote bucket.

use bytes::Bytes;
use holdfast_engine_api::{ObjectStore, api::GetObject};
use holdfast_remote::s3::{ServerRole, XmlElement, expect_root};
use holdfast_types::{BucketId, ErrorClass, view::TierSettings};
use http::{HeaderMap, Method};

use crate::{bucket::TierBucket, error::TierError, format::RemoteId};

/// Long enough for a weekly backup.
const KEEP_DAYS: u32 = 7;
const KEEP_DAYS_MAX: u32 = 3_650;

/// Limits on settings, which keep the document small and remote keys within S3's 1,024 bytes.
const NAME_BYTES_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 512;
const ENDPOINTS_MAX: usize = 16;

/// The directory of test objects. No bucket has this ID, so a check deletes any leftovers.
const TEST_DIRECTORY: BucketId = BucketId::NIL;

/// Checks settings, and fills in their defaults.
pub(crate) fn normalize(mut settings: TierSettings) -> Result<TierSettings, String> {
    let is_class = |name: &str| {
        let is_allowed = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || "-_".contains(c);
        name.len() <= NAME_BYTES_MAX && name.chars().all(is_allowed)
    };
    let TierSettings { name, endpoints, bucket, prefix, region, storage_class, .. } = &settings;
    let prefix = prefix.trim_matches('/');
    let is_odd = |step: &str| matches!(step, "" | "." | "..");
    let texts = [bucket, &settings.prefix, region, &settings.access_key];
    let is_unfit = |text: &String| text.len() > TEXT_BYTES_MAX || text.contains(char::is_control);
    let refusal = if name.is_empty() || !is_class(name) {
        format!("a tier's name has 1 to {NAME_BYTES_MAX} capital letters, digits, `-` and `_`")
    } else if matches!(name.as_str(), "STANDARD" | "REDUCED_REDUNDANCY") {
        format!("{name} is the storage class of objects on the drives; choose another name")
    } else if !is_class(storage_class) || is_archive(storage_class) {
        format!("objects of the storage class {storage_class:?} cannot be read; choose another")
    } else if is_odd(bucket) || bucket.contains('/') {
        "name the tier's bucket".to_owned()
    } else if !prefix.is_empty() && prefix.split('/').any(is_odd) {
        "the prefix must not contain `//`, `/./` or `/../`".to_owned()
    } else if endpoints.iter().chain(texts).any(is_unfit) {
        format!("a setting has control characters, or more than {TEXT_BYTES_MAX} bytes")
    } else if endpoints.len() > ENDPOINTS_MAX {
        format!("a tier has at most {ENDPOINTS_MAX} URLs")
    } else if settings.keep_days > KEEP_DAYS_MAX {
        format!("unused objects are kept for at most {KEEP_DAYS_MAX} days")
    } else {
        String::new()
    };
    if !refusal.is_empty() {
        return Err(refusal);
    }
    settings.prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
    if settings.region.is_empty() {
        "us-east-1".clone_into(&mut settings.region);
    }
    if settings.keep_days == 0 {
        settings.keep_days = KEEP_DAYS;
    }
    Ok(settings)
}

/// Whether objects of this storage class must be restored before they can be read.
pub(crate) fn is_archive(class: &str) -> bool {
    matches!(class, "GLACIER" | "DEEP_ARCHIVE")
}

/// Makes each kind of request that a tier needs, on a test object with this ID.
pub(crate) async fn try_out(
    tier: &TierBucket,
    store: &dyn ObjectStore,
    id: RemoteId,
) -> Result<(), TierError> {
    let key = &tier.root.object(TEST_DIRECTORY, id);
    let put = tier.fetch(&tier.creating_call(Method::PUT, key), "test".into()).await?;
    let outcome = async {
        let key = key.clone().into();
        let get = GetObject { bucket: tier.name.clone(), key, ..GetObject::default() };
        match store.head_object(get).await {
            Ok(_) => return unsuitable("the URL leads to this cluster; name another server"),
            Err(error) if error.class() == ErrorClass::NotFound => {}
            Err(error) => return Err(error.into()),
        }
        check_versioning(put.headers())?;
        check_expiry(put.headers())?;
        check_lifecycle(tier).await
    };
    let outcome = outcome.await.and(read_and_list(tier, key).await);
    let version = version_in(put.headers()).unwrap_or_default();
    let delete = tier.call(Method::DELETE, key).optional("versionId", version);
    let deleted = tier.fetch(&delete, Bytes::new()).await;
    outcome.and(deleted.map(drop).map_err(TierError::from))
}

async fn read_and_list(tier: &TierBucket, key: &str) -> Result<(), TierError> {
    if tier.fetch(&tier.range_call(key, &(1..3)), Bytes::new()).await?.body() != "es" {
        return unsuitable("the server does not return a range of what was written");
    }
    let names = tier.names_in(&tier.root.directory(TEST_DIRECTORY)).await?;
    if !names.iter().any(|name| key.ends_with(name)) {
        return unsuitable("the server does not list what was written");
    }
    tier.abort_uploads_before(0).await
}

fn version_in(headers: &HeaderMap) -> Option<&str> {
    headers.get("x-amz-version-id")?.to_str().ok().filter(|id| *id != "null")
}

/// Fails if the response to a PUT shows versioning, which object lock needs too.
pub(crate) fn check_versioning(headers: &HeaderMap) -> Result<(), TierError> {
    match version_in(headers) {
        Some(_) => unsuitable(
            "the remote bucket has versioning, so deletes would free nothing; use a bucket \
             without it",
        ),
        None => Ok(()),
    }
}

/// Fails if the response to a PUT announces that the object expires.
pub(crate) fn check_expiry(headers: &HeaderMap) -> Result<(), TierError> {
    if headers.contains_key("x-amz-expiration") { expiring() } else { Ok(()) }
}

/// Fails if a lifecycle rule would delete or archive remote objects. If the key may not read the
/// rules, [`check_expiry`] and the daily check remain.
pub(crate) async fn check_lifecycle(tier: &TierBucket) -> Result<(), TierError> {
    let call = tier.call(Method::GET, "").query("lifecycle", "");
    let response = match tier.fetch(&call, Bytes::new()).await {
        Err(error)
            if matches!(error.status_from(ServerRole::Destination), Some(403..=405 | 501)) =>
        {
            return Ok(());
        }
        response => response?,
    };
    let rules = expect_root(response.body(), "LifecycleConfiguration")?;
    let root = &tier.root.0;
    if rules.children.iter().any(|rule| takes_away(rule, root)) { expiring() } else { Ok(()) }
}

/// Whether a lifecycle rule deletes or archives objects without tags below `root`.
fn takes_away(rule: &XmlElement, root: &str) -> bool {
    let filter = rule.child("Filter").map_or(rule, |it| it.child("And").unwrap_or(it));
    let prefix = filter.child("Prefix").or(rule.child("Prefix")).map_or("", |it| &it.text);
    let is_harmful = |action: &XmlElement| match action.name.as_str() {
        "Expiration" | "AllVersionsExpiration" => {
            !matches!(action.text_of("Days"), "" | "0") || action.child("Date").is_some()
        }
        "Transition" => is_archive(action.text_of("StorageClass")),
        _ => false,
    };
    rule.text_of("Status") == "Enabled"
        && filter.child("Tag").is_none_or(|tag| tag.text_of("Key").is_empty())
        && (root.starts_with(prefix) || prefix.starts_with(root))
        && rule.children.iter().any(is_harmful)
}

fn expiring() -> Result<(), TierError> {
    unsuitable("a lifecycle rule of the remote bucket deletes or archives the objects; remove it")
}

fn unsuitable(why: &str) -> Result<(), TierError> {
    Err(TierError::Unsuitable(why.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rules_that_can_take_remote_objects_away_are_refused() {
        let days = "<Expiration><Days>9</Days></Expiration>";
        let to = |class| format!("<Transition><StorageClass>{class}</StorageClass></Transition>");
        let markers = "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>\
            </Expiration>";
        for (filter, action, expected) in [
            ("", days, true),
            ("<Prefix>p/</Prefix>", days, true),
            ("<Filter><And><Prefix>p/root/data/b</Prefix></And></Filter>", days, true),
            ("<Filter><ObjectSizeGreaterThan>9</ObjectSizeGreaterThan></Filter>", days, true),
            ("<Filter><Prefix>logs/</Prefix></Filter>", days, false),
            ("<Filter><Tag><Key>a</Key></Tag></Filter>", days, false),
            ("", &to("GLACIER"), true),
            ("", &to("STANDARD_IA"), false),
            ("", markers, false),
        ] {
            let rule = format!("<Rule><Status>Enabled</Status>{filter}{action}</Rule>");
            let takes =
                |xml: &str| takes_away(&XmlElement::parse(xml.as_bytes()).unwrap(), "p/root/");
            assert_eq!(takes(&rule), expected, "{rule}");
            assert!(!takes(&rule.replace("Enabled", "Disabled")));
        }
    }
}
