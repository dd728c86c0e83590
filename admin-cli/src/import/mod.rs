//! `adminctl import`: moves buckets and users from another S3 server into a cluster
//! (`docs/import.md`). The destination is its only state, so it can be killed at any time.
//!
//! | module | holds |
//! |---|---|
//! | `commands` | the command line |
//! | `source`, `destination` | the requests to each side |
//! | `listing`, `compare` | both sides' versions of each key, and what makes them equal |
//! | `objects`, `settings`, `users` | one pass over each of these |
//! | `prerequisites` | the KMS keys and notification targets that the destination must have |
//! | `documents` | what Holdfast can take of a setting, and when two mean the same |
//! | `transfer` | the copy of one body |
//! | `details`, `xml` | metadata, tags and locks as headers; XML as trees |
//! | `report`, `progress` | what is printed |

mod commands;
mod compare;
mod destination;
mod details;
mod documents;
mod listing;
mod objects;
mod prerequisites;
mod progress;
mod report;
mod settings;
mod source;
mod transfer;
mod users;
mod xml;

use holdfast_types::view::{BucketUsageView, ImportMarkView};

pub(crate) use self::commands::ImportCommand;
use self::{
    commands::ImportArgs,
    destination::DestinationBucket,
    objects::{CompareDepth, ObjectPass, PassOptions},
    prerequisites::ImportPrerequisites,
    progress::PassSize,
    report::{FindingSubject, ImportReport, PassMode},
    settings::SettingsPass,
    source::{ImportSource, PageMarker},
    users::UsersPass,
};
use crate::client::{
    Client, ClientError, REGION,
    pool::{CallError, PooledClient, ServerRole},
};

/// The environment variables with the source's credentials. There are no flags for them, because
/// every user of a machine can read command lines.
const ACCESS_KEY: &str = "SOURCE_ACCESS_KEY";
const SECRET_KEY: &str = "SOURCE_SECRET_KEY";

/// Returns what is printed, and whether there were no problems.
pub(crate) async fn run(
    client: Client,
    command: &ImportCommand,
    json: bool,
) -> Result<(String, bool), ClientError> {
    use CompareDepth::{Content, Details, Listing};
    let (args, mode, depth) = match command {
        ImportCommand::Plan(import) => (import, PassMode::Plan, Listing),
        ImportCommand::Run { import, content: true, .. } => (import, PassMode::Run, Content),
        ImportCommand::Run { import, last_pass, .. } => {
            (import, PassMode::Run, if *last_pass { Details } else { Listing })
        }
        ImportCommand::Verify { import, content } => {
            (import, PassMode::Verify, if *content { Content } else { Details })
        }
        ImportCommand::Finish { import, .. } if import.prefix.is_some() => {
            return Err(ClientError::Wrong("finish applies to whole buckets".to_owned()));
        }
        ImportCommand::Finish { import, .. } => (import, PassMode::Verify, Details),
    };
    let url = source_url(&args.source, client.endpoint())?;
    let destination = PooledClient::new(client, ServerRole::Destination, REGION);
    let report = ImportReport::new(mode, args.report.as_deref())?;
    let is_verify = matches!(command, ImportCommand::Verify { .. });
    let job = ImportJob { args, url, destination, depth, is_verify, report };
    if !matches!(command, ImportCommand::Finish { force: true, .. }) {
        job.pass().await?;
    }
    if matches!(command, ImportCommand::Finish { .. }) && job.report.is_clean() {
        job.finish().await?;
    }
    let is_clean = job.report.is_clean();
    Ok((job.report.close(json)?, is_clean))
}

/// The source's URL in the form in which the marks of buckets record it.
fn source_url(given: &str, destination: &str) -> Result<String, ClientError> {
    let url = given.trim_end_matches('/').to_ascii_lowercase();
    let problem = if url.contains('@') {
        "pass the source's keys as SOURCE_ACCESS_KEY and SOURCE_SECRET_KEY, not in its URL"
    } else if url.eq_ignore_ascii_case(destination.trim_end_matches('/')) {
        "the source is the same as --endpoint, which must be the Holdfast cluster"
    } else {
        return Ok(url);
    };
    Err(ClientError::Wrong(problem.to_owned()))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

struct ImportJob<'a> {
    args: &'a ImportArgs,
    url: String,
    destination: PooledClient,
    depth: CompareDepth,
    /// Whether the command is `verify`, and not the verification of `finish`.
    is_verify: bool,
    report: ImportReport,
}

