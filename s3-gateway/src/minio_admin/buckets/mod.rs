//! The settings of buckets as an archive, in MinIO's form ([`folders`]).
//!
//! Each file goes the way of its S3 operation, which knows the right to a setting, its text, and what is wrong with one.
//! Import makes buckets that are not there, as MinIO does. What it cannot set stands in its answer.

mod folders;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine::StoreError;
use holdfast_iam::Dialect;
use http::{Extensions, HeaderMap, Method, Response, StatusCode, Uri, request::Parts};
use s3s::{Body, S3, S3Error, S3Request, S3Result, dto::*};
use serde_json::{Map, Value, json};

use self::folders::FilesByName;
use super::{AdminRequest, MinioAdmin, body_of, refusals};
use crate::{
    admin::identity::archive,
    error::{denied, invalid, s3_error},
    identity::{Authority, asks::AskedAction, rules::names},
    inventory, ops,
    request::access::check_new_bucket,
    xml::{document, schema},
};

/// Buckets that are looked at or changed at a time.
const AT_ONCE: usize = 16;

/// A setting that is kept here.
struct KeptSetting {
    /// Its name in the store.
    setting: &'static str,
    file: &'static str,
    /// Where MinIO's report names it. It has no place for some.
    field: Option<&'static str>,
}

/// All of them. What closes a bucket is set before what opens it. MinIO passes over the files that it does not know.
const KEPT: [KeptSetting; 7] = [
    KeptSetting {
        setting: names::PUBLIC_ACCESS_BLOCK,
        file: "public-access-block.xml",
        field: None,
    },
    KeptSetting { setting: names::OWNERSHIP, file: "ownership-controls.xml", field: None },
    KeptSetting { setting: names::ACL, file: "acl.xml", field: None },
    KeptSetting { setting: names::POLICY, file: "policy.json", field: Some("policy") },
    KeptSetting { setting: names::TAGGING, file: "tagging.xml", field: Some("tagging") },
    KeptSetting { setting: names::CORS, file: "cors.xml", field: Some("cors") },
    KeptSetting { setting: names::LIFECYCLE, file: "lifecycle.xml", field: Some("lifecycle") },
];

/// The file that every bucket has, so that import makes those without settings, too.
const NOTHING: (&str, &str) = (
    "notification.xml",
    "<NotificationConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"></NotificationConfiguration>",
);

/// The file that names the dialect of `policy.json`. Only Holdfast writes it.
const DIALECT_FILE: &str = "policy-dialect.json";

#[derive(serde::Deserialize)]
struct DialectFile {
    dialect: Dialect,
}

