//! Exports and imports the settings of buckets as an archive in MinIO's format ([`directories`]).
//!
//! The file of an S3 setting is handled by that setting's S3 operation, which checks the
//! permission, and parses and validates the text. As in MinIO, an import creates missing buckets.
//! Its response lists the settings that could not be set.

mod directories;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine_api::{StoreError, settings::NOTIFICATION};
use holdfast_iam::Dialect;
use holdfast_s3_gateway::{
    admin::{
        AdminBody, AdminRequest,
        bucket_documents::{KEPT, is_empty_xml},
        error::{AdminResult, invalid},
    },
    bucket_names,
};
use http::Response;
use serde_json::{Map, Value, json};

use self::directories::FilesByName;
use super::{quota, refusals};
use crate::{archive, operations::Admin, response};

/// The number of buckets that are exported or imported concurrently.
const AT_ONCE: usize = 16;

/// An empty notification configuration. It gives every bucket at least one file, so that an import
/// also creates buckets without settings.
const EMPTY_NOTIFICATION_FILE: (&str, &str) = (
    "notification.xml",
    "<NotificationConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"></NotificationConfiguration>",
);

/// The file that says whether `policy.json` follows AWS's or MinIO's rules. Only Holdfast writes
/// it.
const DIALECT_FILE: &str = "policy-dialect.json";

/// Each file with the files that it depends on. A file is not imported if one of its prerequisites
/// failed. Otherwise lifecycle rules would permanently delete versions that the source kept, and a
/// policy or ACL would allow more than at the source.
const PREREQUISITES: [(&str, &[&str]); 3] = [
    ("lifecycle.xml", &["versioning.xml", "object-lock.xml"]),
    ("policy.json", &["public-access-block.xml", DIALECT_FILE]),
    ("acl.xml", &["public-access-block.xml", "ownership-controls.xml"]),
];

#[derive(serde::Deserialize)]
struct DialectFile {
    dialect: Dialect,
}

/// Responds with an archive of the settings of one bucket, or of all.
pub(crate) async fn export(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<Response<AdminBody>> {
    let way = BucketSettingsTransfer { admin, request };
    let buckets = match request.value("bucket") {
        "" => bucket_names(&*admin.store).await?,
        bucket => {
            admin.require_bucket(bucket).await?;
            vec![bucket.to_owned()]
        }
    };
    let mut files = Vec::new();
    for some in buckets.chunks(AT_ONCE) {
        for found in join_all(some.iter().map(|bucket| way.files_of(bucket))).await {
            files.extend(found?);
        }
        if files.len() > archive::FILES_MAX {
            return Err(invalid(
                "InvalidRequest",
                "there are too many buckets; export them one at a time",
            ));
        }
    }
    let archive = archive::in_background(move || archive::write(&files)).await?;
    Ok(response::typed("application/zip", AdminBody::whole(archive)))
}

/// Imports the settings of one bucket from an archive, or those of all buckets in it.
pub(crate) async fn import(
    admin: &Admin,
    request: &AdminRequest<'_>,
    archive: &Bytes,
) -> AdminResult<Value> {
    let (archive, only) = (archive.clone(), request.value("bucket"));
    let unpack = move || (directories::read(&archive), archive::is_own(&archive));
    let (read, is_own) = archive::in_background(unpack).await?;
    let dialect = if is_own { Dialect::Aws } else { Dialect::Minio };
    let mut directories =
        read.map_err(|why| invalid("InvalidRequest", format!("cannot read the archive: {why}")))?;
    if !only.is_empty() {
        directories.retain(|bucket, _| bucket == only);
        if directories.is_empty() {
            return Err(invalid(
                "InvalidRequest",
                format!("the archive contains nothing for {only}"),
            ));
        }
    }
    admin.replay_guard.admit_request(request).await?;
    let way = BucketSettingsTransfer { admin, request };
    let directories = Vec::from_iter(directories);
    let mut buckets = Map::new();
    for some in directories.chunks(AT_ONCE) {
        let reports =
            join_all(some.iter().map(|(bucket, files)| way.set_all(bucket, files, dialect))).await;
        let names = some.iter().map(|(bucket, _)| bucket.clone());
        buckets.extend(names.zip(reports.into_iter().map(Value::Object)));
    }
    Ok(json!({ "buckets": buckets }))
}

/// Reads and writes bucket settings through their S3 operations, with the caller's permissions.
struct BucketSettingsTransfer<'r> {
    admin: &'r Admin,
    request: &'r AdminRequest<'r>,
}