impl ImportJob<'_> {
    async fn pass(&self) -> Result<(), ClientError> {
        let named_keys = match &self.args.keys {
            Some(path) => std::fs::read_to_string(path).map_err(|error| {
                ClientError::Wrong(format!("cannot read {}: {error}", path.display()))
            })?,
            None => String::new(),
        };
        let (source, all) = self.connect().await?;
        let kms_key = self.args.kms_key.clone();
        let prerequisites = ImportPrerequisites::read(&self.destination.client, kms_key).await;
        let buckets = self.open_buckets(&all).await?;
        self.users(&source, !buckets.is_empty() || all.is_empty()).await?;
        let working = async {
            for bucket in &buckets {
                let keys = named_keys.lines().filter_map(|line| line.split_once('/'));
                let keys = keys.filter(|(of, key)| of == bucket && !key.is_empty());
                let keys: Vec<&str> = keys.map(|(_, key)| key).collect();
                match self.bucket(&source, &prerequisites, bucket, &keys).await {
                    Err(error) if error.is_transient() => return Err(error),
                    Err(error) => {
                        self.report.problem(FindingSubject::bucket(bucket), &error.to_string());
                    }
                    Ok(()) => {}
                }
            }
            Ok(())
        };
        tokio::select! {
            outcome = working => outcome?,
            never = progress::show(&self.report, self.measure(&source, &buckets)) => match never {},
        }
        if source.is_minio && self.report.mode != PassMode::Run && self.args.keys.is_none() {
            let message = "MinIO does not list a key such as a/b while an object a exists, so such \
                           keys were not compared; name them with --keys FILE";
            self.report.warn(FindingSubject::default(), message);
        }
        Ok(())
    }

    async fn connect(&self) -> Result<(ImportSource, Vec<String>), ClientError> {
        let ImportArgs { source_ca, source_region, buckets, .. } = self.args;
        let Some((user, secret)) = variable(ACCESS_KEY).zip(variable(SECRET_KEY)) else {
            let message = format!("set {ACCESS_KEY} and {SECRET_KEY} to the source's credentials");
            return Err(ClientError::Wrong(message));
        };
        let client = Client::new(&self.url, source_ca.as_deref(), user, secret)
            .map_err(|error| ClientError::Wrong(format!("the source: {error}")))?;
        let http = PooledClient::new(client, ServerRole::Source, source_region);
        Ok(ImportSource::connect(http, buckets).await?)
    }

    async fn marks(&self) -> Result<Vec<ImportMarkView>, ClientError> {
        self.destination.client.view("/_admin/v1/import").await
    }

    /// The buckets that this pass handles. `run` creates and marks them.
    async fn open_buckets(&self, all: &[String]) -> Result<Vec<String>, ClientError> {
        let marks = self.marks().await?;
        let mut named =
            if self.args.buckets.is_empty() { all.to_vec() } else { self.args.buckets.clone() };
        named.sort_unstable();
        named.dedup();
        for mark in marks.iter().filter(|mark| self.is_open(mark) && !named.contains(&mark.bucket))
        {
            let message = "the source no longer has this bucket; run `adminctl import finish \
                           --force` with --bucket, then delete it";
            self.report.problem(FindingSubject::bucket(&mark.bucket), message);
        }
        // After the cut-over, `verify` must not succeed by comparing nothing.
        let skips_finished = !self.is_verify || marks.iter().any(|mark| self.is_open(mark));
        let mut open = Vec::new();
        for bucket in named {
            let subject = FindingSubject::bucket(&bucket);
            match marks.iter().find(|mark| mark.bucket == bucket) {
                Some(mark) if mark.source != self.url => {
                    let message = format!("its import is from {}, not from this URL", mark.source);
                    self.report.problem(subject, &message);
                }
                Some(mark) if mark.is_finished && skips_finished => {
                    self.report.warn(subject, "skipped, because its import is finished");
                }
                Some(_) => open.push(bucket),
                None if !all.contains(&bucket) => {
                    self.report.problem(subject, "the source does not list this bucket");
                }
                None => match self.start(&bucket).await {
                    Ok(()) => open.push(bucket),
                    Err(error) => self.report.problem(subject, &error.to_string()),
                },
            }
        }
        Ok(open)
    }

    /// Whether a bucket is being imported from this source, and the command line includes it.
    fn is_open(&self, mark: &ImportMarkView) -> bool {
        let named = &self.args.buckets;
        mark.source == self.url
            && !mark.is_finished
            && (named.is_empty() || named.contains(&mark.bucket))
    }

    /// Starts the import of a bucket, or checks that it could be started.
    async fn start(&self, name: &str) -> Result<(), ClientError> {
        let bucket = DestinationBucket { http: &self.destination, name };
        let problem = match self.report.mode {
            PassMode::Run => {
                bucket.create().await?;
                let query = [("bucket", name), ("source", self.url.as_str())];
                return self
                    .destination
                    .client
                    .post("/_admin/v1/import/start", &query)
                    .await
                    .map(drop);
            }
            PassMode::Plan if bucket.page("", PageMarker::default()).await?.0.is_empty() => {
                return Ok(());
            }
            PassMode::Plan => "it is not empty here, and only an empty bucket can be imported into",
            PassMode::Verify => "it has not been imported",
        };
        Err(ClientError::Import(problem.to_owned()))
    }

    /// Users follow the source only until the last bucket is finished.
    async fn users(&self, source: &ImportSource, is_in_progress: bool) -> Result<(), ClientError> {
        let args = self.args;
        if args.skip_users || !args.buckets.is_empty() || !is_in_progress {
            return Ok(());
        }
        let marks = self.marks().await?;
        let starts =
            marks.iter().filter(|mark| mark.source == self.url).map(|it| it.started_micros);
        let access_key = variable(ACCESS_KEY);
        let pass = UsersPass {
            source,
            destination: &self.destination.client,
            report: &self.report,
            roots: args.roots.iter().chain(&access_key).map(String::as_str).collect(),
            since_micros: starts.min().unwrap_or(u64::MAX),
            prunes: args.prune_users,
        };
        pass.run().await;
        Ok(())
    }

    async fn bucket(
        &self,
        server: &ImportSource,
        prerequisites: &ImportPrerequisites,
        name: &str,
        keys: &[&str],
    ) -> Result<(), CallError> {
        let report = &self.report;
        report.count(name, |_| {});
        let source = &server.bucket(name).await?;
        let destination = DestinationBucket { http: &self.destination, name };
        let skipped = &self.args.skipped_settings;
        SettingsPass { source, destination, prerequisites, skipped, report }.run().await?;
        let options = PassOptions {
            prefix: self.prefix(),
            workers: self.args.workers.into(),
            depth: self.depth,
            prerequisites,
        };
        if report.mode == PassMode::Run {
            destination.abort_uploads(options.prefix).await?;
        }
        let objects = ObjectPass::new(source, destination, options, report);
        objects.listed_keys().await?;
        objects.named_keys(keys).await
    }

    fn prefix(&self) -> &str {
        self.args.prefix.as_deref().unwrap_or_default()
    }

    /// The size of the whole pass. During the cut-over it is taken from the destination, because a
    /// second listing of the source would prolong the downtime.
    async fn measure(&self, source: &ImportSource, buckets: &[String]) -> Option<PassSize> {
        let mut size = PassSize::default();
        if self.report.mode == PassMode::Run && self.depth == CompareDepth::Listing {
            for name in buckets {
                let bucket = source.bucket(name).await.ok()?;
                let mut marker = Some(PageMarker::default());
                while let Some(from) = marker {
                    let (versions, next) = bucket.page(self.prefix(), from).await.ok()?;
                    size.versions += versions.len() as u64;
                    size.bytes += versions.iter().map(|version| version.size).sum::<u64>();
                    marker = next;
                }
            }
        } else if self.report.mode != PassMode::Plan && self.args.prefix.is_none() {
            let all: Vec<BucketUsageView> =
                self.destination.client.view("/_admin/v1/usage").await.ok()?;
            for usage in all.iter().filter(|usage| buckets.contains(&usage.bucket)) {
                size.versions += usage.versions + usage.delete_markers;
                size.bytes += usage.bytes;
            }
        }
        Some(size)
    }

    /// Opens the buckets to clients.
    async fn finish(&self) -> Result<(), ClientError> {
        let marks = self.marks().await?;
        let is_ours = |mark: &ImportMarkView| mark.source == self.url;
        let unknown = self
            .args
            .buckets
            .iter()
            .find(|name| !marks.iter().any(|mark| is_ours(mark) && mark.bucket == **name));
        if unknown.is_some() || !marks.iter().any(is_ours) {
            let what = unknown.map_or("no bucket is".to_owned(), |name| format!("{name} is not"));
            return Err(ClientError::Wrong(format!("{what} being imported from {}", self.url)));
        }
        for mark in marks.iter().filter(|mark| self.is_open(mark)) {
            let query = [("bucket", mark.bucket.as_str())];
            self.destination.client.post("/_admin/v1/import/finish", &query).await?;
            self.report.note_finished(&mark.bucket);
        }
        Ok(())
    }
}