/// Answers with the settings of one bucket, or of all.
pub(super) async fn export(
    admin: &MinioAdmin,
    request: &AdminRequest<'_>,
) -> S3Result<Response<Body>> {
    let way = Way { admin, parts: request.parts };
    let buckets = match request.value("bucket") {
        "" => inventory::bucket_names(&*admin.store).await.map_err(s3_error)?,
        bucket => {
            admin.look_for(bucket).await?;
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
    Ok(body_of("application/zip", archive.into()))
}

/// Sets what an archive says of one bucket, or of all that it names.
pub(super) async fn import(
    admin: &MinioAdmin,
    request: &AdminRequest<'_>,
    archive: &Bytes,
) -> S3Result<Value> {
    let dialect = if archive::is_own(archive) { Dialect::Aws } else { Dialect::Minio };
    let (archive, only) = (archive.clone(), request.value("bucket"));
    let read = archive::in_background(move || folders::read(&archive)).await?;
    let mut folders =
        read.map_err(|why| invalid("InvalidRequest", format!("cannot read the archive: {why}")))?;
    if !only.is_empty() {
        folders.retain(|bucket, _| bucket == only);
        if folders.is_empty() {
            return Err(invalid(
                "InvalidRequest",
                format!("the archive contains nothing for {only}"),
            ));
        }
    }
    let Parts { headers, extensions, .. } = request.parts;
    admin.replay_guard.admit_request(headers, extensions, None).await?;
    let way = Way { admin, parts: request.parts };
    let (folders, mut buckets) = (Vec::from_iter(folders), Map::new());
    for some in folders.chunks(AT_ONCE) {
        let reports =
            join_all(some.iter().map(|(bucket, files)| way.set_all(bucket, files, dialect))).await;
        let names = some.iter().map(|(bucket, _)| bucket.clone());
        buckets.extend(names.zip(reports.into_iter().map(Value::Object)));
    }
    Ok(json!({ "buckets": buckets }))
}

/// The way of S3's operations, for whoever sent a request.
struct Way<'r> {
    admin: &'r MinioAdmin,
    parts: &'r Parts,
}

impl Way<'_> {
    /// A request that asks for one thing of a bucket.
    fn asking<I>(&self, operation: &str, bucket: &str, input: I) -> S3Result<S3Request<I>> {
        let action = ops::action_of(operation).ok_or_else(|| denied("AccessDenied", None, &[]))?;
        let mut authority = self.admin.users.authority(self.parts);
        authority.asked = vec![AskedAction::new(action, bucket, "")];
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

    /// A bucket's folder.
    async fn files_of(&self, bucket: &str) -> S3Result<Vec<(String, String)>> {
        let path = |file: &str| format!("{bucket}/{file}");
        let settings = match self.admin.store.settings(bucket).await {
            // It was removed a moment ago.
            Err(StoreError::NoSuchBucket { .. }) => return Ok(Vec::new()),
            settings => settings.map_err(s3_error)?,
        };
        let mut files = vec![(path(NOTHING.0), NOTHING.1.to_owned())];
        for kept in KEPT.iter().filter(|kept| settings.get(kept.setting).is_some()) {
            match self.text_of(bucket, kept.setting).await {
                Ok(text) => files.push((path(kept.file), text)),
                Err(error) if error.status_code() == Some(StatusCode::NOT_FOUND) => {}
                Err(error) => return Err(error),
            }
        }
        if let Some(policy) = &self.admin.users.authorizer.rules.of(&settings).policy {
            files.push((path(DIALECT_FILE), json!({ "dialect": policy.dialect() }).to_string()));
        }
        Ok(files)
    }

    /// A setting as its file says it.
    async fn text_of(&self, name: &str, setting: &str) -> S3Result<String> {
        let (s3, bucket) = (&self.admin.s3, name.to_owned());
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
            names::LIFECYCLE => {
                let input = GetBucketLifecycleConfigurationInput { bucket, ..Default::default() };
                let asked = self.asking("GetBucketLifecycleConfiguration", name, input)?;
                document::write(&s3.get_bucket_lifecycle_configuration(asked).await?.output)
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

    /// Sets what a bucket's folder says, and answers what became of each file: MinIO's clients mark those with an error.
    async fn set_all(
        &self,
        bucket: &str,
        files: &FilesByName,
        dialect: Dialect,
    ) -> Map<String, Value> {
        let named = files.get(DIALECT_FILE).and_then(|text| serde_json::from_slice(text).ok());
        let dialect = named.map_or(dialect, |file: DialectFile| file.dialect);
        let mut report = ImportStatus::default();
        if let Err(error) = self.make(bucket).await {
            report.note(None, "the bucket", Err(why(&error)));
            return report.finish();
        }
        for kept in &KEPT {
            let Some(text) = files.get(kept.file) else { continue };
            let outcome = self.set(bucket, kept.setting, text, dialect).await;
            report.note(kept.field, kept.file, outcome.map_err(|error| why(&error)));
        }
        for (file, text) in files {
            if !KEPT.iter().any(|kept| kept.file == file) && says_something(text) {
                let (field, instead) = refusals::setting(file);
                report.note(field, file, Err(instead.to_owned()));
            }
        }
        report.finish()
    }

    /// Makes a bucket that is not there.
    async fn make(&self, name: &str) -> S3Result<()> {
        match self.admin.store.bucket(name).await {
            Err(StoreError::NoSuchBucket { .. }) => {}
            found => return found.map(drop).map_err(s3_error),
        }
        let input = CreateBucketInput { bucket: name.to_owned(), ..Default::default() };
        let asked = self.asking("CreateBucket", name, input)?;
        let authority = asked.extensions.get::<Arc<Authority>>();
        check_new_bucket(authority.expect("whoever asks has one")).await?;
        self.admin.s3.create_bucket(asked).await.map(drop)
    }

    async fn set_policy(&self, name: &str, text: &[u8], dialect: Dialect) -> S3Result<()> {
        let policy = String::from_utf8(text.to_vec());
        let policy = policy.map_err(|_| invalid("MalformedPolicy", "it is not UTF-8"))?;
        let input = PutBucketPolicyInput { bucket: name.to_owned(), policy, ..Default::default() };
        let mut asked = self.asking("PutBucketPolicy", name, input)?;
        asked.extensions.insert(dialect);
        self.admin.s3.put_bucket_policy(asked).await.map(drop)
    }

    async fn set(&self, name: &str, setting: &str, text: &[u8], dialect: Dialect) -> S3Result<()> {
        let (s3, bucket) = (&self.admin.s3, name.to_owned());
        let (checksum_algorithm, content_md5, expected_bucket_owner) = (None, None, None);
        match setting {
            names::POLICY => self.set_policy(name, text, dialect).await,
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
            names::LIFECYCLE => {
                let lifecycle_configuration = Some(document::read(text)?);
                let input = PutBucketLifecycleConfigurationInput {
                    bucket,
                    lifecycle_configuration,
                    ..Default::default()
                };
                let asked = self.asking("PutBucketLifecycleConfiguration", name, input)?;
                s3.put_bucket_lifecycle_configuration(asked).await.map(drop)
            }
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

/// What became of a bucket's files.
#[derive(Default)]
struct ImportStatus {
    fields: Map<String, Value>,
    /// Errors for which there is no field.
    others: Vec<String>,
}

impl ImportStatus {
    fn note(&mut self, field: Option<&str>, file: &str, outcome: Result<(), String>) {
        match (field, outcome) {
            (Some(field), Ok(())) => {
                self.fields.insert(field.to_owned(), json!({ "isSet": true }));
            }
            // Clients show an error only of what is set.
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

fn why(error: &S3Error) -> String {
    let code = error.code().as_str();
    error.message().filter(|text| !text.is_empty()).unwrap_or(code).to_owned()
}

/// Whether a file of MinIO asks for anything: some are there for every bucket.
fn says_something(text: &[u8]) -> bool {
    match serde_json::from_slice(text) {
        Ok(Value::Object(fields)) => fields.values().any(|value| match value {
            Value::Number(number) => number.as_f64() != Some(0.0),
            Value::Array(list) => !list.is_empty(),
            Value::Object(fields) => !fields.is_empty(),
            _ => false,
        }),
        _ => !schema::is_empty(text),
    }
}
