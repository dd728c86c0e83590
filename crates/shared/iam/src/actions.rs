//! The actions that policies can name.
//!
//! An action that is not in the table is denied to everybody, including root. A new operation must
//! therefore be added here first, and an omission shows as soon as the operation is tried.
//!
//! The table also lists actions that Holdfast does not serve, so that it accepts the policies that
//! AWS and MinIO accept and still catches a misspelt name. Sources: AWS's service authorization
//! reference for S3, STS and KMS, and `policy/` in minio/pkg. `s3:FetchModel` and
//! `s3:ReadPrivateModel` are Holdfast's own actions, for the model hub.

use std::sync::LazyLock;

use crate::pattern::{Pattern, PatternSyntax};

/// The text that precedes a KMS key's name in the resource of a request.
pub const KEY_ARN_PREFIX: &str = "arn:minio:kms:::";

/// The kind of resource that an action applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceKind {
    /// `arn:aws:s3:::bucket/key`
    Object,
    /// `arn:aws:s3:::bucket`
    Bucket,
    /// S3 as a whole: `arn:aws:s3:::*`
    Service,
    /// A KMS key: `arn:minio:kms:::name`. A statement may omit the resource.
    Key,
    /// The cluster and its users. Statements name no resource for it.
    Cluster,
}

/// One known action.
#[derive(Debug)]
pub struct Action {
    /// The full name, such as `s3:GetObject`.
    pub name: String,
    /// The kind of resource that the action applies to.
    pub scope: ResourceKind,
    lower: String,
    number: usize,
}

impl Action {
    /// Whether the action changes the settings of an existing bucket, or deletes the bucket.
    pub(crate) fn changes_bucket(&self) -> bool {
        let harmless = ["s3:Get", "s3:Head", "s3:List"];
        self.scope == ResourceKind::Bucket
            && self.name != "s3:CreateBucket"
            && !harmless.iter().any(|start| self.name.starts_with(start))
    }
}

