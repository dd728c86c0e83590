//! The handlers of S3 operations, with one module for each family, and the table that connects them
//! to s3s. `request::access` refuses an operation that is not in the table.
//!
//! A handler converts s3s's input, calls the store, and builds s3s's output. Most handlers contain
//! no permission check, because their `Gateway` has a store that authorizes the request against the
//! bucket's settings (see `authorization_hook`).

mod acl;
mod authorization_hook;
pub(crate) mod bucket;
mod content_id;
mod copy;
mod cors;
mod delete;
mod encryption;
mod events;
mod grants;
pub(crate) mod leading_slash;
mod lifecycle;
mod list;
mod list_token;
mod multipart;
mod new_object;
mod notification;
mod object_attributes;
pub(crate) mod object_lock;
pub(crate) mod object_metadata;
mod parts;
mod policy;
pub(crate) mod public_access;
mod put;
mod read;
mod replica;
pub mod replica_headers;
pub mod replica_record;
#[cfg(test)]
mod replica_tests;
mod replication;
mod restore;
mod setting_version;
mod settings;
mod tagging;
mod unconfigured;
mod versioning;
mod viewed;
mod viewed_list;
mod website;
mod write_gate;

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{GetObject, ObjectInfo, UploadInfo},
    meta::ObjectMeta,
    settings::Versioning,
};
use holdfast_services::{Services, events::Notifier};
use http::{Extensions, HeaderMap, HeaderName, HeaderValue};
use s3s::{S3, S3Request, S3Response, S3Result, dto::*};

use crate::{
    config::{EncryptionConfig, GatewayConfig, OwnerName},
    context::RequestInfo,
    error::{denied, s3_error},
    identity::{
        RequestAuthorizer,
        asks::{self, RequiredAction},
        rules::BucketRules,
    },
    lifecycle::Expiries,
    ops::{
        authorization_hook::{PreauthorizedActions, RequestAuthorizationHook},
        events::RequestEvents,
    },
    ticket::TicketSeal,
};

/// The context of a handler for one request.
#[derive(Clone)]
pub(crate) struct Gateway {
    /// The store, with the request's authorization hook attached.
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) authority: Arc<RequestAuthorizer>,
    pub(crate) names: Arc<GatewayEnvironment>,
    expiries: Arc<Expiries>,
    events: RequestEvents,
    draft: Option<SettingsDraft>,
}

/// A copy of a bucket's settings, which operations change instead of the stored ones.
type SettingsDraft = Arc<parking_lot::Mutex<BTreeMap<String, String>>>;

/// The cluster-wide configuration that handlers need, and the shared state.
pub(crate) struct GatewayEnvironment {
    pub(crate) region: String,
    pub(crate) deployment_id: String,
    pub(crate) website_domain: Option<String>,
    pub(crate) owner: OwnerName,
    pub(crate) encryption: EncryptionConfig,
    pub(crate) has_md5_etags: bool,
    pub(crate) services: Arc<Services>,
    tickets: Option<Arc<TicketSeal>>,
}

impl Gateway {
    /// The `Owner` element for a user. An empty name means root.
    pub(crate) fn owner_for_user(&self, name: &str) -> Owner {
        let id = self.authority.authorizer.owner_id(name).into_owned();
        let shown = if name.is_empty() { self.names.owner.display_name.as_str() } else { name };
        Owner { id: Some(id), display_name: Some(shown.to_owned()) }
    }

    /// The owner of a bucket, who is also shown as the owner of its objects.
    pub(crate) async fn owner_of(&self, bucket: &str) -> S3Result<Owner> {
        let rules = self.known_rules(bucket).await?;
        Ok(self.owner_by_rules(bucket, &rules))
    }

    /// As [`Self::owner_of`], for settings that have been read.
    pub(crate) fn owner_by_rules(&self, bucket: &str, rules: &BucketRules) -> Owner {
        self.owner_for_user(self.authority.authorizer.owner_name(bucket, rules))
    }

    /// The value of `x-amz-expiration` for the request's object. If the settings are unavailable,
    /// the header is omitted and the request still succeeds.
    pub(crate) async fn expiration(&self, meta: &ObjectMeta) -> Option<Expiration> {
        let of = self.authority.asked.first()?;
        let settings = self.store.known_settings(&of.bucket).await.ok()?;
        if of.version.is_some() && settings.versioning() != Versioning::Unversioned {
            // The version may be noncurrent, and the header is about current versions.
            return None;
        }
        self.expiries.header(&settings, of.key.as_bytes(), meta)
    }

