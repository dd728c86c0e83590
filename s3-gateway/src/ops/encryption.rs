//! A bucket's default encryption, and the encryption parameters of object operations.

use holdfast_engine_api::{
    StoreError,
    api::{KeyAccess, Sse},
    keys::{Key, key_name},
    meta::Envelope,
};
use holdfast_types::limits::INLINE_SHARD_BYTES_MAX;
use http::StatusCode;
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    error::{coded, invalid, s3_error},
    ops::{Gateway, setting_version},
    sse::{
        AES256, AWS_KMS, BucketDefault, OF_OBJECT, OF_SOURCE, SETTING, SseHeaders, check_key_id,
    },
};

pub(crate) async fn put(
    gateway: &Gateway,
    request: S3Request<PutBucketEncryptionInput>,
) -> S3Result<S3Response<PutBucketEncryptionOutput>> {
    let input = request.input;
    let default = bucket_default(input.server_side_encryption_configuration)?;
    // Authorization comes first, because the next errors reveal which KMS keys exist.
    gateway.rules(&input.bucket).await?;
    if let Some(keys) = &gateway.names.encryption.keys {
        let name = default.key_id.clone().unwrap_or_else(|| keys.default_key());
        keys.check(key_name(&name)).await.map_err(s3_error)?;
    }
    let text = serde_json::to_string(&default).expect("the setting serializes to JSON");
    gateway.set(&input.bucket, SETTING, Some(text), &|_| Ok(())).await?;
    Ok(S3Response::new(PutBucketEncryptionOutput::default()))
}

/// Shows the bucket's own rule, not the cluster's default.
pub(crate) async fn get(
    gateway: &Gateway,
    request: S3Request<GetBucketEncryptionInput>,
) -> S3Result<S3Response<GetBucketEncryptionOutput>> {
    let settings = gateway.store.settings(&request.input.bucket).await.map_err(s3_error)?;
    let missing =
        || coded("ServerSideEncryptionConfigurationNotFoundError", StatusCode::NOT_FOUND, "");
    let default = BucketDefault::of(&settings).map_err(s3_error)?.ok_or_else(missing)?;
    let algorithm = if default.is_kms { AWS_KMS } else { AES256 };
    let rule = ServerSideEncryptionRule {
        apply_server_side_encryption_by_default: Some(ServerSideEncryptionByDefault {
            sse_algorithm: ServerSideEncryption::from_static(algorithm),
            kms_master_key_id: default.key_id,
        }),
        bucket_key_enabled: default.bucket_key_enabled,
    };
    let configuration = ServerSideEncryptionConfiguration { rules: vec![rule] };
    let server_side_encryption_configuration = Some(configuration);
    let output = GetBucketEncryptionOutput { server_side_encryption_configuration };
    Ok(setting_version::response(output, settings.get(SETTING)))
}

pub(crate) async fn delete(
    gateway: &Gateway,
    request: S3Request<DeleteBucketEncryptionInput>,
) -> S3Result<S3Response<DeleteBucketEncryptionOutput>> {
    gateway.set(&request.input.bucket, SETTING, None, &|_| Ok(())).await?;
    Ok(S3Response::new(DeleteBucketEncryptionOutput::default()))
}

fn bucket_default(configuration: ServerSideEncryptionConfiguration) -> S3Result<BucketDefault> {
    let malformed = |message| invalid("MalformedXML", message);
    let [rule] = <[_; 1]>::try_from(configuration.rules)
        .map_err(|_| malformed("an encryption configuration has exactly one Rule"))?;
    let by_default = rule.apply_server_side_encryption_by_default;
    let by_default =
        by_default.ok_or_else(|| malformed("the Rule needs ApplyServerSideEncryptionByDefault"))?;
    let key_id = by_default.kms_master_key_id.filter(|key_id| !key_id.is_empty());
    let is_kms = match by_default.sse_algorithm.as_str() {
        AWS_KMS => true,
        AES256 if key_id.is_none() => false,
        AES256 => return Err(invalid("InvalidArgument", "KMSMasterKeyID needs aws:kms")),
        _ => return Err(malformed("SSEAlgorithm must be AES256 or aws:kms")),
    };
    let key_id = key_id.as_deref().map(check_key_id).transpose().map_err(s3_error)?;
    Ok(BucketDefault { is_kms, key_id, bucket_key_enabled: rule.bucket_key_enabled })
}

