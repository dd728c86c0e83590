//! The settings of a tier as an operator gives them, in a file or in an admin request.

use holdfast_types::view::{SecretText, TierSettings};
use serde::{Deserialize, Serialize};

const NOT_A_URL: &str = "the URL is not of the form http(s)://HOST[:PORT]/BUCKET[/PREFIX]";

/// A new tier, or the changes of one. An absent field keeps its stored value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs, reason = "they are the options of `adminctl tier add`")]
pub struct TierRequest {
    pub name: String,
    pub url: Option<String>,
    /// Other endpoints of the server in `url`.
    pub more_endpoints: Vec<String>,
    pub access_key: Option<String>,
    pub secret_key: Option<SecretText>,
    pub region: Option<String>,
    pub storage_class: Option<String>,
    pub virtual_hosted: Option<bool>,
    pub keep_days: Option<u32>,
}

impl TierRequest {
    /// The settings of the tier after this request. A new tier has no `stored` ones.
    ///
    /// # Errors
    /// When the URL is malformed, or the request lacks a field that it needs.
    pub fn settings(&self, stored: Option<&TierSettings>) -> Result<TierSettings, &'static str> {
        let mut new =
            TierSettings { name: self.name.clone(), ..stored.cloned().unwrap_or_default() };
        if let Some(url) = &self.url {
            let (endpoint, bucket, prefix) = split_url(url).ok_or(NOT_A_URL)?;
            let more = self.more_endpoints.iter().map(|it| it.trim_end_matches('/'));
            new.endpoints = [endpoint].into_iter().chain(more).map(str::to_owned).collect();
            bucket.clone_into(&mut new.bucket);
            new.prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        }
        new.access_key = self.access_key.clone().unwrap_or(new.access_key);
        new.region = self.region.clone().unwrap_or(new.region);
        new.storage_class = self.storage_class.clone().unwrap_or(new.storage_class);
        new.is_virtual_hosted = self.virtual_hosted.unwrap_or(new.is_virtual_hosted);
        new.keep_days = self.keep_days.unwrap_or(new.keep_days);
        // The stored secret key never signs a request to a new address.
        let keeps_secret = stored.is_some_and(|old| {
            new.access_key == old.access_key
                && new.endpoints.iter().all(|endpoint| old.endpoints.contains(endpoint))
        });
        if new.endpoints.is_empty() {
            Err(NOT_A_URL)
        } else if self.keep_days == Some(0) {
            Err("unused remote objects must be kept for at least 1 day")
        } else if new.access_key.is_empty() || (self.secret_key.is_none() && !keeps_secret) {
            Err("a new tier, address or access key needs the access key and its secret key")
        } else {
            Ok(new)
        }
    }
}

/// Splits a URL into its endpoint, bucket and prefix.
fn split_url(url: &str) -> Option<(&str, &str, &str)> {
    let url = url.trim_end_matches('/');
    let (_, path) = url.split_once("://")?.1.split_once('/')?;
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    Some((&url[..url.len() - path.len() - 1], bucket, prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_fields_stay_and_a_new_address_needs_the_secret_key() {
        let at = |url: &str| TierRequest { url: Some(url.to_owned()), ..TierRequest::default() };
        let with_keys = |url| TierRequest {
            access_key: Some("a".to_owned()),
            secret_key: Some(SecretText("s".to_owned())),
            ..at(url)
        };
        let old = with_keys("http://one:9000/cold/a/b").settings(None).expect("a new tier");
        assert_eq!(
            [&old.endpoints[0], &old.bucket, &old.prefix],
            ["http://one:9000", "cold", "a/b/"]
        );
        assert_eq!(TierRequest::default().settings(Some(&old)).as_ref(), Ok(&old));
        assert_eq!(at("http://one:9000/new/").settings(Some(&old)).expect("a bucket").prefix, "");
        assert!(at("http://two:9000/cold/a/b").settings(Some(&old)).is_err());
        assert!(with_keys("http://two:9000/cold/a/b").settings(Some(&old)).is_ok());
        assert_eq!(with_keys("http://one:9000/").settings(None), Err(NOT_A_URL));
        assert!(at("http://one:9000/cold").settings(None).is_err());
    }
}
