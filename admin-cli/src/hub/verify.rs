//! `adminctl hub verify`: compares the commit lists with the objects, and repairs what it can.
//!
//! A commit's *list* is the stored document that names its files. *Pull-through* fetches missing
//! files from another hub, the *upstream*.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use holdfast_hub_format::{
    CommitFile, CommitList, RepoOrigin, Repository, RevisionKind, RevisionSummary, is_commit,
};
use holdfast_remote::s3::CallError;
use serde::Serialize;

use super::{
    FILES_AT_ONCE,
    bucket::{HubBucket, ObjectContent},
    failure, note,
    upload::{FileUpload, UploadCounters},
};
use crate::{
    client::{Client, ClientError},
    tables::{self, bytes},
};

#[derive(Default, Serialize)]
struct HubVerification {
    commits: usize,
    problems: Vec<CommitProblem>,
}

#[derive(Serialize)]
struct CommitProblem {
    repository: String,
    commit: String,
    /// Empty if the problem concerns the whole commit.
    path: String,
    problem: String,
    /// How the problem was repaired, if it was.
    repair: Option<&'static str>,
}

/// A file whose object does not have the recorded ETag.
struct SuspectFile {
    commit: String,
    path: String,
    key: String,
    file: CommitFile,
}

pub(super) async fn run(
    client: &Client,
    bucket: &HubBucket,
    prefix: Option<&str>,
    repair: bool,
    json: bool,
) -> Result<String, ClientError> {
    let mut report = HubVerification::default();
    for (repository, revisions) in &bucket.repositories(client, prefix).await.map_err(failure)? {
        let intact_keys = BTreeMap::new();
        let mut check = RepoCheck { bucket, repository, report: &mut report, intact_keys };
        if let Err(error) = check.run(revisions, repair).await {
            check.add("", "", &format!("the check did not finish: {error}"));
        }
    }
    let text = tables::print(json, &report, || report.describe(repair))?;
    if report.unrepaired() == 0 { Ok(text) } else { Err(ClientError::PartlyDone(text)) }
}

impl HubVerification {
    fn unrepaired(&self) -> usize {
        self.problems.iter().filter(|it| it.repair.is_none()).count()
    }

    fn describe(&self, has_repaired: bool) -> String {
        let checked = format!("checked {} commits", self.commits);
        if self.problems.is_empty() {
            return format!("{checked}: no damage");
        }
        let mut table = tables::table(&["repository", "commit", "file", "problem", "repair"]);
        for it in &self.problems {
            let commit = it.commit.get(..8).unwrap_or_default();
            table.add_row([
                &*it.repository,
                commit,
                &it.path,
                &it.problem,
                it.repair.unwrap_or(""),
            ]);
        }
        let verdict = match self.unrepaired() {
            0 => "all damage is repaired".to_owned(),
            left if has_repaired => format!(
                "{left} problems remain; restore those objects and repair again, repeat the \
                 import or push, or remove the commit"
            ),
            left => format!("{left} problems; run the command again with --repair"),
        };
        format!("{table}\n{checked}: {verdict}")
    }
}

struct RepoCheck<'a> {
    bucket: &'a HubBucket,
    repository: &'a Repository,
    report: &'a mut HubVerification,
    /// The key of an intact object for each content hash.
    intact_keys: BTreeMap<String, String>,
}

