//! Bucket settings as the documents of their S3 operations, for export and import.
//!
//! Each document goes through its S3 operation, which authorizes and validates it.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    settings::{NOTIFICATION, OBJECT_LOCK, VERSIONING},
};
use holdfast_iam::Dialect;
use holdfast_macros::dyn_async;
use http::{Extensions, HeaderMap, Method, StatusCode, Uri};
use s3s::{S3, S3Request, S3Result, dto::*};

use super::{
    Permissions,
    error::{AdminError, AdminResult},
};
use crate::{
    error::{denied, invalid, s3_error},
    identity::{RequestAuthorizer, asks::RequiredAction, rules::names},
    ops::{self, Operations},
    request::access::check_new_bucket,
    sse, website,
    xml::{
        document::{self, RawXml},
        schema,
    },
};

/// A bucket setting that can be exported and imported.
pub struct KeptSetting {
    /// Its name in the store.
    pub setting: &'static str,
    /// Its file in the archives that `mc` exports.
    pub file: &'static str,
    /// Its field in MinIO's import report; `None` if that report has no field for the setting.
    pub field: Option<&'static str>,
}

/// The bucket policy.
pub const POLICY: KeptSetting =
    KeptSetting { setting: names::POLICY, file: "policy.json", field: Some("policy") };

/// All settings that are exported and imported.
///
/// The public access block and the ownership controls come before the ACL and the policy, which
/// they restrict. MinIO ignores the files that it does not know.
pub const KEPT: &[KeptSetting] = &[
    KeptSetting {
        setting: names::PUBLIC_ACCESS_BLOCK,
        file: "public-access-block.xml",
        field: None,
    },
    KeptSetting { setting: names::OWNERSHIP, file: "ownership-controls.xml", field: None },
    KeptSetting { setting: sse::SETTING, file: "bucket-encryption.xml", field: Some("sse") },
    KeptSetting { setting: names::ACL, file: "acl.xml", field: None },
    POLICY,
    KeptSetting { setting: names::TAGGING, file: "tagging.xml", field: Some("tagging") },
    KeptSetting { setting: names::CORS, file: "cors.xml", field: Some("cors") },
    KeptSetting { setting: website::SETTING, file: "website.xml", field: None },
    KeptSetting { setting: VERSIONING, file: "versioning.xml", field: Some("versioning") },
    KeptSetting { setting: OBJECT_LOCK, file: "object-lock.xml", field: Some("olock") },
    KeptSetting { setting: names::LIFECYCLE, file: "lifecycle.xml", field: Some("lifecycle") },
    KeptSetting { setting: NOTIFICATION, file: "notification.xml", field: Some("notification") },
];

/// Whether an XML document has nothing but its root element.
#[must_use]
pub fn is_empty_xml(xml: &[u8]) -> bool {
    schema::is_empty(xml)
}

/// Reads and writes bucket settings for the sender of an admin request.
pub struct BucketDocuments<'r> {
    pub(super) operations: &'r Operations,
    pub(super) permissions: &'r Permissions,
}