    /// Directs a read to the object that its key stands for, if the bucket has a view.
    async fn resolve(&self, get: GetObject) -> Result<GetObject, StoreError> {
        match self.authority.view_of(&get.bucket) {
            Some(view) => Box::pin(viewed::resolve(&self.authority, view, get)).await,
            None => Ok(get),
        }
    }

    /// Reports that the request has read or written its object.
    async fn announce(&self, info: &ObjectInfo) {
        self.events.announce(&self.authority, info, None).await;
    }

    /// When a lifecycle rule will abort an upload, and the ID of that rule.
    pub(crate) async fn abort_rule(
        &self,
        bucket: &str,
        upload: &UploadInfo,
    ) -> Option<(AbortDate, AbortRuleId)> {
        let settings = self.store.known_settings(bucket).await.ok()?;
        self.expiries.abort_rule(&settings, upload)
    }

    /// The parsed settings of a bucket, from this node's cache. Unlike [`Self::rules`], they may be
    /// outdated.
    pub(crate) async fn known_rules(&self, bucket: &str) -> S3Result<Arc<BucketRules>> {
        let settings = self.store.known_settings(bucket).await.map_err(s3_error)?;
        Ok(self.authority.authorizer.rules.of(&settings))
    }

    /// Whether the caller may also perform `action` on the bucket, key and version that `to` names,
    /// according to the cached users and settings.
    pub(crate) async fn is_also_allowed(
        &self,
        action: &'static str,
        to: &RequiredAction,
    ) -> S3Result<bool> {
        let settings = self.store.known_settings(&to.bucket).await.map_err(s3_error)?;
        let version = to.version.as_deref().unwrap_or_default();
        let asked = RequiredAction::on_version(action, &to.bucket, &to.key, version);
        let verdict = self.authority.authorize_cached(&asked, &settings).await.map_err(s3_error)?;
        Ok(verdict.is_allowed())
    }

