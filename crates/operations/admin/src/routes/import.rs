//! The requests of `adminctl import`.

use bytes::Bytes;
use holdfast_engine_api::api::{ListObjects, ListVersions};
use holdfast_iam::Dialect;
use holdfast_s3_gateway::admin::{
    AdminRequest,
    bucket_documents::KEPT,
    error::{AdminResult, invalid, not_implemented},
};
use holdfast_types::{VersionId, limits::PAGE_KEYS_MAX};

use crate::{import, operations::Admin};

/// Marks an empty bucket as importing.
pub(crate) async fn start(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let bucket = request.required("bucket")?;
    let source = request.required("source")?;
    let identity = request.parameter("identity").map(serde_json::from_str).transpose();
    let identity =
        identity.map_err(|error| invalid("InvalidArgument", format!("identity: {error}")))?;
    admin.replay_guard.admit_request(request).await?;
    let drops_slash = request.value("leading-slash") == "drop";
    if request.value("origin") == "minio" {
        holdfast_services::minio_origin::record(&*admin.store).await?;
    }
    import::start(admin, bucket, source, identity, drops_slash).await?;
    Ok(format!("{bucket} is being imported from {source}"))
}

/// Opens an imported bucket to clients.
pub(crate) async fn finish(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let bucket = request.required("bucket")?;
    let has_pending_users = request.value("users") == "pending";
    admin.replay_guard.admit_request(request).await?;
    import::finish(admin, bucket, has_pending_users, request.parameter("fingerprint")).await?;
    Ok(format!("the import of {bucket} is finished"))
}

/// Validates `document` as the bucket setting that the parameter `file` names. Without `file`,
/// checks that an import could start. Returns the problem, if there is one.
pub(crate) async fn check(
    request: &AdminRequest<'_>,
    document: &[u8],
) -> AdminResult<Option<String>> {
    let bucket = request.required("bucket")?;
    let outcome = if let Some(file) = request.parameter("file") {
        let kept = KEPT.iter().find(|kept| kept.file == file);
        let kept = kept.ok_or_else(|| not_implemented("this bucket setting"))?;
        let dialect =
            if request.value("dialect") == "minio" { Dialect::Minio } else { Dialect::Aws };
        request.bucket_documents().check(bucket, kept, document, dialect).await
    } else {
        import::check_start(bucket)
    };
    match outcome {
        Err(error) if error.is_temporary() => Err(error),
        outcome => Ok(outcome.err().map(|error| error.message().to_owned())),
    }
}

pub(crate) fn listing(request: &AdminRequest<'_>) -> AdminResult<ListVersions> {
    let bytes = |name| Bytes::from(request.value(name).to_owned());
    let marker = request.parameter("version-marker").filter(|marker| !marker.is_empty());
    let marker = marker.map(str::parse::<VersionId>).transpose();
    let after_version = marker.map_err(|error| invalid("InvalidArgument", error.to_string()))?;
    let list = ListObjects {
        bucket: request.required("bucket")?.to_owned(),
        prefix: bytes("prefix"),
        after: bytes("key-marker"),
        limit: PAGE_KEYS_MAX,
        with_attributes: true,
        ..ListObjects::default()
    };
    Ok(ListVersions { list, after_version })
}
