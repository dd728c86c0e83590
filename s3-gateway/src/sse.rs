//! Server-side encryption in S3 requests: the request headers, and the default encryption of a
//! bucket and of the cluster.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use holdfast_engine_api::{
    StoreError,
    api::{KeyAccess, Sse},
    keys::{Key, is_key_name, key_name},
    meta::{Envelope, Mode},
    settings::BucketSettings,
};
use holdfast_hashes::Md5;
use http::{HeaderMap, HeaderValue};
use serde::{Deserialize, Serialize};

use crate::config::{DefaultEncryption, EncryptionConfig};

/// The name of a bucket's [`BucketDefault`] among its settings.
pub(crate) const SETTING: &str = "encryption";

pub(crate) const ALGORITHM: &str = "x-amz-server-side-encryption";
pub(crate) const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const CONTEXT: &str = "x-amz-server-side-encryption-context";

/// The values of [`ALGORITHM`].
pub(crate) const AES256: &str = "AES256";
pub(crate) const AWS_KMS: &str = "aws:kms";

/// The maximum length of an encryption context in Base64. It is stored in every record of the
/// object.
const CONTEXT_BYTES_MAX: usize = 4 << 10;

/// The three headers that carry a customer's key.
pub(crate) struct CustomerHeaders {
    algorithm: &'static str,
    pub(crate) key: &'static str,
    md5: &'static str,
}

/// The headers with the customer's key for the object that the request names.
pub(crate) const OF_OBJECT: CustomerHeaders = CustomerHeaders {
    algorithm: "x-amz-server-side-encryption-customer-algorithm",
    key: "x-amz-server-side-encryption-customer-key",
    md5: "x-amz-server-side-encryption-customer-key-md5",
};

/// The headers with the customer's key for the source of a copy.
pub(crate) const OF_SOURCE: CustomerHeaders = CustomerHeaders {
    algorithm: "x-amz-copy-source-server-side-encryption-customer-algorithm",
    key: "x-amz-copy-source-server-side-encryption-customer-key",
    md5: "x-amz-copy-source-server-side-encryption-customer-key-md5",
};

/// A bucket's default encryption, for requests that specify none. It is stored as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BucketDefault {
    pub(crate) is_kms: bool,
    pub(crate) key_id: Option<String>,
    /// Only stored and returned. It has no effect, because the KMS is never called for single
    /// objects.
    pub(crate) bucket_key_enabled: Option<bool>,
}

impl BucketDefault {
    /// Reads the bucket's default encryption, if it has one. A setting that cannot be read is an
    /// error, so that it never causes an object to be stored unencrypted.
    pub(crate) fn of(settings: &BucketSettings) -> Result<Option<Self>, StoreError> {
        let damaged = |error| StoreError::Internal {
            message: format!("cannot read the bucket's encryption setting: {error}"),
        };
        settings.get(SETTING).map(serde_json::from_str).transpose().map_err(damaged)
    }
}

/// The name of the KMS key that a bucket's default encryption specifies, if it specifies one.
///
/// # Errors
/// When the setting cannot be read.
pub fn bucket_kms_key(settings: &BucketSettings) -> Result<Option<String>, StoreError> {
    let key_id = BucketDefault::of(settings)?.and_then(|default| default.key_id);
    Ok(key_id.map(|key_id| key_name(&key_id).to_owned()))
}

/// The encryption headers of one request.
#[derive(Clone, Copy)]
pub(crate) struct SseHeaders<'a> {
    pub(crate) headers: &'a HeaderMap,
    pub(crate) is_tls: bool,
}

