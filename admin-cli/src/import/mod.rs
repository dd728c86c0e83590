//! `adminctl import`: moves buckets and users from another S3 server into a cluster
//! (`docs/import.md`). All state is at the destination, so the command can be killed at any time.
//!
//! - A *pass* compares both sides once. `plan` counts the differences, `run` fixes them, and
//!   `verify` reports them as problems.
//! - A *mark* is the bucket setting that records an import's source and whether it is finished.
//!   Clients cannot write to a bucket until its import is finished.
//! - The *details* of a version are its metadata, tags, retention and legal hold.
//! - The *cut-over* is a `finish` without `--bucket`, which also ends the import of users.
//!
//! | module | holds |
//! |---|---|
//! | `commands` | the command line |
//! | `server`, `source`, `destination` | the requests to each side |
//! | `local`, `drives`, `salvage` | MinIO's drives or a salvage in place of a server |
//! | `omission` | entries of MinIO's drives or a salvage that are not imported or are uncertain |
//! | `identity` | whether the source is the one of earlier passes |
//! | `finished` | whether the source has changed since `finish` |
//! | `keys`, `settings`, `users` | one pass over a bucket's keys, its settings, or the users |
//! | `rows`, `listing`, `lookup`, `order` | both sides' versions of each key |
//! | `visible`, `key_file` | the keys that clients see, and those of `--keys` |
//! | `hidden_keys` | the keys that a running MinIO does not list |
//! | `compare`, `objects` | the steps that make the versions of a key equal |
//! | `removals`, `replacement` | the checks before a copy is deleted or overwritten |
//! | `inspect`, `unknown` | tags and locks, and what the source does not show |
//! | `prerequisites` | the KMS keys and notification targets that the destination must have |
//! | `documents` | adapting and comparing the documents of bucket settings |
//! | `refusals` | what `plan` expects the destination to refuse |
//! | `seaweedfs`, `encoded_words` | corrections of some servers' listings and metadata |
//! | `transfer` | the copy of one body |
//! | `details` | metadata, tags and locks as headers |
//! | `report`, `progress_lines` | the final report, and the progress lines |

mod commands;
mod compare;
mod destination;
mod details;
mod documents;
mod drives;
mod encoded_words;
mod finished;
mod hidden_keys;
mod identity;
mod inspect;
mod key_file;
mod keys;
mod listing;
mod local;
mod lookup;
mod objects;
mod omission;
mod order;
mod prerequisites;
mod progress_lines;
mod refusals;
mod removals;
mod replacement;
mod report;
mod rows;
mod salvage;
mod seaweedfs;
mod server;
mod settings;
mod source;
mod transfer;
mod unknown;
mod users;
mod visible;

use std::{cell::OnceCell, collections::BTreeMap, path::Path, sync::Arc};

use holdfast_minio_drives::{MinioDrives, MinioError};
use holdfast_remote::s3::{
    CallError, ListingCursor, PageMarker, PagedLister as _, PooledClient, ServerRole,
};
use holdfast_sigv4::sign::Credentials;
use holdfast_types::view::{ImportMarkView, ImportSourceIdentity};
use rustix::process::{Signal, set_parent_process_death_signal};

pub(crate) use self::commands::ImportCommand;
use self::{
    commands::ImportArgs,
    destination::DestinationBucket,
    drives::{DRIVES_SCHEME, open_drives, unreadable},
    finished::{check_finished, is_cut_over, read_fingerprint},
    key_file::{KeyLine, read_key_file},
    keys::KeysPass,
    objects::{CompareDepth, PassOptions},
    omission::SourceOmission,
    prerequisites::ImportPrerequisites,
    progress_lines::PassSize,
    report::{FindingSubject, ImportReport, PassMode},
    salvage::{SALVAGE_SCHEME, SalvageOutput},
    server::ImportSource,
    settings::SettingsPass,
    source::SourceBucket,
    unknown::UnknownKind,
    users::UsersPass,
};
use crate::{
    buckets::LEADING_SLASH,
    client::{
        Client, ClientError, routes,
        transport::{AdminHost, open_transport},
    },
};

/// The environment variables with the source's credentials. There are no flags for them, because
/// every user of a machine can read command lines.
const ACCESS_KEY: &str = "SOURCE_ACCESS_KEY";
const SECRET_KEY: &str = "SOURCE_SECRET_KEY";

