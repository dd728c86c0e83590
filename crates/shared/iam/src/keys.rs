//! The condition keys that policies can use, both in conditions and as variables.
//!
//! Sources: IAM's global condition keys, the condition keys of Amazon S3, and MinIO's
//! documentation.

use std::{collections::HashSet, sync::LazyLock};

use crate::{
    Dialect,
    error::{PolicyError, PolicyFlaw, hint},
};

/// The keys that Holdfast sets for the requests they apply to. `KEY` stands for any tag key.
const SUPPORTED_KEYS: &str = "
    aws:CurrentTime aws:EpochTime aws:groups aws:MultiFactorAuthPresent aws:PrincipalAccount
    aws:PrincipalArn aws:PrincipalIsAWSService aws:PrincipalType aws:Referer aws:RequestedRegion
    aws:ResourceAccount aws:SecureTransport aws:SourceIp aws:TokenIssueTime aws:UserAgent aws:userid aws:username
    aws:ViaAWSService

    s3:authType s3:delimiter s3:ExistingObjectTag/KEY s3:if-match s3:if-none-match s3:max-keys
    s3:object-lock-legal-hold s3:object-lock-mode s3:object-lock-retain-until-date
    s3:object-lock-remaining-retention-days
    s3:ObjectCreationOperation s3:prefix s3:RequestObjectTag/KEY s3:RequestObjectTagKeys
    s3:ResourceAccount s3:signatureAge s3:signatureversion s3:VersionId s3:x-amz-acl
    s3:x-amz-content-sha256 s3:x-amz-copy-source s3:x-amz-grant-full-control s3:x-amz-grant-read
    s3:x-amz-grant-read-acp s3:x-amz-grant-write s3:x-amz-grant-write-acp
    s3:x-amz-metadata-directive s3:x-amz-object-ownership s3:x-amz-server-side-encryption
    s3:x-amz-server-side-encryption-aws-kms-key-id
    s3:x-amz-server-side-encryption-customer-algorithm s3:x-amz-storage-class
    s3:x-amz-website-redirect-location

    jwt:address jwt:aud jwt:birthdate jwt:client_id jwt:email jwt:family_name jwt:gender
    jwt:given_name jwt:groups jwt:iss jwt:jti jwt:middle_name jwt:name jwt:nickname
    jwt:phone_number jwt:picture jwt:preferred_username jwt:profile jwt:scope jwt:sub jwt:upn
    jwt:website

    ldap:groups ldap:user ldap:username

    sts:DurationSeconds svc:DurationSeconds";

/// AWS's keys that Holdfast never sets. A new policy must not use them, because its Deny or Allow
/// could silently have no effect. A stored policy is evaluated as for a request without the key.
const UNSUPPORTED_KEYS: &str = "
    aws:AssumedRoot aws:CalledVia aws:CalledViaFirst aws:CalledViaLast aws:ChatbotSourceArn
    aws:Ec2InstanceSourcePrivateIPv4 aws:Ec2InstanceSourceVpc aws:FederatedProvider
    aws:MultiFactorAuthAge aws:PrincipalOrgID aws:PrincipalOrgPaths aws:PrincipalServiceName
    aws:PrincipalServiceNamesList aws:PrincipalTag/KEY aws:RequestTag/KEY
    aws:ResourceOrgID aws:ResourceOrgPaths aws:ResourceTag/KEY aws:SourceAccount aws:SourceArn
    aws:SourceIdentity aws:SourceOrgID aws:SourceOrgPaths aws:SourceOwner aws:SourceVpc
    aws:SourceVpcArn aws:SourceVpce aws:TagKeys aws:VpceAccount aws:VpceOrgID aws:VpceOrgPaths
    aws:VpcSourceIp

    s3:AccessGrantsInstanceArn s3:AccessPointNetworkOrigin s3:AccessPointTag/KEY s3:BucketTag/KEY
    s3:DataAccessPointAccount s3:DataAccessPointArn s3:destinationRegion s3:ExistingJobOperation
    s3:ExistingJobPriority s3:InventoryAccessibleOptionalFields s3:isReplicationPauseRequest
    s3:JobSuspendedCause s3:LocationConstraint
    s3:RequestJobOperation s3:RequestJobPriority s3:TlsVersion";

/// The one key of `UNSUPPORTED_KEYS` that new policies in MinIO's dialect may use.
const OF_MINIO: &str = "s3:locationconstraint";

/// The keys of `SUPPORTED_KEYS` and `UNSUPPORTED_KEYS`, in lower case.
static KNOWN: LazyLock<HashSet<String>> = LazyLock::new(|| {
    let known = all().chain(UNSUPPORTED_KEYS.split_whitespace());
    known.map(str::to_ascii_lowercase).collect()
});

/// The keys that Holdfast sets, and that new policies can therefore use.
pub fn all() -> impl Iterator<Item = &'static str> {
    SUPPORTED_KEYS.split_whitespace()
}

/// Rejects an unknown key. The comparison ignores case.
pub(crate) fn check(key: &str) -> Result<(), PolicyError> {
    if KNOWN.contains(&name_of(key)) {
        return Ok(());
    }
    let nearest = hint(key, all());
    Err(PolicyError::new(
        PolicyFlaw::ConditionKey,
        format!("unknown condition key {key:?}{nearest}"),
    ))
}

/// Like [`check`], for a new policy: also rejects the keys that Holdfast never sets.
pub(crate) fn check_new(key: &str, dialect: Dialect) -> Result<(), PolicyError> {
    let name = name_of(key);
    if dialect == Dialect::Minio && name == OF_MINIO {
        return Ok(());
    }
    let mut elsewhere = UNSUPPORTED_KEYS.split_whitespace();
    match elsewhere.find(|known| known.eq_ignore_ascii_case(&name)) {
        None => check(key),
        Some(known) => {
            let detail = format!(
                "the condition key {known:?} is not supported: Holdfast never sets it; remove it"
            );
            Err(PolicyError::new(PolicyFlaw::ConditionKey, detail))
        }
    }
}

/// The form in which `KNOWN` lists a key: in lower case, with `key` in place of a tag key.
fn name_of(key: &str) -> String {
    let lower = key.to_ascii_lowercase();
    match lower.split_once('/') {
        Some((name, tag)) if !tag.is_empty() => format!("{name}/key"),
        _ => lower,
    }
}