impl SseHeaders<'_> {
    /// Whether the request names a mode of encryption for its object.
    pub(crate) fn names_mode(self) -> bool {
        self.headers.contains_key(ALGORITHM) || self.headers.contains_key(OF_OBJECT.algorithm)
    }

    /// Whether the request leaves the mode or the key of its object to the defaults.
    pub(crate) fn depends_on_default(self) -> bool {
        match self.headers.get(ALGORITHM) {
            Some(mode) => {
                mode == AWS_KMS && self.headers.get(KEY_ID).is_none_or(HeaderValue::is_empty)
            }
            None => !self.headers.contains_key(OF_OBJECT.algorithm),
        }
    }

    /// How a new object is encrypted. The request's headers take precedence over the bucket's
    /// default, and the bucket's default takes precedence over the cluster's.
    pub(crate) fn for_new_object(
        self,
        bucket: Option<BucketDefault>,
        cluster: &EncryptionConfig,
    ) -> Result<Option<Sse>, StoreError> {
        let default = match (bucket, cluster.default) {
            (Some(BucketDefault { is_kms: true, key_id, .. }), _) => Some(kms(key_id)),
            (Some(_), _) => Some(Sse::S3),
            (None, DefaultEncryption::Off) => None,
            (None, DefaultEncryption::S3) => Some(Sse::S3),
            (None, DefaultEncryption::Kms) => Some(kms(None)),
        };
        Ok(match (self.requested()?, default) {
            (Some(Sse::Kms { key_id: None, context }), Some(Sse::Kms { key_id, .. })) => {
                Some(Sse::Kms { key_id, context })
            }
            (requested, default) => requested.or(default),
        })
    }

    /// The key and options with which a read decrypts its object.
    pub(crate) fn for_read(self, wants_checksums: bool) -> Result<KeyAccess, StoreError> {
        if self.headers.contains_key(ALGORITHM) {
            return Err(invalid(format!("{ALGORITHM} is only valid in requests that write")));
        }
        Ok(KeyAccess { customer_key: self.customer_key(&OF_OBJECT)?, wants_checksums })
    }

    /// The customer's key, if the request has any of its headers.
    pub(crate) fn customer_key(self, names: &CustomerHeaders) -> Result<Option<Key>, StoreError> {
        let values = [names.algorithm, names.key, names.md5].map(|name| self.headers.get(name));
        let [Some(algorithm), Some(key), Some(md5)] = values else {
            let CustomerHeaders { algorithm, key, md5 } = names;
            return match values.iter().any(Option::is_some) {
                true => Err(invalid(format!("SSE-C needs all of {algorithm}, {key} and {md5}"))),
                false => Ok(None),
            };
        };
        if !self.is_tls {
            let message = "SSE-C needs HTTPS, because the request contains the key".to_owned();
            return Err(StoreError::InvalidRequest { message });
        }
        if algorithm != AES256 {
            let message = format!("{} must be {AES256}", names.algorithm);
            return Err(StoreError::BodyRejected {
                code: "InvalidEncryptionAlgorithmError",
                message,
            });
        }
        let key = STANDARD.decode(key).ok().as_deref().and_then(Key::from_slice);
        let key = key.ok_or_else(|| invalid(format!("{} is not 32 bytes in Base64", names.key)))?;
        let mut digest = Md5::new();
        digest.update(key.expose());
        if *md5 != STANDARD.encode(digest.finish()) {
            return Err(invalid(format!("{} is not the MD5 of the key", names.md5)));
        }
        Ok(Some(key))
    }

    /// Adds the encryption headers of an object or upload with this envelope to `response`.
    pub(crate) fn echo(self, envelope: Option<&Envelope>, response: &mut HeaderMap) {
        let Some(envelope) = envelope else { return };
        let sent = |name: &str| self.headers.get(name).cloned();
        let fixed = |value| Some(HeaderValue::from_static(value));
        let shown = match envelope.mode() {
            Mode::S3 => vec![(ALGORITHM, fixed(AES256))],
            Mode::Kms => vec![
                (ALGORITHM, fixed(AWS_KMS)),
                (KEY_ID, HeaderValue::from_str(&envelope.key_id).ok()),
                (CONTEXT, sent(CONTEXT).filter(|context| *context == envelope.context)),
            ],
            Mode::Customer => {
                vec![(OF_OBJECT.algorithm, fixed(AES256)), (OF_OBJECT.md5, sent(OF_OBJECT.md5))]
            }
        };
        for (name, value) in shown {
            if let Some(value) = value {
                response.insert(name, value);
            }
        }
    }

    fn requested(self) -> Result<Option<Sse>, StoreError> {
        let [algorithm, key_id, context] = [ALGORITHM, KEY_ID, CONTEXT].map(|name| {
            self.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()))
        });
        if algorithm.is_some() && self.headers.contains_key(OF_OBJECT.algorithm) {
            return Err(invalid(format!("{ALGORITHM} cannot be combined with SSE-C")));
        }
        let customer_key = self.customer_key(&OF_OBJECT)?;
        match algorithm.as_deref() {
            Some(AWS_KMS) => Ok(Some(Sse::Kms {
                key_id: key_id
                    .as_deref()
                    .filter(|id| !id.is_empty())
                    .map(check_key_id)
                    .transpose()?,
                context: context.as_deref().map(check_context).transpose()?.unwrap_or_default(),
            })),
            _ if key_id.is_some() || context.is_some() => {
                Err(invalid(format!("a KMS key ID or context needs {ALGORITHM}: {AWS_KMS}")))
            }
            Some(AES256) => Ok(Some(Sse::S3)),
            Some(_) => Err(invalid(format!("{ALGORITHM} must be {AES256} or {AWS_KMS}"))),
            None => Ok(customer_key.map(Sse::Customer)),
        }
    }
}

/// Checks that a KMS key ID has a form that can name a key in the key ring.
pub(crate) fn check_key_id(key_id: &str) -> Result<String, StoreError> {
    match is_key_name(key_name(key_id)) {
        true => Ok(key_id.to_owned()),
        false => Err(invalid("a KMS key ID is a key's name, or arn:aws:kms:NAME".to_owned())),
    }
}

fn check_context(context: &str) -> Result<String, StoreError> {
    let is_map = |json: Vec<u8>| serde_json::from_slice::<BTreeMap<String, String>>(&json).is_ok();
    if context.len() <= CONTEXT_BYTES_MAX && STANDARD.decode(context).is_ok_and(is_map) {
        return Ok(context.to_owned());
    }
    Err(invalid(format!(
        "{CONTEXT} must be a JSON object of strings in at most {CONTEXT_BYTES_MAX} bytes of Base64"
    )))
}

const fn kms(key_id: Option<String>) -> Sse {
    Sse::Kms { key_id, context: String::new() }
}

const fn invalid(message: String) -> StoreError {
    StoreError::InvalidArgument { message }
}
