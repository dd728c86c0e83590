//! The actions that policies can name.
//!
//! Requests are judged by these names. What has no row here is refused to everybody, root included: a new operation
//! begins with a row, and one that was forgotten is found by the first who tries it.
//!
//! Sources: the actions of Amazon S3, of AWS STS, and what MinIO documents besides.

use std::{slice, sync::LazyLock};

use crate::pattern::{Pattern, Signs};

/// What an action is done to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceKind {
    /// `arn:aws:s3:::bucket/key`
    Object,
    /// `arn:aws:s3:::bucket`
    Bucket,
    /// S3 as a whole: `arn:aws:s3:::*`
    Service,
    /// Keys of the key management: `arn:minio:kms:::name`. Statements may leave them out.
    Key,
    /// The cluster and its users. Statements name no resource for it.
    Cluster,
}

/// A row of the table.
#[derive(Debug)]
pub struct Action {
    /// `s3:GetObject`
    pub name: String,
    /// What it is done to.
    pub scope: ResourceKind,
    lower: String,
    number: usize,
}

const TABLE: [(&str, ResourceKind, &str); 6] = [
    (
        "s3",
        ResourceKind::Object,
        "AbortMultipartUpload BypassGovernanceRetention DeleteObject DeleteObjectTagging
         DeleteObjectVersion DeleteObjectVersionTagging GetObject GetObjectAcl GetObjectAttributes
         GetObjectLegalHold GetObjectRetention GetObjectTagging GetObjectTorrent GetObjectVersion
         GetObjectVersionAcl GetObjectVersionAttributes GetObjectVersionForReplication
         GetObjectVersionTagging GetObjectVersionTorrent InitiateReplication
         ListMultipartUploadParts ObjectOwnerOverrideToBucketOwner PutObject PutObjectAcl
         PutObjectFanOut PutObjectLegalHold PutObjectRetention PutObjectTagging PutObjectVersionAcl
         PutObjectVersionTagging ReplicateDelete ReplicateObject ReplicateTags RestoreObject
         UpdateObjectEncryption",
    ),
    (
        "s3",
        ResourceKind::Bucket,
        "CreateBucket CreateBucketMetadataTableConfiguration DeleteBucket
         DeleteBucketMetadataTableConfiguration DeleteBucketPolicy DeleteBucketWebsite
         ForceDeleteBucket GetAccelerateConfiguration GetAnalyticsConfiguration GetBucketAbac
         GetBucketAcl GetBucketCORS GetBucketLocation GetBucketLogging
         GetBucketMetadataTableConfiguration GetBucketNotification GetBucketObjectLockConfiguration
         GetBucketOwnershipControls GetBucketPolicy GetBucketPolicyStatus
         GetBucketPublicAccessBlock GetBucketRequestPayment GetBucketTagging GetBucketVersioning
         GetBucketWebsite GetEncryptionConfiguration GetIntelligentTieringConfiguration
         GetInventoryConfiguration GetLifecycleConfiguration GetMetricsConfiguration
         GetReplicationConfiguration HeadBucket ListBucket ListBucketMultipartUploads
         ListBucketVersions ListenBucketNotification PauseReplication PutAccelerateConfiguration
         PutAnalyticsConfiguration PutBucketAbac PutBucketAcl PutBucketCORS PutBucketLogging
         PutBucketNotification PutBucketObjectLockConfiguration PutBucketOwnershipControls
         PutBucketPolicy PutBucketPublicAccessBlock PutBucketRequestPayment PutBucketTagging
         PutBucketVersioning PutBucketWebsite PutEncryptionConfiguration
         PutIntelligentTieringConfiguration PutInventoryConfiguration PutLifecycleConfiguration
         PutMetricsConfiguration PutReplicationConfiguration ResetBucketReplicationState
         UpdateBucketMetadataInventoryTableConfiguration
         UpdateBucketMetadataJournalTableConfiguration",
    ),
    (
        "s3",
        ResourceKind::Service,
        "CreateAccessPoint CreateJob DeleteAccessPoint DeleteAccessPointPolicy DescribeJob
         GetAccessPoint GetAccessPointPolicy GetAccessPointPolicyStatus GetAccountPublicAccessBlock
         ListAccessPoints ListAllMyBuckets ListenNotification ListJobs ListTagsForResource
         PutAccessPointPolicy PutAccountPublicAccessBlock TagResource UntagResource
         UpdateJobPriority UpdateJobStatus",
    ),
    (
        "admin",
        ResourceKind::Cluster,
        "AddUserToGroup AttachUserOrGroupPolicy BandwidthMonitor CancelBatchJob ConfigUpdate
         ConsoleLog CreatePolicy CreateServiceAccount CreateUser DataUsageInfo Decommission
         DeletePolicy DeleteUser DescribeBatchJob DisableGroup DisableUser EnableGroup EnableUser
         ExportBucketMetadata ExportIAM ForceUnlock GetBucketQuota GetBucketTarget GetGroup
         GetPolicy GetUser Heal ImportBucketMetadata ImportIAM InspectData KMSCreateKey
         KMSKeyStatus ListBatchJobs ListGroups ListServiceAccounts ListTemporaryAccounts ListTier
         ListUserPolicies ListUsers OBDInfo Profiling Prometheus Rebalance RemoveServiceAccount
         RemoveUserFromGroup ReplicationDiff ServerInfo ServerTrace ServerUpdate ServiceFreeze
         ServiceRestart ServiceStop SetBucketQuota SetBucketTarget SetTier SiteReplicationAdd
         SiteReplicationDisable SiteReplicationInfo SiteReplicationOperation SiteReplicationRemove
         SiteReplicationResync StartBatchJob StorageInfo TopLocksInfo UpdatePolicyAssociation
         UpdateServiceAccount",
    ),
    (
        "kms",
        ResourceKind::Key,
        "API CreateKey Decrypt DeleteKey DescribeKey Encrypt GenerateDataKey ImportKey KeyStatus
         ListKeys Metrics Status Version",
    ),
    (
        "sts",
        ResourceKind::Cluster,
        "AssumeRole AssumeRoleWithCertificate AssumeRoleWithClientGrants AssumeRoleWithCustomToken
         AssumeRoleWithLDAPIdentity AssumeRoleWithSAML AssumeRoleWithWebIdentity GetCallerIdentity
         GetFederationToken GetSessionToken",
    ),
];