    /// A gateway that authorizes the request as if it had the headers `said`. These headers stand
    /// for values that the client sent in the request's body, or sent earlier when it created a
    /// multipart upload. Policies then see the same condition keys, and require the same
    /// permissions, however a value was sent.
    pub(crate) fn with_implied_headers(&self, said: &[(&'static str, &str)]) -> Self {
        let RequestAuthorizer { authorizer, caller, asked, facts, witness, .. } = &*self.authority;
        let mut headers = facts.headers.clone();
        let mut implied = HeaderMap::new();
        for &(name, value) in said {
            headers.remove(name);
            let value = HeaderValue::from_bytes(value.as_bytes()).ok();
            implied.extend(value.map(|value| (Some(HeaderName::from_static(name)), value)));
        }
        let mut asked = asked.clone();
        if let Some(RequiredAction { action: "s3:PutObject", bucket, key, .. }) =
            asked.first().cloned()
        {
            let more = asks::of_new_object(&implied, &bucket, &key);
            let more: Vec<RequiredAction> = more.filter(|one| !asked.contains(one)).collect();
            asked.extend(more);
        }
        headers.extend(implied);
        let facts = Arc::new(facts.with_headers(headers));
        let (authorizer, caller) = (authorizer.clone(), caller.clone());
        let authority = RequestAuthorizer::new(authorizer, caller, asked, facts, witness.clone());
        self.under(authority.into(), None)
    }

    /// A gateway whose authorization hook also covers actions that the handler has authorized
    /// itself.
    pub(crate) fn decided(&self, decided: PreauthorizedActions) -> Self {
        self.under(self.authority.clone(), Some(decided))
    }

    fn under(
        &self,
        authority: Arc<RequestAuthorizer>,
        decided: Option<PreauthorizedActions>,
    ) -> Self {
        let events = self.events.clone();
        let hook =
            Arc::new(RequestAuthorizationHook { authority: authority.clone(), decided, events });
        Self { store: self.store.under(hook), authority, ..self.clone() }
    }
}

/// The gateway's implementation of s3s's [`S3`] trait. It gives each handler a store with the
/// request's authorization hook, and never the unchecked `store`.
#[derive(Clone)]
pub(crate) struct Operations {
    store: Arc<dyn ObjectStore>,
    pub(crate) names: Arc<GatewayEnvironment>,
    expiries: Arc<Expiries>,
    notifier: Arc<Notifier>,
    draft: Option<SettingsDraft>,
}

impl Operations {
    pub(crate) fn new(
        store: Arc<dyn ObjectStore>,
        services: &Arc<Services>,
        config: &GatewayConfig,
    ) -> Self {
        let names = GatewayEnvironment {
            region: config.region.clone(),
            deployment_id: config.deployment_id.clone(),
            website_domain: config.website_domain.clone(),
            owner: config.owner.clone(),
            encryption: config.encryption.clone(),
            has_md5_etags: config.has_md5_etags,
            services: services.clone(),
            tickets: config.tickets.clone(),
        };
        let expiries = Expiries::new(config.lifecycle_day);
        Self {
            store,
            names: Arc::new(names),
            expiries: Arc::new(expiries),
            notifier: services.notifier.clone(),
            draft: None,
        }
    }

    /// A copy whose operations write bucket settings to `draft` instead of the store.
    pub(crate) fn with_draft(&self, draft: SettingsDraft) -> Self {
        Self { draft: Some(draft), ..self.clone() }
    }

    /// Builds the context for one request from the [`RequestAuthorizer`] that
    /// [`crate::request::access`] has put into its extensions.
    fn gateway(&self, extensions: &Extensions) -> S3Result<Gateway> {
        let authority = extensions.get::<Arc<RequestAuthorizer>>().cloned();
        let authority = authority.ok_or_else(|| denied("AccessDenied", None, &[]))?;
        let Self { store, names, expiries, notifier, draft } = self;
        let draft = draft.clone();
        let request = extensions.get::<Arc<RequestInfo>>().cloned();
        let events = RequestEvents { notifier: notifier.clone(), request };
        let (store, names, expiries) = (store.clone(), names.clone(), expiries.clone());
        let gateway =
            Gateway { store, authority: authority.clone(), names, expiries, events, draft };
        Ok(gateway.under(authority, None))
    }
}

/// Takes one entry for each operation: `method: Input => Output = module::function, "action";`. The
/// action is the name that policies allow or deny.
macro_rules! operations {
    ($($method:ident: $input:ident => $output:ident = $call:path, $action:literal;)*) => {
        #[async_trait]
        impl S3 for Operations {
            $(
                async fn $method(
                    &self,
                    request: S3Request<$input>,
                ) -> S3Result<S3Response<$output>> {
                    let gateway = self.gateway(&request.extensions)?;
                    $call(&gateway, request).await
                }
            )*
        }

        /// The name of each operation's input type, and its policy action.
        const ACTIONS: &[(&str, &str)] = &[$((stringify!($input), $action)),*];
    };
}

/// The name and the policy action of each operation that is served.
pub(crate) fn all_served() -> impl Iterator<Item = (&'static str, &'static str)> {
    ACTIONS.iter().map(|(input, action)| (&input[..input.len() - "Input".len()], *action))
}

/// An operation's name as a static string, and its policy action; `None` if it is not supported.
pub(crate) fn served(operation: &str) -> Option<(&'static str, &'static str)> {
    all_served().find(|(name, _)| *name == operation)
}

operations! {
    create_bucket: CreateBucketInput => CreateBucketOutput = bucket::create, "s3:CreateBucket";
    head_bucket: HeadBucketInput => HeadBucketOutput = bucket::head, "s3:ListBucket";
    list_buckets: ListBucketsInput => ListBucketsOutput = bucket::list, "s3:ListAllMyBuckets";
    delete_bucket: DeleteBucketInput => DeleteBucketOutput = bucket::delete, "s3:DeleteBucket";
    get_bucket_location: GetBucketLocationInput => GetBucketLocationOutput = bucket::location, "s3:GetBucketLocation";

    put_object: PutObjectInput => PutObjectOutput = put::put, "s3:PutObject";
    get_object: GetObjectInput => GetObjectOutput = read::get, "s3:GetObject";
    head_object: HeadObjectInput => HeadObjectOutput = read::head, "s3:GetObject";
    get_object_attributes: GetObjectAttributesInput => GetObjectAttributesOutput = object_attributes::attributes, "s3:GetObjectAttributes";
    restore_object: RestoreObjectInput => RestoreObjectOutput
        = restore::restore, "s3:RestoreObject";
    copy_object: CopyObjectInput => CopyObjectOutput = copy::copy, "s3:PutObject";
    delete_object: DeleteObjectInput => DeleteObjectOutput = delete::one, "s3:DeleteObject";
    delete_objects: DeleteObjectsInput => DeleteObjectsOutput = delete::many, "s3:DeleteObject";

    list_objects: ListObjectsInput => ListObjectsOutput = list::version_1, "s3:ListBucket";
    list_objects_v2: ListObjectsV2Input => ListObjectsV2Output = list::version_2, "s3:ListBucket";
    list_object_versions: ListObjectVersionsInput => ListObjectVersionsOutput = list::versions, "s3:ListBucketVersions";

    create_multipart_upload: CreateMultipartUploadInput => CreateMultipartUploadOutput = multipart::create, "s3:PutObject";
    complete_multipart_upload: CompleteMultipartUploadInput => CompleteMultipartUploadOutput = multipart::complete, "s3:PutObject";
    abort_multipart_upload: AbortMultipartUploadInput => AbortMultipartUploadOutput = multipart::abort, "s3:AbortMultipartUpload";
    list_multipart_uploads: ListMultipartUploadsInput => ListMultipartUploadsOutput = multipart::list, "s3:ListBucketMultipartUploads";
    upload_part: UploadPartInput => UploadPartOutput = parts::upload, "s3:PutObject";
    upload_part_copy: UploadPartCopyInput => UploadPartCopyOutput = parts::copy, "s3:PutObject";
    list_parts: ListPartsInput => ListPartsOutput = parts::list, "s3:ListMultipartUploadParts";

    get_bucket_acl: GetBucketAclInput => GetBucketAclOutput = acl::of_bucket, "s3:GetBucketAcl";
    put_bucket_acl: PutBucketAclInput => PutBucketAclOutput = acl::put_on_bucket, "s3:PutBucketAcl";
    get_object_acl: GetObjectAclInput => GetObjectAclOutput = acl::of_object, "s3:GetObjectAcl";
    put_object_acl: PutObjectAclInput => PutObjectAclOutput = acl::put_on_object, "s3:PutObjectAcl";
    get_bucket_policy: GetBucketPolicyInput => GetBucketPolicyOutput = policy::get, "s3:GetBucketPolicy";
    get_bucket_policy_status: GetBucketPolicyStatusInput => GetBucketPolicyStatusOutput = policy::status, "s3:GetBucketPolicyStatus";
    put_bucket_policy: PutBucketPolicyInput => PutBucketPolicyOutput = policy::put, "s3:PutBucketPolicy";
    delete_bucket_policy: DeleteBucketPolicyInput => DeleteBucketPolicyOutput = settings::remove_policy, "s3:DeleteBucketPolicy";
    get_public_access_block: GetPublicAccessBlockInput => GetPublicAccessBlockOutput = public_access::get_block, "s3:GetBucketPublicAccessBlock";
    put_public_access_block: PutPublicAccessBlockInput => PutPublicAccessBlockOutput = public_access::put_block, "s3:PutBucketPublicAccessBlock";
    delete_public_access_block: DeletePublicAccessBlockInput => DeletePublicAccessBlockOutput = settings::remove_block, "s3:PutBucketPublicAccessBlock";
    get_bucket_ownership_controls: GetBucketOwnershipControlsInput => GetBucketOwnershipControlsOutput = public_access::get_ownership, "s3:GetBucketOwnershipControls";
    put_bucket_ownership_controls: PutBucketOwnershipControlsInput => PutBucketOwnershipControlsOutput = public_access::put_ownership, "s3:PutBucketOwnershipControls";
    delete_bucket_ownership_controls: DeleteBucketOwnershipControlsInput => DeleteBucketOwnershipControlsOutput = settings::remove_ownership, "s3:PutBucketOwnershipControls";
    get_bucket_tagging: GetBucketTaggingInput => GetBucketTaggingOutput = tagging::of_bucket, "s3:GetBucketTagging";
    put_bucket_tagging: PutBucketTaggingInput => PutBucketTaggingOutput = tagging::put_on_bucket, "s3:PutBucketTagging";
    delete_bucket_tagging: DeleteBucketTaggingInput => DeleteBucketTaggingOutput = settings::remove_tags, "s3:PutBucketTagging";
    get_object_tagging: GetObjectTaggingInput => GetObjectTaggingOutput = tagging::of_object, "s3:GetObjectTagging";
    put_object_tagging: PutObjectTaggingInput => PutObjectTaggingOutput = tagging::put_on_object, "s3:PutObjectTagging";
    delete_object_tagging: DeleteObjectTaggingInput => DeleteObjectTaggingOutput = tagging::remove_from_object, "s3:DeleteObjectTagging";
    get_bucket_encryption: GetBucketEncryptionInput => GetBucketEncryptionOutput
        = encryption::get, "s3:GetEncryptionConfiguration";
    put_bucket_encryption: PutBucketEncryptionInput => PutBucketEncryptionOutput
        = encryption::put, "s3:PutEncryptionConfiguration";
    delete_bucket_encryption: DeleteBucketEncryptionInput => DeleteBucketEncryptionOutput
        = encryption::delete, "s3:PutEncryptionConfiguration";
    get_bucket_cors: GetBucketCorsInput => GetBucketCorsOutput = cors::get, "s3:GetBucketCORS";
    put_bucket_cors: PutBucketCorsInput => PutBucketCorsOutput = cors::put, "s3:PutBucketCORS";
    delete_bucket_cors: DeleteBucketCorsInput => DeleteBucketCorsOutput = settings::remove_cors, "s3:PutBucketCORS";
    get_bucket_website: GetBucketWebsiteInput => GetBucketWebsiteOutput
        = website::get, "s3:GetBucketWebsite";
    put_bucket_website: PutBucketWebsiteInput => PutBucketWebsiteOutput
        = website::put, "s3:PutBucketWebsite";
    delete_bucket_website: DeleteBucketWebsiteInput => DeleteBucketWebsiteOutput
        = settings::remove_website, "s3:DeleteBucketWebsite";
    get_bucket_lifecycle_configuration: GetBucketLifecycleConfigurationInput => GetBucketLifecycleConfigurationOutput = lifecycle::get, "s3:GetLifecycleConfiguration";
    put_bucket_lifecycle_configuration: PutBucketLifecycleConfigurationInput => PutBucketLifecycleConfigurationOutput = lifecycle::put, "s3:PutLifecycleConfiguration";
    delete_bucket_lifecycle: DeleteBucketLifecycleInput => DeleteBucketLifecycleOutput = settings::remove_lifecycle, "s3:PutLifecycleConfiguration";

    get_bucket_versioning: GetBucketVersioningInput => GetBucketVersioningOutput
        = versioning::get, "s3:GetBucketVersioning";
    put_bucket_versioning: PutBucketVersioningInput => PutBucketVersioningOutput
        = versioning::put, "s3:PutBucketVersioning";

    get_bucket_logging: GetBucketLoggingInput => GetBucketLoggingOutput = unconfigured::logging, "s3:GetBucketLogging";
    get_bucket_notification_configuration
        : GetBucketNotificationConfigurationInput => GetBucketNotificationConfigurationOutput
        = notification::get, "s3:GetBucketNotification";
    get_bucket_request_payment: GetBucketRequestPaymentInput => GetBucketRequestPaymentOutput = unconfigured::request_payment, "s3:GetBucketRequestPayment";
    get_bucket_accelerate_configuration: GetBucketAccelerateConfigurationInput => GetBucketAccelerateConfigurationOutput = unconfigured::accelerate, "s3:GetAccelerateConfiguration";
    get_bucket_replication: GetBucketReplicationInput => GetBucketReplicationOutput
        = replication::get, "s3:GetReplicationConfiguration";
    put_bucket_replication: PutBucketReplicationInput => PutBucketReplicationOutput
        = replication::put, "s3:PutReplicationConfiguration";

    get_object_lock_configuration
        : GetObjectLockConfigurationInput => GetObjectLockConfigurationOutput
        = object_lock::bucket::get, "s3:GetBucketObjectLockConfiguration";
    put_object_lock_configuration
        : PutObjectLockConfigurationInput => PutObjectLockConfigurationOutput
        = object_lock::bucket::put, "s3:PutBucketObjectLockConfiguration";
    get_object_retention: GetObjectRetentionInput => GetObjectRetentionOutput
        = object_lock::version::get_retention, "s3:GetObjectRetention";
    put_object_retention: PutObjectRetentionInput => PutObjectRetentionOutput
        = object_lock::version::put_retention, "s3:PutObjectRetention";
    get_object_legal_hold: GetObjectLegalHoldInput => GetObjectLegalHoldOutput
        = object_lock::version::get_legal_hold, "s3:GetObjectLegalHold";
    put_object_legal_hold: PutObjectLegalHoldInput => PutObjectLegalHoldOutput
        = object_lock::version::put_legal_hold, "s3:PutObjectLegalHold";

    put_bucket_logging: PutBucketLoggingInput => PutBucketLoggingOutput
        = unconfigured::no_logging, "s3:PutBucketLogging";
    put_bucket_notification_configuration
        : PutBucketNotificationConfigurationInput => PutBucketNotificationConfigurationOutput
        = notification::put, "s3:PutBucketNotification";
    put_bucket_request_payment: PutBucketRequestPaymentInput => PutBucketRequestPaymentOutput
        = unconfigured::owner_pays, "s3:PutBucketRequestPayment";

    delete_bucket_replication: DeleteBucketReplicationInput => DeleteBucketReplicationOutput
        = replication::delete, "s3:PutReplicationConfiguration";

    get_bucket_analytics_configuration: GetBucketAnalyticsConfigurationInput => GetBucketAnalyticsConfigurationOutput = unconfigured::analytics, "s3:GetAnalyticsConfiguration";
    list_bucket_analytics_configurations: ListBucketAnalyticsConfigurationsInput => ListBucketAnalyticsConfigurationsOutput = unconfigured::all_analytics, "s3:GetAnalyticsConfiguration";
    delete_bucket_analytics_configuration: DeleteBucketAnalyticsConfigurationInput => DeleteBucketAnalyticsConfigurationOutput = unconfigured::no_analytics, "s3:PutAnalyticsConfiguration";
    get_bucket_intelligent_tiering_configuration: GetBucketIntelligentTieringConfigurationInput => GetBucketIntelligentTieringConfigurationOutput = unconfigured::tiering, "s3:GetIntelligentTieringConfiguration";
    list_bucket_intelligent_tiering_configurations: ListBucketIntelligentTieringConfigurationsInput => ListBucketIntelligentTieringConfigurationsOutput = unconfigured::all_tiering, "s3:GetIntelligentTieringConfiguration";
    delete_bucket_intelligent_tiering_configuration: DeleteBucketIntelligentTieringConfigurationInput => DeleteBucketIntelligentTieringConfigurationOutput = unconfigured::no_tiering, "s3:PutIntelligentTieringConfiguration";
    get_bucket_inventory_configuration: GetBucketInventoryConfigurationInput => GetBucketInventoryConfigurationOutput = unconfigured::inventory, "s3:GetInventoryConfiguration";
    list_bucket_inventory_configurations: ListBucketInventoryConfigurationsInput => ListBucketInventoryConfigurationsOutput = unconfigured::all_inventory, "s3:GetInventoryConfiguration";
    delete_bucket_inventory_configuration: DeleteBucketInventoryConfigurationInput => DeleteBucketInventoryConfigurationOutput = unconfigured::no_inventory, "s3:PutInventoryConfiguration";
    get_bucket_metrics_configuration: GetBucketMetricsConfigurationInput => GetBucketMetricsConfigurationOutput = unconfigured::metrics, "s3:GetMetricsConfiguration";
    list_bucket_metrics_configurations: ListBucketMetricsConfigurationsInput => ListBucketMetricsConfigurationsOutput = unconfigured::all_metrics, "s3:GetMetricsConfiguration";
    delete_bucket_metrics_configuration: DeleteBucketMetricsConfigurationInput => DeleteBucketMetricsConfigurationOutput = unconfigured::no_metrics, "s3:PutMetricsConfiguration";
}