impl BucketSettingsTransfer<'_> {
    /// The paths and contents of the files in a bucket's directory.
    async fn files_of(&self, bucket: &str) -> AdminResult<Vec<(String, String)>> {
        let path = |file: &str| format!("{bucket}/{file}");
        let settings = match self.admin.store.settings(bucket).await {
            // The bucket was deleted since it was listed.
            Err(StoreError::NoSuchBucket { .. }) => return Ok(Vec::new()),
            settings => settings?,
        };
        let mut files = Vec::new();
        if settings.get(NOTIFICATION).is_none() {
            files.push((path(EMPTY_NOTIFICATION_FILE.0), EMPTY_NOTIFICATION_FILE.1.to_owned()));
        }
        for kept in KEPT.iter().filter(|kept| settings.get(kept.setting).is_some()) {
            let text = self.request.bucket_documents().read(bucket, kept).await?;
            files.extend(text.map(|text| (path(kept.file), text)));
        }
        if settings.quota().is_some() {
            files.push((path(quota::FILE), quota::document(settings.quota()).to_string()));
        }
        if let Some(dialect) = self.request.permissions.bucket_policy_dialect(&settings) {
            files.push((path(DIALECT_FILE), json!({ "dialect": dialect }).to_string()));
        }
        Ok(files)
    }

    /// Imports the files of one bucket, and returns the result for each. MinIO's clients highlight
    /// those with an error.
    async fn set_all(
        &self,
        bucket: &str,
        files: &FilesByName,
        dialect: Dialect,
    ) -> Map<String, Value> {
        let mut report = ImportStatus::default();
        let dialect = match files.get(DIALECT_FILE).map(|text| serde_json::from_slice(text)) {
            None => dialect,
            Some(Ok(DialectFile { dialect })) => dialect,
            Some(Err(error)) => {
                report.note(None, DIALECT_FILE, Err(error.to_string()));
                dialect
            }
        };
        let documents = self.request.bucket_documents();
        if let Err(error) = documents.ensure_bucket(bucket).await {
            report.note(None, "the bucket", Err(error.message().to_owned()));
            return report.finish();
        }
        for kept in KEPT {
            let Some(text) = files.get(kept.file) else { continue };
            if kept.setting == NOTIFICATION && is_empty_xml(text) {
                continue;
            }
            if let Some(needed) = report.failed_prerequisite(kept.file) {
                let why = format!("not imported because {needed} failed; fix that and retry");
                report.note(kept.field, kept.file, Err(why));
                continue;
            }
            let outcome = documents.write(bucket, kept, text, dialect).await;
            report.note(kept.field, kept.file, outcome.map_err(|error| error.message().to_owned()));
        }
        if let Some(text) = files.get(quota::FILE).filter(|text| has_configuration(text)) {
            let outcome = self.set_quota(bucket, text).await;
            report.note(
                Some("quota"),
                quota::FILE,
                outcome.map_err(|error| error.message().to_owned()),
            );
        }
        for (file, text) in
            files.iter().filter(|(file, _)| ![quota::FILE, DIALECT_FILE].contains(&file.as_str()))
        {
            if !KEPT.iter().any(|kept| kept.file == file) && has_configuration(text) {
                report.note(None, file, Err(refusals::setting(file).to_owned()));
            }
        }
        report.finish()
    }

    async fn set_quota(&self, bucket: &str, text: &[u8]) -> AdminResult<()> {
        self.request.permissions.check("admin:SetBucketQuota").await?;
        crate::quota::set_quota(self.admin, bucket, quota::parse(text)?).await.map(drop)
    }
}

/// The results of importing one bucket's files.
#[derive(Default)]
struct ImportStatus {
    fields: Map<String, Value>,
    /// The errors that have no field of their own in MinIO's response.
    others: Vec<String>,
    failed_files: Vec<String>,
}

impl ImportStatus {
    fn failed_prerequisite(&self, file: &str) -> Option<&String> {
        let (_, needed) = PREREQUISITES.iter().find(|(dependent, _)| *dependent == file)?;
        self.failed_files.iter().find(|failed| needed.contains(&failed.as_str()))
    }

    fn note(&mut self, field: Option<&str>, file: &str, outcome: Result<(), String>) {
        self.failed_files.extend(outcome.is_err().then(|| file.to_owned()));
        match (field, outcome) {
            (Some(field), Ok(())) => {
                self.fields.insert(field.to_owned(), json!({ "isSet": true }));
            }
            // Clients show the error only if `isSet` is true.
            (Some(field), Err(why)) => {
                self.fields.insert(field.to_owned(), json!({ "isSet": true, "error": why }));
            }
            (None, Ok(())) => {}
            (None, Err(why)) => self.others.push(format!("{file}: {why}")),
        }
    }

    fn finish(mut self) -> Map<String, Value> {
        if !self.others.is_empty() {
            self.fields.insert("error".to_owned(), json!(self.others.join("; ")));
        }
        self.fields
    }
}

/// Whether a file configures anything. MinIO exports some files for every bucket, even if they are
/// empty.
fn has_configuration(text: &[u8]) -> bool {
    match serde_json::from_slice(text) {
        Ok(Value::Object(fields)) => fields.values().any(|value| match value {
            Value::Number(number) => number.as_f64() != Some(0.0),
            Value::Array(list) => !list.is_empty(),
            Value::Object(fields) => !fields.is_empty(),
            _ => false,
        }),
        _ => !is_empty_xml(text),
    }
}