/// Runs an import command. Returns its output, and whether there were no problems.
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
            return Err(ClientError::InvalidArguments(
                "finish applies to whole buckets".to_owned(),
            ));
        }
        ImportCommand::Finish { import, .. } => (import, PassMode::Verify, Details),
    };
    if args.exit_with_parent {
        set_parent_process_death_signal(Some(Signal::KILL)).map_err(std::io::Error::from)?;
    }
    let (url, drives) = match &args.source {
        Some(path) if is_salvage(path) => (salvage_url(path), None),
        Some(url) => (source_url(url, client.endpoint())?, None),
        None => {
            let drives = open_drives(&args.drives)?;
            (format!("{DRIVES_SCHEME}{}", drives.deployment_id), Some(drives))
        }
    };
    let deployment_id =
        drives.as_ref().map_or_else(OnceCell::new, |it| it.deployment_id.clone().into());
    let destination = client.s3()?;
    let report = ImportReport::new(mode, args.report.as_deref())?;
    let is_verify = matches!(command, ImportCommand::Verify { .. });
    let job = ImportJob {
        args,
        url,
        drives,
        deployment_id,
        admin: client,
        destination,
        depth,
        is_verify,
        report,
    };
    let fingerprints = match command {
        ImportCommand::Finish { force: true, .. } => BTreeMap::new(),
        _ => job.watched_pass(matches!(command, ImportCommand::Finish { .. })).await?,
    };
    if matches!(command, ImportCommand::Finish { .. }) && job.report.is_clean() {
        job.finish(&fingerprints).await?;
    }
    let is_clean = job.report.is_clean();
    Ok((job.report.close(json)?, is_clean))
}

/// Whether the source argument is a directory, given as `PATH` or `salvage:PATH`.
fn is_salvage(source: &str) -> bool {
    source.starts_with(SALVAGE_SCHEME)
        || (!source.contains("://")
            && (source.starts_with(['/', '.']) || Path::new(source).is_dir()))
}

/// A salvage's directory in the form in which the marks of buckets record it.
fn salvage_url(given: &str) -> String {
    let path = Path::new(given.strip_prefix(SALVAGE_SCHEME).unwrap_or(given));
    format!("{SALVAGE_SCHEME}{}", path.canonicalize().as_deref().unwrap_or(path).display())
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
    Err(ClientError::InvalidArguments(problem.to_owned()))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

struct ImportJob<'a> {
    args: &'a ImportArgs,
    url: String,
    drives: Option<MinioDrives>,
    /// The source's deployment ID, once it is known.
    deployment_id: OnceCell<String>,
    admin: Client,
    destination: PooledClient,
    depth: CompareDepth,
    /// Whether the command is `verify`, and not the verification of `finish`.
    is_verify: bool,
    report: ImportReport,
}