/// The encryption of a new object, by its origin.
pub(crate) struct NewEncryption {
    /// The encryption that the request or the bucket names.
    pub(crate) named: Option<Sse>,
    /// The cluster's default, if neither of them names one.
    pub(crate) default: Option<Sse>,
}

/// The encryption of the object that one request reads or writes.
#[derive(Clone, Copy)]
pub(crate) struct Encrypting<'a>(pub(crate) &'a Gateway);

impl<'a> Encrypting<'a> {
    /// How the new object is encrypted. If the choice depends on the bucket's default encryption,
    /// the write fails when the default changes meanwhile (INV-BUCKET-5). `length` is the body's
    /// length, if known.
    pub(crate) async fn new_object(
        self,
        bucket: &str,
        length: Option<u64>,
    ) -> S3Result<Option<Sse>> {
        let NewEncryption { named, default } = self.choose(bucket, length).await?;
        Ok(named.or(default))
    }

    /// As [`Self::new_object`], but returns the cluster's default separately, because a copy
    /// prefers its source's encryption to that.
    pub(crate) async fn choose(self, bucket: &str, length: Option<u64>) -> S3Result<NewEncryption> {
        let Gateway { store, authority, names, .. } = self.0;
        let headers = self.headers();
        // Cached settings are enough for a small body, because drives refuse it if its bucket stamp
        // is outdated. A large body is stored before the stamp is checked, so it needs recent
        // settings. Outdated settings would leave plaintext on the drives if another node has set a
        // default encryption. And if the bucket has been recreated, the write could not be retried,
        // because a large body is not buffered.
        let is_inline = length.is_some_and(|length| length <= INLINE_SHARD_BYTES_MAX);
        let settings = match is_inline {
            true => store.known_settings(bucket),
            false => store.recent_settings(bucket),
        };
        let settings = settings.await.map_err(s3_error)?;
        let sse = BucketDefault::of(&settings)
            .and_then(|default| headers.for_new_object(default, &names.encryption));
        if headers.depends_on_default() {
            *authority.default_encryption.lock() = Some(settings.get(SETTING).map(str::to_owned));
        }
        let sse = self.after_policy(bucket, sse).await?;
        Ok(match headers.names_mode() || settings.get(SETTING).is_some() {
            true => NewEncryption { named: sse, default: None },
            false => NewEncryption { named: None, default: sse },
        })
    }

    /// What a GET or HEAD supplies for decrypting its object: the request's SSE-C key, if any, and
    /// whether the request needs the object's checksums.
    pub(crate) async fn read(self, bucket: &str, wants_checksums: bool) -> S3Result<KeyAccess> {
        self.after_policy(bucket, self.headers().for_read(wants_checksums)).await
    }

    /// Like [`Self::read`], for the source of a copy.
    pub(crate) async fn source(self, bucket: &str) -> S3Result<KeyAccess> {
        let customer_key = self.after_policy(bucket, self.headers().customer_key(&OF_SOURCE));
        Ok(KeyAccess { customer_key: customer_key.await?, wants_checksums: false })
    }

    /// The customer's key for a multipart upload. S3 ignores the other encryption headers after
    /// the upload was created.
    pub(crate) async fn upload(self, bucket: &str) -> S3Result<Option<Key>> {
        self.after_policy(bucket, self.headers().customer_key(&OF_OBJECT)).await
    }

    /// The response, with the headers that say how the object is encrypted.
    pub(crate) fn respond<T>(self, output: T, envelope: Option<&Envelope>) -> S3Response<T> {
        let mut response = S3Response::new(output);
        self.headers().echo(envelope, &mut response.headers);
        response
    }

    pub(crate) fn headers(self) -> SseHeaders<'a> {
        let facts = &self.0.authority.facts;
        SseHeaders { headers: &facts.headers, is_tls: facts.origin.is_tls }
    }

    /// Returns `parsed`, but authorizes the request before returning a parse error. S3 evaluates
    /// policies before the headers, so a denied request with the invalid algorithm `AES192` gets
    /// 403, not 400.
    async fn after_policy<T>(self, bucket: &str, parsed: Result<T, StoreError>) -> S3Result<T> {
        if parsed.is_err() {
            self.0.store.bucket(bucket).await.map_err(s3_error)?;
        }
        parsed.map_err(s3_error)
    }
}