const TABLE: [(&str, ResourceKind, &str); 6] = [
    (
        "s3",
        ResourceKind::Object,
        "AbortMultipartUpload BypassGovernanceRetention DeleteObject DeleteObjectAnnotation
         DeleteObjectTagging DeleteObjectVersion DeleteObjectVersionAnnotation
         DeleteObjectVersionTagging GetObject GetObjectAcl GetObjectAnnotation GetObjectAttributes
         GetObjectLegalHold GetObjectRetention GetObjectTagging GetObjectTorrent GetObjectVersion
         GetObjectVersionAcl GetObjectVersionAnnotation GetObjectVersionAnnotationForReplication
         GetObjectVersionAttributes GetObjectVersionForReplication GetObjectVersionTagging
         GetObjectVersionTorrent InitiateReplication ListMultipartUploadParts
         ListObjectAnnotations ListObjectVersionAnnotations ObjectOwnerOverrideToBucketOwner
         PutObject PutObjectAcl PutObjectAnnotation PutObjectFanOut PutObjectLegalHold
         PutObjectRetention PutObjectTagging PutObjectVersionAcl PutObjectVersionAnnotation
         PutObjectVersionTagging ReplicateDelete ReplicateObject ReplicateObjectAnnotation
         ReplicateTags RestoreObject UpdateObjectEncryption FetchModel ReadPrivateModel",
    ),
    (
        "s3",
        ResourceKind::Bucket,
        "AllowVendedLogDeliveryForResource CreateBucket CreateBucketMetadataTableConfiguration
         DeleteBucket DeleteBucketCors DeleteBucketMetadataTableConfiguration DeleteBucketPolicy
         DeleteBucketWebsite ForceDeleteBucket GetAccelerateConfiguration
         GetAnalyticsConfiguration GetBucketAbac GetBucketAcl GetBucketCORS GetBucketLocation
         GetBucketLogging GetBucketMetadataTableConfiguration GetBucketNotification
         GetBucketObjectLockConfiguration GetBucketOwnershipControls GetBucketPolicy
         GetBucketPolicyStatus GetBucketPublicAccessBlock GetBucketQOS GetBucketRequestPayment
         GetBucketTagging GetBucketVersioning GetBucketWebsite GetEncryptionConfiguration
         GetIntelligentTieringConfiguration GetInventoryConfiguration GetLifecycleConfiguration
         GetMetricsConfiguration GetReplicationConfiguration HeadBucket ListBucket
         ListBucketMultipartUploads ListBucketVersions ListenBucketNotification PauseReplication
         PutAccelerateConfiguration PutAnalyticsConfiguration PutBucketAbac PutBucketAcl
         PutBucketCORS PutBucketLogging PutBucketNotification PutBucketObjectLockConfiguration
         PutBucketOwnershipControls PutBucketPolicy PutBucketPublicAccessBlock PutBucketQOS
         PutBucketRequestPayment PutBucketTagging PutBucketVersioning PutBucketWebsite
         PutEncryptionConfiguration PutIntelligentTieringConfiguration PutInventoryConfiguration
         PutLifecycleConfiguration PutMetricsConfiguration PutReplicationConfiguration
         ResetBucketReplicationState UpdateBucketMetadataAnnotationTableConfiguration
         UpdateBucketMetadataInventoryTableConfiguration
         UpdateBucketMetadataJournalTableConfiguration",
    ),
    (
        "s3",
        ResourceKind::Service,
        "AssociateAccessGrantsIdentityCenter CreateAccessGrant CreateAccessGrantsInstance
         CreateAccessGrantsLocation CreateAccessPoint CreateAccessPointForObjectLambda CreateJob
         CreateMultiRegionAccessPoint CreateStorageLensGroup DeleteAccessGrant
         DeleteAccessGrantsInstance DeleteAccessGrantsInstanceResourcePolicy
         DeleteAccessGrantsLocation DeleteAccessPoint DeleteAccessPointForObjectLambda
         DeleteAccessPointPolicy DeleteAccessPointPolicyForObjectLambda DeleteJobTagging
         DeleteMultiRegionAccessPoint DeleteStorageLensConfiguration
         DeleteStorageLensConfigurationTagging DeleteStorageLensGroup DescribeJob
         DescribeMultiRegionAccessPointOperation DissociateAccessGrantsIdentityCenter
         GetAccessGrant GetAccessGrantsInstance GetAccessGrantsInstanceForPrefix
         GetAccessGrantsInstanceResourcePolicy GetAccessGrantsLocation GetAccessPoint
         GetAccessPointConfigurationForObjectLambda GetAccessPointForObjectLambda
         GetAccessPointPolicy GetAccessPointPolicyForObjectLambda GetAccessPointPolicyStatus
         GetAccessPointPolicyStatusForObjectLambda GetAccountPublicAccessBlock GetDataAccess
         GetJobTagging GetMultiRegionAccessPoint GetMultiRegionAccessPointPolicy
         GetMultiRegionAccessPointPolicyStatus GetMultiRegionAccessPointRoutes
         GetStorageLensConfiguration GetStorageLensConfigurationTagging GetStorageLensDashboard
         GetStorageLensGroup ListAccessGrants ListAccessGrantsInstances ListAccessGrantsLocations
         ListAccessPoints ListAccessPointsForObjectLambda ListAllMyBuckets ListCallerAccessGrants
         ListenNotification ListJobs ListMultiRegionAccessPoints ListStorageLensConfigurations
         ListStorageLensGroups ListTagsForResource PutAccessGrantsInstanceResourcePolicy
         PutAccessPointConfigurationForObjectLambda PutAccessPointPolicy
         PutAccessPointPolicyForObjectLambda PutAccessPointPublicAccessBlock
         PutAccountPublicAccessBlock PutJobTagging PutMultiRegionAccessPointPolicy
         PutStorageLensConfiguration PutStorageLensConfigurationTagging
         SubmitMultiRegionAccessPointRoutes TagResource UntagResource UpdateAccessGrantsLocation
         UpdateJobPriority UpdateJobStatus UpdateStorageLensGroup",
    ),
    (
        "admin",
        ResourceKind::Cluster,
        "AddUserToGroup AttachUserOrGroupPolicy BandwidthMonitor CancelBatchJob ChangeMyPassword
         ClusterInfo ConfigUpdate ConsoleLog CreatePolicy CreateServiceAccount CreateUser
         DataUsageInfo Decommission DeletePolicy DeleteUser DeltaSharing DeltaSharingCreateShare
         DeltaSharingCreateToken DeltaSharingDeleteShare DeltaSharingDeleteToken
         DeltaSharingGetShare DeltaSharingListShares DeltaSharingListTokens
         DeltaSharingUpdateShare DescribeBatchJob DisableGroup DisableUser DistJobStatus DriveInfo
         DriveList EnableGroup EnableUser ExportBucketMetadata ExportIAM ForceUnlock
         GenerateBatchJob GetBucketCompression GetBucketQuota GetBucketTarget GetGroup GetPolicy
         GetUser Heal ImportBucketMetadata ImportIAM InspectData InventoryControl KMSBackup
         KMSCreateKey KMSEnable KMSKeyRotate KMSKeyStatus KMSRestore LicenseInfo ListBatchJobs
         ListGroups ListServiceAccounts ListTemporaryAccounts ListTier ListUserPolicies ListUsers
         NodeInfo NodeList OBDInfo PoolInfo PoolList Profiling Prometheus ReadAlerts ReadAPILogs
         ReadAuditLogs ReadErrorLogs Rebalance RemoveServiceAccount RemoveUserFromGroup
         ReplicationDiff ServerInfo ServerTrace ServerUpdate ServiceCordon ServiceFreeze
         ServiceRestart ServiceStop SetBucketCompression SetBucketQuota SetBucketTarget SetInfo
         SetTier SiteReplicationAdd SiteReplicationDisable SiteReplicationInfo
         SiteReplicationOperation SiteReplicationRemove SiteReplicationResync StartBatchJob
         StorageInfo TablesReplicationAdd TablesReplicationCatalogAdmin TablesReplicationInfo
         TablesReplicationRemove TablesReplicationStartFailover TopLocksInfo
         UpdatePolicyAssociation UpdateServiceAccount",
    ),
    (
        "kms",
        ResourceKind::Key,
        "API AssignPolicy AuditLog CancelKeyDeletion ConnectCustomKeyStore CreateAlias
         CreateCustomKeyStore CreateGrant CreateKey Decapsulate Decrypt DeleteAlias
         DeleteCustomKeyStore DeleteIdentity DeleteImportedKeyMaterial DeleteKey DeletePolicy
         DeriveSharedSecret DescribeCustomKeyStores DescribeIdentity DescribeKey DescribePolicy
         DescribeSelfIdentity DisableKey DisableKeyRotation DisconnectCustomKeyStore Enable
         EnableKey EnableKeyRotation Encapsulate Encrypt ErrorLog GenerateDataKey
         GenerateDataKeyPair GenerateDataKeyPairWithoutPlaintext GenerateDataKeyWithoutPlaintext
         GenerateMac GenerateRandom GetKeyLastUsage GetKeyPolicy GetKeyRotationStatus
         GetParametersForImport GetPolicy GetPublicKey ImportKey ImportKeyMaterial KeyRotate
         KeyStatus ListAliases ListGrants ListIdentities ListKeyPolicies ListKeyRotations ListKeys
         ListPolicies ListResourceTags ListRetirableGrants Metrics PutKeyPolicy ReEncryptFrom
         ReEncryptTo ReplicateKey RetireGrant RevokeGrant RotateKeyOnDemand ScheduleKeyDeletion
         SetPolicy Sign Status SynchronizeMultiRegionKey TagResource UntagResource UpdateAlias
         UpdateCustomKeyStore UpdateKeyDescription UpdatePrimaryRegion Verify VerifyMac Version",
    ),
    (
        "sts",
        ResourceKind::Cluster,
        "AssumeRole AssumeRoleLDAPIdentity AssumeRoleWithCertificate
         AssumeRoleWithClientCertificate AssumeRoleWithClientGrants AssumeRoleWithCustomToken
         AssumeRoleWithLDAPIdentity AssumeRoleWithSAML AssumeRoleWithWebIdentity AssumeRoot
         DecodeAuthorizationMessage GetAccessKeyInfo GetCallerIdentity GetDelegatedAccessToken
         GetFederationToken GetServiceBearerToken GetSessionToken GetWebIdentityToken SetContext
         SetSourceIdentity TagGetWebIdentityToken TagSession",
    ),
];