impl ImportJob<'_> {
    /// Runs a pass, which fails if MinIO's drives change meanwhile. For `finish`, it returns the
    /// fingerprints of the buckets that the pass has verified.
    async fn watched_pass(&self, is_finish: bool) -> Result<BTreeMap<String, String>, ClientError> {
        let write_times = || self.drives.as_ref().map(MinioDrives::write_times);
        let times = write_times();
        let hashes = if is_finish { self.read_fingerprints().await? } else { BTreeMap::new() };
        Box::pin(self.pass()).await?;
        // Some releases of MinIO change an object's metadata in place, which only the hashes show.
        let needs_hashes = is_finish && self.report.is_clean();
        if (needs_hashes && self.read_fingerprints().await? != hashes) || write_times() != times {
            let message = "the drives changed during this command, so MinIO is still running; \
                           stop it, and repeat `adminctl import run`";
            self.report.problem(FindingSubject::default(), message);
        }
        Ok(hashes)
    }

    async fn pass(&self) -> Result<(), ClientError> {
        let lines = self.args.keys.as_deref().map(read_key_file).transpose()?.unwrap_or_default();
        let source = self.connect().await?;
        let deployment_id = source.catalog.deployment_id.as_deref();
        if let Some(id) = deployment_id {
            self.deployment_id.get_or_init(|| id.to_owned());
        }
        if !self.args.accept_new_source
            && let Err(error) = identity::check_server(&self.own_marks().await?, deployment_id)
        {
            self.report.problem(FindingSubject::default(), &error.to_string());
            return Ok(());
        }
        self.check_key_lines(&source, &lines);
        let kms_key = self.args.kms_key.clone();
        let prerequisites = ImportPrerequisites::read(&self.admin, kms_key).await;
        let buckets = self.open_buckets(&source).await?;
        self.users(&source, &buckets).await?;
        let working = async {
            for bucket in &buckets {
                match Box::pin(self.bucket(&source, &prerequisites, bucket, &lines)).await {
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
            never = progress_lines::show(&self.report, self.measure(&source, &buckets)) => {
                match never {}
            }
        }
        if !source.is_minio && self.report.mode != PassMode::Run {
            self.report.warn(FindingSubject::default(), "object ACLs are not imported or compared");
        }
        Ok(())
    }

    /// Reports the lines of `--keys` that no pass over a bucket can handle.
    fn check_key_lines(&self, source: &ImportSource, lines: &[KeyLine]) {
        let subject = FindingSubject::default();
        if self.args.keys.is_some() && lines.is_empty() {
            self.report.warn(subject, "the file of --keys names no key");
        }
        for line in lines {
            let buckets = || line.readings.iter().map(|(bucket, _)| bucket);
            if buckets().all(|bucket| source.catalog.lacks(bucket)) {
                let why = "is not BUCKET/KEY with a bucket of the source; correct or remove it";
                self.report.problem(subject, &format!("{} {why}", line.describe()));
            } else if source.catalog.buckets.is_none()
                && !buckets().any(|bucket| self.args.buckets.contains(bucket))
            {
                let why = "was skipped, because --bucket does not name its bucket";
                self.report.warn(subject, &format!("{} {why}", line.describe()));
            }
        }
    }

    /// Reports missing drives, and buckets that only a few drives have.
    fn check_drives(&self, drives: &MinioDrives) -> Result<(), CallError> {
        for warning in &drives.warnings {
            self.report.warn(FindingSubject::default(), warning);
        }
        if let Some(doubt) = &drives.pool_doubt {
            let subject = FindingSubject::default();
            let kind = UnknownKind::Pools;
            if self.args.accept_unknown.contains(&kind) {
                self.report.warn(subject, &format!("{doubt}; {}", kind.warning()));
            } else {
                self.report.problem(subject, &format!("{doubt}; {}", kind.problem()));
            }
        }
        let why = "fewer than half of the drives have this bucket, so it was deleted or lost";
        for (bucket, exists) in drives.buckets().map_err(unreadable)? {
            if !exists && self.args.buckets.is_empty() {
                let omission = SourceOmission::from(MinioError::Leftover(why.to_owned()));
                let subject = FindingSubject::bucket(&bucket);
                omission.report(&self.report, subject, &self.args.accept_unknown);
            }
        }
        Ok(())
    }

    async fn connect(&self) -> Result<ImportSource, ClientError> {
        if let Some(drives) = &self.drives {
            self.check_drives(drives)?;
            return Ok(ImportSource::of_drives(drives.clone())?);
        }
        if let Some(directory) = self.url.strip_prefix(SALVAGE_SCHEME) {
            if self.args.keys.is_some() {
                let message = "--keys is for a running MinIO; a salvage lists all its keys";
                return Err(ClientError::InvalidArguments(message.to_owned()));
            }
            let output = SalvageOutput::open(Path::new(directory))?;
            output.report_gaps(&self.report, &self.args.buckets, &self.args.accept_unknown)?;
            return Ok(ImportSource::of_salvage(Arc::new(output)));
        }
        let ImportArgs { source_ca, source_region, .. } = self.args;
        let Some((user, secret)) = variable(ACCESS_KEY).zip(variable(SECRET_KEY)) else {
            let message = format!("set {ACCESS_KEY} and {SECRET_KEY} to the source's credentials");
            return Err(ClientError::InvalidArguments(message));
        };
        let region = source_region.clone();
        let keys = Credentials { access_key: user.clone(), secret_key: secret, region };
        let (http, endpoint) = open_transport(
            &AdminHost::real(),
            &self.url,
            source_ca.as_deref(),
            keys,
            ServerRole::Source,
        )
        .map_err(|error| ClientError::InvalidArguments(format!("the source: {error}")))?;
        let http = PooledClient::new(http, endpoint, ServerRole::Source);
        Ok(ImportSource::connect(http, &user).await?)
    }

    /// Whether a mark belongs to this command's source. A MinIO server and its drives count as one
    /// source, so that each can continue the other's import.
    fn is_own(&self, mark: &ImportMarkView) -> bool {
        let involves_drives = self.drives.is_some() || mark.source.starts_with(DRIVES_SCHEME);
        let id = mark.identity.deployment_id.as_ref();
        mark.source == self.url
            || (involves_drives && id.is_some() && id == self.deployment_id.get())
    }

    /// The marks of the buckets that come from this source.
    async fn own_marks(&self) -> Result<Vec<ImportMarkView>, ClientError> {
        let marks = self.admin.call(routes::IMPORTS, &[]).await?.into_iter();
        Ok(marks.filter(|mark| self.is_own(mark)).collect())
    }

    /// The buckets that this pass handles. `run` creates and marks them.
    async fn open_buckets(&self, source: &ImportSource) -> Result<Vec<String>, ClientError> {
        let marks = self.admin.call(routes::IMPORTS, &[]).await?;
        let mut named = self.args.buckets.clone();
        if named.is_empty() {
            let message = "the source returned AccessDenied for the list of its buckets; allow \
                           s3:ListAllMyBuckets for its key, or name the buckets with --bucket";
            let all = source.catalog.buckets.as_ref();
            named.extend(
                all.ok_or_else(|| ClientError::Import(message.to_owned()))?.keys().cloned(),
            );
            named.extend(marks.iter().filter(|it| self.is_open(it)).map(|it| it.bucket.clone()));
        }
        named.sort_unstable();
        named.dedup();
        // If no bucket is still being imported, `verify` compares the finished ones. Otherwise it
        // would succeed after the cut-over by comparing nothing.
        let skips_finished = !self.is_verify || marks.iter().any(|mark| self.is_open(mark));
        let adds_buckets = !self.args.buckets.is_empty()
            || !marks.iter().any(|mark| self.is_own(mark) && is_cut_over(mark));
        let mut open = Vec::new();
        for bucket in named {
            let subject = FindingSubject::bucket(&bucket);
            match marks.iter().find(|mark| mark.bucket == bucket) {
                Some(mark) if !self.is_own(mark) => match self.take_over(source, mark).await {
                    Ok(()) => open.push(bucket),
                    Err(error) => self.report.problem(subject, &error.to_string()),
                },
                Some(mark) if mark.is_finished && skips_finished => {
                    check_finished(mark, self.drives.as_ref(), &self.report).await;
                }
                Some(mark) => match self.resume(source, mark).await {
                    Ok(()) => open.push(bucket),
                    Err(error) => self.report.problem(subject, &error.to_string()),
                },
                None if source.catalog.lacks(&bucket) => {
                    self.report.problem(subject, "the source does not list this bucket");
                }
                None if !adds_buckets => {
                    let message = "it was deleted here or is new at the source, and the import is \
                                   finished; to import it, name it with --bucket";
                    self.report.problem(subject, message);
                }
                None => match self.start(source, &bucket).await {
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
        self.is_own(mark) && !mark.is_finished && (named.is_empty() || named.contains(&mark.bucket))
    }

    /// Starts the import of a bucket, or checks that it could be started.
    async fn start(&self, source: &ImportSource, name: &str) -> Result<(), ClientError> {
        let bucket = DestinationBucket { http: &self.destination, name };
        if self.report.mode == PassMode::Plan {
            refusals::check_at_destination(bucket, &[], bytes::Bytes::new(), &self.report).await?;
        }
        let problem = match self.report.mode {
            PassMode::Run => {
                bucket.create().await?;
                return self.mark_new(source, name).await;
            }
            PassMode::Plan if bucket.list("", PageMarker::default()).await?.0.is_empty() => {
                return Ok(());
            }
            PassMode::Plan => "it is not empty here, and only an empty bucket can be imported into",
            PassMode::Verify => "it has not been imported",
        };
        Err(ClientError::Import(problem.to_owned()))
    }

    /// Restarts the import of a bucket that is marked with another source. Fails unless that import
    /// is unfinished and has copied nothing. Also fails if this source lacks the bucket.
    async fn take_over(
        &self,
        source: &ImportSource,
        mark: &ImportMarkView,
    ) -> Result<(), ClientError> {
        let name = mark.bucket.as_str();
        let bucket = DestinationBucket { http: &self.destination, name };
        if mark.is_finished
            || source.catalog.lacks(name)
            || ListingCursor::new(&bucket, "").next_row().await?.is_some()
        {
            let message = format!("its import is from {}, not from this source", mark.source);
            return Err(ClientError::Import(message));
        }
        self.start(source, name).await?;
        let message =
            format!("this source replaces {}, from which nothing was copied", mark.source);
        self.report.warn(FindingSubject::bucket(name), &message);
        Ok(())
    }

    /// Checks that a marked bucket still has the same source. `run` also stores any change of the
    /// source's identity in the mark.
    async fn resume(
        &self,
        source: &ImportSource,
        mark: &ImportMarkView,
    ) -> Result<(), ClientError> {
        let name = mark.bucket.as_str();
        if source.catalog.lacks(name) {
            return Err(identity::vanished().into());
        }
        let mut now = source.catalog.identity(name);
        if now == mark.identity {
            return Ok(());
        }
        if !self.args.accept_new_source {
            let bucket = SourceBucket::read(source, name, &[]).await?;
            let destination = DestinationBucket { http: &self.destination, name };
            identity::check_bucket(&bucket, destination, mark).await?;
            // This pass may use an access key that cannot read the source's whole identity. Keep
            // the values that an earlier pass has recorded.
            now.deployment_id = now.deployment_id.or_else(|| mark.identity.deployment_id.clone());
            now.created_micros = now.created_micros.or(mark.identity.created_micros);
        }
        if self.report.mode == PassMode::Run && now != mark.identity {
            self.mark(name, &mark.source, &now, &[]).await?;
        }
        Ok(())
    }

    /// Marks a new import. Its bucket treats the leading slash of keys as the source does.
    async fn mark_new(&self, source: &ImportSource, name: &str) -> Result<(), ClientError> {
        let is_skipped = self.args.skipped_settings.iter().any(|it| it == LEADING_SLASH);
        let drops = source.drops_leading_slash(name) && !is_skipped;
        let slash = drops.then_some((LEADING_SLASH, "drop"));
        let origin = source.is_minio.then_some(("origin", "minio"));
        let options = Vec::from_iter(slash.into_iter().chain(origin));
        self.mark(name, &self.url, &source.catalog.identity(name), &options).await?;
        let query = [("bucket", name)];
        let mode = self.admin.call(routes::LEADING_SLASH, &query);
        if drops && !mode.await.is_ok_and(|it| it == "drop") {
            let message = format!(
                "it may keep the leading slash of keys, which the source drops; run `adminctl \
                 bucket leading-slash {name} drop`"
            );
            self.report.warn(FindingSubject::bucket(name), &message);
        }
        Ok(())
    }

    async fn mark(
        &self,
        bucket: &str,
        url: &str,
        identity: &ImportSourceIdentity,
        options: &[(&str, &str)],
    ) -> Result<(), ClientError> {
        let identity = serde_json::to_string(identity)?;
        let mut query = vec![("bucket", bucket), ("source", url), ("identity", &identity)];
        query.extend(options);
        self.admin.call(routes::IMPORT_START, &query).await.map(drop)
    }

    /// Imports or compares the users. They are kept equal to the source's until the cut-over.
    async fn users(&self, source: &ImportSource, buckets: &[String]) -> Result<(), ClientError> {
        let args = self.args;
        if args.skip_users {
            return Ok(());
        }
        if !args.buckets.is_empty() {
            if self.report.mode != PassMode::Run {
                let message = "--bucket leaves out users, groups, policies and access keys; `run` \
                               and `finish` without --bucket import them, even afterwards";
                self.report.warn(FindingSubject::default(), message);
            }
            return Ok(());
        }
        let marks = self.own_marks().await?;
        // A source that has lost a bucket may have lost its users too.
        if marks.iter().any(|mark| !mark.is_finished && !buckets.contains(&mark.bucket)) {
            let message = "users are left as they are until the buckets' problems are resolved";
            self.report.warn(FindingSubject::default(), message);
            return Ok(());
        }
        // A bucket that is imported after the cut-over must not bring back removed users.
        let is_in_progress = self.is_verify || !marks.iter().any(is_cut_over);
        let starts = marks.iter().map(|mark| mark.started_micros);
        let access_key = variable(ACCESS_KEY);
        let pass = UsersPass {
            source,
            destination: &self.admin,
            report: &self.report,
            roots: args.roots.iter().chain(&access_key).map(String::as_str).collect(),
            since_micros: starts.min().unwrap_or(u64::MAX),
            acceptable: &args.accept_unknown,
            prunes: args.prune_users,
            is_finished: !is_in_progress && !args.update_users,
        };
        pass.run().await;
        Ok(())
    }

    async fn bucket(
        &self,
        server: &ImportSource,
        prerequisites: &ImportPrerequisites,
        name: &str,
        lines: &[KeyLine],
    ) -> Result<(), CallError> {
        let report = &self.report;
        report.count(name, |_| {});
        let source = &SourceBucket::read(server, name, &self.args.accept_unknown).await?;
        let destination = DestinationBucket { http: &self.destination, name };
        let skipped = &self.args.skipped_settings;
        SettingsPass { admin: &self.admin, source, destination, prerequisites, skipped, report }
            .run()
            .await?;
        let options = PassOptions {
            prefix: self.prefix(),
            workers: self.args.workers.into(),
            depth: self.depth,
            allows_mass_delete: self.args.allow_mass_delete,
            accepts_new_source: self.args.accept_new_source,
            prerequisites,
        };
        if report.mode == PassMode::Run {
            destination.abort_uploads(options.prefix).await?;
        }
        let outcome = KeysPass::new(source, destination, options, report).run(lines).await;
        for kind in source.accepted.take() {
            report.warn(FindingSubject::bucket(name), kind.warning());
        }
        outcome
    }

    fn prefix(&self) -> &str {
        self.args.prefix.as_deref().unwrap_or_default()
    }

    /// Measures the whole pass for the progress lines. Only a `run` at `CompareDepth::Listing`
    /// lists the source for this. The more thorough passes at the end of an import use the
    /// destination's usage instead, because a second listing would prolong the downtime.
    async fn measure(&self, source: &ImportSource, buckets: &[String]) -> Option<PassSize> {
        let mut size = PassSize::default();
        if self.report.mode == PassMode::Run && self.depth == CompareDepth::Listing {
            for name in buckets {
                let bucket = SourceBucket::read(source, name, &[]).await.ok()?;
                let mut listing = ListingCursor::new(&bucket, self.prefix());
                while let Some(version) = listing.next_row().await.ok()? {
                    size.versions += 1;
                    size.bytes += version.size;
                }
            }
        } else if self.report.mode != PassMode::Plan && self.args.prefix.is_none() {
            let all = self.admin.call(routes::USAGE, &[]).await.ok()?;
            for usage in all.iter().filter(|usage| buckets.contains(&usage.bucket)) {
                size.versions += usage.versions + usage.delete_markers;
                size.bytes += usage.bytes;
            }
        }
        Some(size)
    }

    /// Hashes each bucket on MinIO's drives that `finish` would open to clients.
    async fn read_fingerprints(&self) -> Result<BTreeMap<String, String>, ClientError> {
        let mut hashes = BTreeMap::new();
        let Some(drives) = &self.drives else { return Ok(hashes) };
        for mark in self.own_marks().await?.iter().filter(|mark| self.is_open(mark)) {
            hashes.insert(mark.bucket.clone(), read_fingerprint(drives, &mark.bucket).await.hash);
        }
        Ok(hashes)
    }

    /// Opens the buckets to clients.
    async fn finish(&self, fingerprints: &BTreeMap<String, String>) -> Result<(), ClientError> {
        let marks = self.own_marks().await?;
        let named = &self.args.buckets;
        let unknown = named.iter().find(|name| !marks.iter().any(|mark| mark.bucket == **name));
        if unknown.is_some() || marks.is_empty() {
            let what = unknown.map_or("no bucket is".to_owned(), |name| format!("{name} is not"));
            return Err(ClientError::InvalidArguments(format!(
                "{what} being imported from {}",
                self.url
            )));
        }
        let ends_users = named.is_empty();
        for mark in
            marks.iter().filter(|it| self.is_open(it) || (ends_users && it.has_pending_users))
        {
            let mut query = vec![("bucket", mark.bucket.as_str())];
            query.extend((!ends_users).then_some(("users", "pending")));
            query.extend(fingerprints.get(&mark.bucket).map(|it| ("fingerprint", it.as_str())));
            self.admin.call(routes::IMPORT_FINISH, &query).await?;
            self.report.note_finished(&mark.bucket);
        }
        Ok(())
    }
}