impl BucketDocuments<'_> {
    /// The document of a setting; `None` if the bucket does not have it.
    ///
    /// # Errors
    /// Those of the setting's GET operation.
    #[dyn_async]
    pub async fn read(&self, bucket: &str, kept: &KeptSetting) -> AdminResult<Option<String>> {
        match self.text_of(bucket, kept.setting).await {
            Err(error) if error.status_code() == Some(StatusCode::NOT_FOUND) => Ok(None),
            text => text.map(Some).map_err(AdminError),
        }
    }

    /// Sets a setting from its document. `dialect` is used only if the document is a bucket policy.
    ///
    /// # Errors
    /// Those of the setting's PUT operation.
    #[dyn_async]
    pub async fn write(
        &self,
        bucket: &str,
        kept: &KeptSetting,
        text: &[u8],
        dialect: Dialect,
    ) -> AdminResult<()> {
        self.set(bucket, kept.setting, text, Some(dialect)).await.map_err(AdminError)
    }

    /// As [`Self::write`], but stores nothing. The bucket does not have to exist.
    ///
    /// # Errors
    /// The errors with which the setting's PUT operation rejects the document.
    #[dyn_async]
    pub async fn check(
        &self,
        bucket: &str,
        kept: &KeptSetting,
        text: &[u8],
        dialect: Dialect,
    ) -> AdminResult<()> {
        let operations = self.operations.with_draft(Arc::default());
        let draft = BucketDocuments { operations: &operations, permissions: self.permissions };
        draft.write(bucket, kept, text, dialect).await
    }

    /// Creates a bucket unless it exists.
    ///
    /// # Errors
    /// Those of CreateBucket.
    #[dyn_async]
    pub async fn ensure_bucket(&self, bucket: &str) -> AdminResult<()> {
        self.make(bucket).await.map_err(AdminError)
    }

    /// Builds an S3 request for `operation` that carries the identity of the admin request's
    /// sender.
    fn asking<I>(&self, operation: &str, bucket: &str, input: I) -> S3Result<S3Request<I>> {
        let (_, action) =
            ops::served(operation).ok_or_else(|| denied("AccessDenied", None, &[]))?;
        let RequestAuthorizer { authorizer, caller, facts, witness, .. } = &self.permissions.0;
        let asked = vec![RequiredAction::new(action, bucket, "")];
        let authorizer = authorizer.clone();
        let authority = RequestAuthorizer::new(
            authorizer,
            caller.clone(),
            asked,
            facts.clone(),
            witness.clone(),
        );
        let mut extensions = Extensions::new();
        extensions.insert(Arc::new(authority));
        Ok(S3Request {
            input,
            method: Method::default(),
            uri: Uri::default(),
            headers: HeaderMap::new(),
            extensions,
            credentials: None,
            region: None,
            service: None,
            trailing_headers: None,
        })
    }

    /// Reads a setting in the form that its file in an archive has.
    async fn text_of(&self, name: &str, setting: &str) -> S3Result<String> {
        let s3 = self.operations;
        let bucket = name.to_owned();
        match setting {
            names::POLICY => {
                let input = GetBucketPolicyInput { bucket, ..Default::default() };
                let asked = self.asking("GetBucketPolicy", name, input)?;
                Ok(s3.get_bucket_policy(asked).await?.output.policy.unwrap_or_default())
            }
            names::TAGGING => {
                let input = GetBucketTaggingInput { bucket, ..Default::default() };
                let asked = self.asking("GetBucketTagging", name, input)?;
                document::write(&s3.get_bucket_tagging(asked).await?.output)
            }
            names::CORS => {
                let input = GetBucketCorsInput { bucket, ..Default::default() };
                let asked = self.asking("GetBucketCors", name, input)?;
                document::write(&s3.get_bucket_cors(asked).await?.output)
            }
            sse::SETTING => {
                let input = GetBucketEncryptionInput { bucket, ..Default::default() };
                let asked = self.asking("GetBucketEncryption", name, input)?;
                let output = s3.get_bucket_encryption(asked).await?.output;
                let configuration = output.server_side_encryption_configuration;
                configuration.as_ref().map_or(Ok(String::new()), document::write)
            }
            names::LIFECYCLE => {
                let input = GetBucketLifecycleConfigurationInput { bucket, ..Default::default() };
                let asked = self.asking("GetBucketLifecycleConfiguration", name, input)?;
                let xml = s3.get_bucket_lifecycle_configuration(asked).await?.extensions.remove();
                Ok(xml
                    .map(|RawXml(xml)| String::from_utf8_lossy(&xml).into_owned())
                    .unwrap_or_default())
            }
            NOTIFICATION => self.notification_text(name).await,
            website::SETTING => self.website_text(name).await,
            VERSIONING => {
                let input = GetBucketVersioningInput { bucket, ..Default::default() };
                let asked = self.asking("GetBucketVersioning", name, input)?;
                document::write(&s3.get_bucket_versioning(asked).await?.output)
            }
            OBJECT_LOCK => {
                let input = GetObjectLockConfigurationInput { bucket, ..Default::default() };
                let asked = self.asking("GetObjectLockConfiguration", name, input)?;
                let output = s3.get_object_lock_configuration(asked).await?.output;
                output.object_lock_configuration.as_ref().map_or(Ok(String::new()), document::write)
            }
            names::ACL => {
                let input = GetBucketAclInput { bucket, ..Default::default() };
                let asked = self.asking("GetBucketAcl", name, input)?;
                document::write(&s3.get_bucket_acl(asked).await?.output)
            }
            names::OWNERSHIP => {
                let input = GetBucketOwnershipControlsInput { bucket, ..Default::default() };
                let asked = self.asking("GetBucketOwnershipControls", name, input)?;
                let output = s3.get_bucket_ownership_controls(asked).await?.output;
                output.ownership_controls.as_ref().map_or(Ok(String::new()), document::write)
            }
            _ => {
                let input = GetPublicAccessBlockInput { bucket, ..Default::default() };
                let asked = self.asking("GetPublicAccessBlock", name, input)?;
                let output = s3.get_public_access_block(asked).await?.output;
                let block = output.public_access_block_configuration;
                block.as_ref().map_or(Ok(String::new()), document::write)
            }
        }
    }

    /// Creates a bucket unless it exists.
    async fn make(&self, name: &str) -> S3Result<()> {
        match self.permissions.0.authorizer.store.bucket(name).await {
            Err(StoreError::NoSuchBucket { .. }) => {}
            found => return found.map(drop).map_err(s3_error),
        }
        let input = CreateBucketInput { bucket: name.to_owned(), ..Default::default() };
        let asked = self.asking("CreateBucket", name, input)?;
        let authority = asked.extensions.get::<Arc<RequestAuthorizer>>();
        check_new_bucket(authority.expect("every request has an authorizer")).await?;
        self.operations.create_bucket(asked).await.map(drop)
    }

    async fn set_policy(&self, name: &str, text: &[u8], dialect: Option<Dialect>) -> S3Result<()> {
        let policy = String::from_utf8(text.to_vec());
        let policy = policy.map_err(|_| invalid("MalformedPolicy", "it is not UTF-8"))?;
        let input = PutBucketPolicyInput { bucket: name.to_owned(), policy, ..Default::default() };
        let mut asked = self.asking("PutBucketPolicy", name, input)?;
        if let Some(dialect) = dialect {
            asked.extensions.insert(dialect);
        }
        self.operations.put_bucket_policy(asked).await.map(drop)
    }

    async fn set_encryption(&self, name: &str, text: &[u8]) -> S3Result<()> {
        let input = PutBucketEncryptionInput {
            bucket: name.to_owned(),
            server_side_encryption_configuration: document::read(text)?,
            checksum_algorithm: None,
            content_md5: None,
            expected_bucket_owner: None,
        };
        let asked = self.asking("PutBucketEncryption", name, input)?;
        self.operations.put_bucket_encryption(asked).await.map(drop)
    }

    async fn set_lifecycle(&self, name: &str, text: &[u8]) -> S3Result<()> {
        let input =
            PutBucketLifecycleConfigurationInput { bucket: name.to_owned(), ..Default::default() };
        let mut asked = self.asking("PutBucketLifecycleConfiguration", name, input)?;
        asked.extensions.insert(RawXml(Bytes::copy_from_slice(text)));
        self.operations.put_bucket_lifecycle_configuration(asked).await.map(drop)
    }

    async fn notification_text(&self, name: &str) -> S3Result<String> {
        let bucket = name.to_owned();
        let input = GetBucketNotificationConfigurationInput { bucket, ..Default::default() };
        let asked = self.asking("GetBucketNotificationConfiguration", name, input)?;
        let response = self.operations.get_bucket_notification_configuration(asked).await?;
        document::write(&response.output)
    }

    async fn set_notification(&self, name: &str, text: &[u8]) -> S3Result<()> {
        let input = PutBucketNotificationConfigurationInput {
            bucket: name.to_owned(),
            notification_configuration: document::read(text)?,
            expected_bucket_owner: None,
            skip_destination_validation: None,
        };
        let asked = self.asking("PutBucketNotificationConfiguration", name, input)?;
        self.operations.put_bucket_notification_configuration(asked).await.map(drop)
    }

    async fn website_text(&self, name: &str) -> S3Result<String> {
        let input = GetBucketWebsiteInput { bucket: name.to_owned(), ..Default::default() };
        let asked = self.asking("GetBucketWebsite", name, input)?;
        document::write(&self.operations.get_bucket_website(asked).await?.output)
    }

    async fn set_website(&self, name: &str, text: &[u8]) -> S3Result<()> {
        let input = PutBucketWebsiteInput {
            bucket: name.to_owned(),
            website_configuration: document::read(text)?,
            checksum_algorithm: None,
            content_md5: None,
            expected_bucket_owner: None,
        };
        let asked = self.asking("PutBucketWebsite", name, input)?;
        self.operations.put_bucket_website(asked).await.map(drop)
    }

    async fn set_versioning(&self, name: &str, text: &[u8]) -> S3Result<()> {
        let input = PutBucketVersioningInput {
            bucket: name.to_owned(),
            versioning_configuration: document::read(text)?,
            checksum_algorithm: None,
            content_md5: None,
            expected_bucket_owner: None,
            mfa: None,
        };
        let asked = self.asking("PutBucketVersioning", name, input)?;
        self.operations.put_bucket_versioning(asked).await.map(drop)
    }

    async fn set_object_lock(&self, name: &str, text: &[u8]) -> S3Result<()> {
        let input = PutObjectLockConfigurationInput {
            bucket: name.to_owned(),
            object_lock_configuration: Some(document::read(text)?),
            ..Default::default()
        };
        let asked = self.asking("PutObjectLockConfiguration", name, input)?;
        self.operations.put_object_lock_configuration(asked).await.map(drop)
    }

    /// Sets a setting. Without `dialect`, a bucket policy keeps its own.
    pub(super) async fn set(
        &self,
        name: &str,
        setting: &str,
        text: &[u8],
        dialect: Option<Dialect>,
    ) -> S3Result<()> {
        let s3 = self.operations;
        let bucket = name.to_owned();
        let (checksum_algorithm, content_md5, expected_bucket_owner) = (None, None, None);
        match setting {
            names::POLICY => self.set_policy(name, text, dialect).await,
            sse::SETTING => self.set_encryption(name, text).await,
            names::TAGGING => {
                let input = PutBucketTaggingInput {
                    bucket,
                    tagging: document::read(text)?,
                    checksum_algorithm,
                    content_md5,
                    expected_bucket_owner,
                };
                s3.put_bucket_tagging(self.asking("PutBucketTagging", name, input)?).await.map(drop)
            }
            names::CORS => {
                let input = PutBucketCorsInput {
                    bucket,
                    cors_configuration: document::read(text)?,
                    checksum_algorithm,
                    content_md5,
                    expected_bucket_owner,
                };
                s3.put_bucket_cors(self.asking("PutBucketCors", name, input)?).await.map(drop)
            }
            names::LIFECYCLE => self.set_lifecycle(name, text).await,
            NOTIFICATION => self.set_notification(name, text).await,
            website::SETTING => self.set_website(name, text).await,
            VERSIONING => self.set_versioning(name, text).await,
            OBJECT_LOCK => self.set_object_lock(name, text).await,
            names::ACL => {
                let access_control_policy = Some(document::read(text)?);
                let input =
                    PutBucketAclInput { bucket, access_control_policy, ..Default::default() };
                s3.put_bucket_acl(self.asking("PutBucketAcl", name, input)?).await.map(drop)
            }
            names::OWNERSHIP => {
                let input = PutBucketOwnershipControlsInput {
                    bucket,
                    ownership_controls: document::read(text)?,
                    content_md5,
                    expected_bucket_owner,
                };
                let asked = self.asking("PutBucketOwnershipControls", name, input)?;
                s3.put_bucket_ownership_controls(asked).await.map(drop)
            }
            _ => {
                let input = PutPublicAccessBlockInput {
                    bucket,
                    public_access_block_configuration: document::read(text)?,
                    checksum_algorithm,
                    content_md5,
                    expected_bucket_owner,
                };
                let asked = self.asking("PutPublicAccessBlock", name, input)?;
                s3.put_public_access_block(asked).await.map(drop)
            }
        }
    }
}