/// Sorted by name, ignoring case.
static ACTIONS: LazyLock<Vec<Action>> = LazyLock::new(|| {
    let rows = TABLE.iter().flat_map(|&(service, scope, names)| {
        names.split_whitespace().map(move |name| {
            let name = format!("{service}:{name}");
            Action { lower: name.to_ascii_lowercase(), name, scope, number: 0 }
        })
    });
    let mut rows: Vec<Action> = rows.collect();
    assert!(rows.len() <= ActionSet::SIZE, "an ActionSet cannot hold {} actions", rows.len());
    rows.sort_by(|one, other| one.lower.cmp(&other.lower));
    rows.iter_mut().zip(0..).for_each(|(row, number)| row.number = number);
    rows
});

/// All actions, in order of their names.
#[must_use]
pub fn all() -> &'static [Action] {
    &ACTIONS
}

/// Finds an action by name, ignoring case.
#[must_use]
pub fn find(name: &str) -> Option<&'static Action> {
    let lower = name.to_ascii_lowercase();
    let at = ACTIONS.binary_search_by(|action| action.lower.cmp(&lower)).ok()?;
    Some(&ACTIONS[at])
}

/// The actions that match a pattern such as `s3:Get*`.
pub(crate) fn matching_actions(text: &str) -> impl Iterator<Item = &'static Action> + use<> {
    let lower = text.to_ascii_lowercase();
    let prefix = lower.split(['*', '?']).next().unwrap_or_default();
    let rows = &ACTIONS[ACTIONS.partition_point(|action| action.lower.as_str() < prefix)..];
    let rows = &rows[..rows.partition_point(|action| action.lower.starts_with(prefix))];
    let is_prefix = lower.strip_prefix(prefix) == Some("*");
    let signs = PatternSyntax { wild: true, variables: false };
    let pattern = (!is_prefix).then(|| Pattern::new(&lower, signs));
    rows.iter().filter(move |action| {
        pattern.as_ref().is_none_or(|pattern| pattern.covers_plain(&action.lower))
    })
}