/// In order of their names, whatever the case.
static ACTIONS: LazyLock<Vec<Action>> = LazyLock::new(|| {
    let rows = TABLE.iter().flat_map(|&(service, scope, names)| {
        names.split_whitespace().map(move |name| {
            let name = format!("{service}:{name}");
            Action { lower: name.to_ascii_lowercase(), name, scope, number: 0 }
        })
    });
    let mut rows: Vec<Action> = rows.collect();
    assert!(rows.len() <= ActionSet::SIZE, "a set has no room for {} actions", rows.len());
    rows.sort_by(|one, other| one.lower.cmp(&other.lower));
    rows.iter_mut().zip(0..).for_each(|(row, number)| row.number = number);
    rows
});

/// All actions, in order of their names.
#[must_use]
pub fn all() -> &'static [Action] {
    &ACTIONS
}

/// The action of a name, in any case.
#[must_use]
pub fn find(name: &str) -> Option<&'static Action> {
    let lower = name.to_ascii_lowercase();
    let at = ACTIONS.binary_search_by(|action| action.lower.cmp(&lower)).ok()?;
    Some(&ACTIONS[at])
}

/// The actions that a policy means by `s3:Get*`.
pub(crate) fn meant_by(text: &str) -> impl Iterator<Item = &'static Action> {
    let rows = match find(text) {
        Some(action) => slice::from_ref(action),
        None => ACTIONS.as_slice(),
    };
    let signs = Signs { wild: true, variables: false };
    let pattern = Pattern::new(&text.to_ascii_lowercase(), signs);
    rows.iter().filter(move |action| pattern.covers_plain(&action.lower))
}

/// Whether a service has actions here.
pub(crate) fn has_service(name: &str) -> bool {
    TABLE.iter().any(|(known, ..)| known.eq_ignore_ascii_case(name))
}

/// Whether a text names actions of a service that is not here, as `cloudfront:CreateInvalidation` does. Nobody asks for them.
pub(crate) fn are_elsewhere(text: &str) -> bool {
    let Some((service, name)) = text.split_once(':') else { return false };
    let has_only = |text: &str, signs: &[char]| {
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(&c))
    };
    !has_service(service) && has_only(service, &['-']) && has_only(name, &['*', '?'])
}

/// Some of the actions.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ActionSet([u64; ActionSet::WORDS]);

impl ActionSet {
    const WORDS: usize = 5;
    const SIZE: usize = Self::WORDS * 64;

    pub fn insert(&mut self, action: &Action) {
        self.0[action.number / 64] |= 1 << (action.number % 64);
    }

    pub const fn has(&self, action: &Action) -> bool {
        self.0[action.number / 64] >> (action.number % 64) & 1 == 1
    }

    /// All others.
    pub fn others(self) -> Self {
        Self(self.0.map(|word| !word))
    }
}