impl RepoCheck<'_> {
    async fn run(&mut self, revisions: &[RevisionSummary], repair: bool) -> Result<(), CallError> {
        let suspects = self.find_suspects(revisions).await?;
        let contents = hash_objects(self.bucket, &suspects).await;
        let mut intact = BTreeMap::new();
        let mut intact_rows = Vec::new();
        let mut lost = Vec::new();
        for suspect @ SuspectFile { commit, path, key, file } in &suspects {
            match &contents[&(key.as_str(), file.content_hash())] {
                // The object was stored after the listing.
                Ok(ObjectContent::Intact(etag)) if *etag == file.etag => {}
                Ok(ObjectContent::Intact(etag)) => {
                    intact.insert(key.clone(), CommitFile { etag: etag.clone(), ..file.clone() });
                    self.intact_keys.insert(file.content_hash().to_owned(), key.clone());
                    intact_rows.push(self.add(commit, path, "intact, but has another ETag"));
                }
                // The object is not served, and the next fetch replaces it.
                Ok(_) if !file.is_stored() => {}
                Ok(content) => {
                    let is_missing = matches!(content, ObjectContent::Missing);
                    let problem = if is_missing { "missing" } else { "has other content" };
                    lost.push((self.add(commit, path, problem), suspect));
                }
                Err(error) => _ = self.add(commit, path, &format!("unreadable: {error}")),
            }
        }
        if !repair {
            return Ok(());
        }
        self.record_etags(&intact).await?;
        for row in intact_rows {
            self.report.problems[row].repair = Some("recorded the ETag");
        }
        self.restore(&lost).await
    }

    async fn record_etags(&self, files: &BTreeMap<String, CommitFile>) -> Result<(), CallError> {
        if files.is_empty() {
            return Ok(());
        }
        self.bucket.repo(self.repository).replace_etags(files).await
    }

    async fn find_suspects(
        &mut self,
        revisions: &[RevisionSummary],
    ) -> Result<Vec<SuspectFile>, CallError> {
        let repo = self.bucket.repo(self.repository);
        let prefix = self.repository.prefix();
        let objects = repo.list_by_key(&prefix).await?;
        let mut suspects = Vec::new();
        for revision in revisions.iter().filter(|it| is_commit(&it.revision)) {
            let commit = &revision.revision;
            match repo.read_list(commit).await {
                Ok(Some(mut list)) => {
                    self.report.commits += 1;
                    list.add_fetched(self.repository, commit, &objects);
                    for (path, file) in list.files {
                        let key = self.repository.file_key(commit, &path, &file);
                        // This also catches a fetched file that was restored or edited, which
                        // `add_fetched` no longer recognizes.
                        if objects.get(&key).map_or("", |it| &it.etag) != file.etag {
                            suspects.push(SuspectFile { commit: commit.clone(), path, key, file });
                        } else if file.is_stored() {
                            self.intact_keys.insert(file.content_hash().to_owned(), key);
                        }
                    }
                }
                Ok(None) if !revision.tags.is_empty() => {
                    let key = self.repository.commit_key(commit);
                    self.add(commit, "", &format!("it has a tag, but {key} is missing"));
                }
                Ok(None) if revision.kind == RevisionKind::Incomplete => {
                    note(&format!("warning: {} is incomplete, and was skipped", revision.prefix));
                }
                Ok(None) => {}
                Err(error) => _ = self.add(commit, "", &error.to_string()),
            }
        }
        Ok(suspects)
    }

    /// Restores each lost file from an intact copy, or else leaves it for pull-through to fetch.
    /// `lost` pairs each file with the index of its row in the report.
    async fn restore(&mut self, lost: &[(usize, &SuspectFile)]) -> Result<(), CallError> {
        let bucket = self.bucket;
        let repo = bucket.repo(self.repository);
        let is_pulled = !lost.is_empty() && repo.origin().await? == RepoOrigin::Upstream;
        let mut restored = BTreeMap::new();
        for (row, SuspectFile { commit, path, key, file }) in lost {
            let mut repair = None;
            if let Some(original) = self.intact_keys.get(file.content_hash()) {
                if !restored.contains_key(key) {
                    let counters = &UploadCounters::default();
                    let path = original;
                    let upload = FileUpload { bucket, source: bucket, key, path, file, counters };
                    let etag = Box::pin(upload.run()).await?;
                    restored.insert(key.clone(), CommitFile { etag, ..file.clone() });
                }
                repair = Some("restored from an equal file");
            } else if is_pulled {
                let forget = |list: &mut CommitList| {
                    let entry = list.files.get_mut(path).filter(|entry| **entry == *file);
                    if let Some(entry) = entry.filter(|_| list.on_demand) {
                        entry.clear_location();
                    }
                };
                let list = repo.update_list(commit, &forget).await?;
                repair = list.filter(|it| it.on_demand).map(|_| "pull-through will fetch it again");
            }
            self.report.problems[*row].repair = repair;
        }
        self.record_etags(&restored).await
    }

    /// Returns the problem's row in the report.
    fn add(&mut self, commit: &str, path: &str, problem: &str) -> usize {
        self.report.problems.push(CommitProblem {
            repository: self.repository.url_path(),
            commit: commit.to_owned(),
            path: path.to_owned(),
            problem: problem.to_owned(),
            repair: None,
        });
        self.report.problems.len() - 1
    }
}

/// Hashes the suspects' objects. Results are indexed by key and expected hash, so that an object
/// that several commits share is read only once.
async fn hash_objects<'a>(
    bucket: &HubBucket,
    suspects: &'a [SuspectFile],
) -> BTreeMap<(&'a str, &'a str), Result<ObjectContent, CallError>> {
    let objects: BTreeMap<_, _> =
        suspects.iter().map(|it| ((it.key.as_str(), it.file.content_hash()), &it.file)).collect();
    let hashing = stream::iter(objects).map(|((key, hash), file)| async move {
        note(&format!("checking {key}, {}", bytes(file.size)));
        ((key, hash), bucket.check_content(key, file).await)
    });
    hashing.buffer_unordered(FILES_AT_ONCE).collect().await
}