/// Whether [`matching_actions`] has to compare a text with many actions. That is the case if the
/// text has any wildcard other than one final `*`.
pub(crate) fn needs_search(text: &str) -> bool {
    text.strip_suffix('*').unwrap_or(text).contains(['*', '?'])
}

/// Whether the table has actions of this service.
pub(crate) fn has_service(name: &str) -> bool {
    TABLE.iter().any(|(known, ..)| known.eq_ignore_ascii_case(name))
}

/// Whether `text` names actions of a service that is not in the table, such as
/// `cloudfront:CreateInvalidation`. No request needs such an action.
pub(crate) fn is_foreign_action(text: &str) -> bool {
    let Some((service, name)) = text.split_once(':') else { return false };
    let has_only = |text: &str, signs: &[char]| {
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(&c))
    };
    !has_service(service) && has_only(service, &['-']) && has_only(name, &['*', '?'])
}

/// A set of actions, with one bit for each.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ActionSet([u64; ActionSet::WORDS]);

impl ActionSet {
    const WORDS: usize = 8;
    const SIZE: usize = Self::WORDS * 64;

    pub fn insert(&mut self, action: &Action) {
        self.0[action.number / 64] |= 1 << (action.number % 64);
    }

    pub const fn has(&self, action: &Action) -> bool {
        self.0[action.number / 64] >> (action.number % 64) & 1 == 1
    }

    /// The complement of the set.
    pub fn others(self) -> Self {
        Self(self.0.map(|word| !word))
    }
}
