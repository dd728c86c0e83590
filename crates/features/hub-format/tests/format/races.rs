//! Writers and deletions share a bucket in memory whose requests take seeded, virtual time. After
//! every request, each list must have its files and each tag its list.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use holdfast_hub_format::{
    CachePins, CommitFile, CommitList, FetchedFiles, HubReader, HubStore, PruneRules,
    RemovalReport, RepoStore, Repository, plan_prune, prune, remove_revisions, short_hash,
};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{CallError, ServerRole};
use http::{Method, StatusCode};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep, timeout};

const TWO_DAYS: Duration = Duration::from_secs(2 * 86_400);

struct MemoryBucket {
    seed: u64,
    random: Mutex<ChaCha8Rng>,
    started: Instant,
    by_content: bool,
    requests: AtomicU32,
    repository: Repository,
    objects: Mutex<BTreeMap<String, (Bytes, Duration)>>,
}

fn etag_of(body: &[u8]) -> String {
    format!("\"{}\"", short_hash(&String::from_utf8_lossy(body)))
}

fn refusal(code: &str) -> CallError {
    let status = if code == "NoSuchKey" { StatusCode::NOT_FOUND } else { StatusCode::BAD_REQUEST };
    CallError::Refused {
        role: ServerRole::Source,
        status,
        code: code.into(),
        message: code.into(),
        cause: None,
    }
}

fn unfetched_list() -> CommitList {
    let file = CommitFile { size: 1, oid: short_hash("w"), ..CommitFile::default() };
    CommitList { on_demand: true, created: Some(0), ..CommitList::new([("w".into(), file)].into()) }
}

fn child_of_old() -> CommitList {
    CommitList { parent: Some(short_hash("old")), ..unfetched_list() }
}

impl MemoryBucket {
    /// Has the commit `old`, with one stored file and no tag. The seed decides whether that commit
    /// and the later ones name their files by content.
    async fn new(seed: u64) -> Self {
        let mut bucket = Self {
            seed,
            by_content: seed % 5 < 3,
            requests: AtomicU32::new(0),
            random: Mutex::new(ChaCha8Rng::seed_from_u64(seed)),
            started: sleep(Duration::ZERO).deadline(),
            repository: Repository::parse("o/m").unwrap(),
            objects: Mutex::default(),
        };
        let old = short_hash("old");
        let list = bucket.repo().create_commit(&old, unfetched_list()).await.unwrap();
        let key = bucket.repository.file_key(&old, "w", &list.files["w"]);
        let (etag, _) = bucket.request(Method::PUT, &key, &[], "w".into()).await.unwrap();
        bucket.repo().record_file(&old, "w", &etag).await.unwrap();
        bucket.by_content = seed % 5 < 4;
        bucket
    }

    /// Publishes a commit on top of `parent`, and moves `main`. Each file contains its path.
    async fn push(&self, parent: &str, paths: &[String]) -> String {
        let file =
            |path: &str| CommitFile { size: 1, oid: short_hash(path), ..CommitFile::default() };
        let files = paths.iter().map(|path| (path.clone(), file(path))).collect();
        let parent = Some(parent.to_owned());
        let mut list = CommitList { parent, created: Some(0), ..CommitList::new(files) };
        let commit = list.commit_id();
        let hold = self.repo().hold_commit(&commit, &mut list).await.unwrap();
        for (key, (path, _)) in list.unstored(&self.repository, &commit) {
            let stored = self.request(Method::PUT, &key, &[], path.clone().into()).await;
            list.files.get_mut(&path).unwrap().etag = stored.unwrap().0;
        }
        hold.publish(list).await.unwrap();
        hold.set_tag("main").await.unwrap();
        hold.release().await;
        commit
    }

    fn repo(&self) -> RepoStore<'_> {
        RepoStore { store: self, repository: &self.repository }
    }

    /// Mostly short, and sometimes as long as many requests.
    async fn delay(&self) {
        self.requests.fetch_add(1, Relaxed);
        let exponent = self.random.lock().unwrap().random_range(-20..12_i32).max(0);
        sleep(Duration::from_millis(1 << exponent)).await;
    }

    async fn prune(&self) -> RemovalReport {
        let now_seconds = self.started.elapsed().as_secs();
        let rules = PruneRules { now_seconds, ..PruneRules::default() };
        let plan = plan_prune(self.repo(), &rules).await.unwrap();
        prune(self.repo(), &rules, &plan.revisions).await.unwrap()
    }

    fn check(&self, objects: &BTreeMap<String, (Bytes, Duration)>) {
        let require =
            |key: String| assert!(objects.contains_key(&key), "seed {}: {key}", self.seed);
        for (key, (body, _)) in objects {
            if let Some((_, commit)) = key.split_once(".commits/") {
                let list = CommitList::parse(body).unwrap();
                for (path, file) in list.files.iter().filter(|(_, file)| file.is_stored()) {
                    require(self.repository.file_key(commit, path, file));
                }
            } else if key.contains(".refs/") {
                require(self.repository.commit_key(str::from_utf8(body).unwrap()));
            }
        }
    }
}

#[dyn_async]
impl HubReader for MemoryBucket {
    async fn get(&self, key: &str, query: &[(&'static str, &str)]) -> Result<Bytes, CallError> {
        let Some((_, prefix)) = query.iter().find(|pair| pair.0 == "prefix") else {
            return Ok(self.request(Method::GET, key, &[], Bytes::new()).await?.1);
        };
        self.delay().await;
        let mut xml = String::new();
        let objects = self.objects.lock().unwrap();
        for (key, (body, time)) in objects.iter().filter(|(key, _)| key.starts_with(prefix)) {
            xml += &format!(
                "<Contents><Key>{key}</Key><ETag>{}</ETag>\
                 <LastModified>{}</LastModified></Contents>",
                etag_of(body),
                humantime::format_rfc3339_millis(UNIX_EPOCH + *time),
            );
        }
        Ok(format!("<ListBucketResult>{xml}</ListBucketResult>").into())
    }
}

#[dyn_async]
impl HubStore for MemoryBucket {
    async fn request(
        &self,
        method: Method,
        key: &str,
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<(String, Bytes), CallError> {
        self.delay().await;
        let mut objects = self.objects.lock().unwrap();
        let current = objects.get(key).map(|(body, _)| (etag_of(body), body.clone()));
        let etag = current.as_ref().map(|(etag, _)| etag.as_str());
        for &(name, value) in headers {
            if (name == "if-match" && etag != Some(value)) || (value == "*" && etag.is_some()) {
                return Err(refusal("PreconditionFailed"));
            }
        }
        match method {
            Method::GET | Method::HEAD => return current.ok_or_else(|| refusal("NoSuchKey")),
            Method::PUT => objects.insert(key.to_owned(), (body.clone(), self.started.elapsed())),
            _ => objects.remove(key),
        };
        self.check(&objects);
        Ok((etag_of(&body), Bytes::new()))
    }

    fn stores_by_content(&self) -> bool {
        self.by_content
    }
}

#[tokio::test(start_paused = true)]
async fn no_deletion_takes_a_file_that_a_new_list_names() {
    let mut shared = 0;
    for seed in 0..600 {
        let bucket = MemoryBucket::new(seed).await;
        let writing = async {
            sleep(Duration::from_millis(seed * 5)).await;
            let list = CommitList { pinned: true, ..child_of_old() };
            bucket.repo().create_commit(&short_hash("new"), list).await.unwrap()
        };
        let deleting = async {
            match seed % 2 {
                0 => bucket.prune().await,
                _ => remove_revisions(bucket.repo(), &[short_hash("old")]).await.unwrap(),
            }
        };
        // Some deletions are killed, and leave their lock.
        let lifetime = if seed % 3 == 0 { Duration::from_secs(2) } else { TWO_DAYS };
        let (list, _) = tokio::join!(writing, timeout(lifetime, deleting));
        shared += u32::from(list.files["w"].is_stored());
    }
    assert!((50..550).contains(&shared), "both sides must win often: {shared}");
}

#[tokio::test(start_paused = true)]
async fn a_commit_is_either_tagged_or_pruned() {
    let mut tagged = 0;
    for seed in 0..300 {
        let bucket = MemoryBucket::new(seed).await;
        let tagging = async {
            sleep(Duration::from_millis(seed * 15)).await;
            bucket.repo().tag_commit("v1", &short_hash("old")).await.unwrap()
        };
        let (is_tagged, report) = tokio::join!(tagging, bucket.prune());
        assert_eq!(is_tagged, report.revisions.is_empty(), "seed {seed}");
        tagged += u32::from(is_tagged);
    }
    assert!((25..275).contains(&tagged), "both sides must win often: {tagged}");
}

#[tokio::test(start_paused = true)]
async fn an_expired_hold_frees_its_files_and_cannot_publish() {
    let bucket = MemoryBucket::new(0).await;
    let mut list = child_of_old();
    let hold = bucket.repo().hold_commit(&short_hash("new"), &mut list).await.unwrap();
    assert_eq!(bucket.prune().await.kept_files, 1);
    sleep(TWO_DAYS).await;
    hold.renew().await.unwrap();
    assert_eq!(bucket.prune().await.files, 0);
    sleep(TWO_DAYS).await;
    assert_eq!(bucket.prune().await.files, 1);
    assert!(hold.publish(list).await.is_err());
}

/// The file is stored again if the deletion wins. `check` fails if it is lost in between.
#[tokio::test(start_paused = true)]
async fn no_deletion_takes_a_file_that_a_push_keeps() {
    for seed in 0..300 {
        let bucket = MemoryBucket::new(seed).await;
        let old = [short_hash("old")];
        let writing = async {
            sleep(Duration::from_millis(seed * 5)).await;
            bucket.push(&old[0], &["w".to_owned()]).await
        };
        let (commit, removed) = tokio::join!(writing, remove_revisions(bucket.repo(), &old));
        removed.unwrap();
        assert!(bucket.repo().read_list(&commit).await.unwrap().is_some(), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_with_many_files_stores_only_the_new_one() {
    let bucket = MemoryBucket::new(0).await;
    let mut paths: Vec<String> = (0..200).map(|number| number.to_string()).collect();
    let first = bucket.push(&short_hash("old"), &paths).await;
    paths.push("new".to_owned());
    let before = bucket.requests.load(Relaxed);
    bucket.push(&first, &paths).await;
    assert!(bucket.requests.load(Relaxed) - before < 25);
}

/// Release 0.5 could copy a shared file into the commit's directory without changing the list.
#[tokio::test(start_paused = true)]
async fn a_pin_keeps_an_earlier_commits_file_until_it_has_its_own_copy() {
    let bucket = MemoryBucket::new(3).await;
    let repository = &bucket.repository;
    bucket.request(Method::PUT, &repository.upstream_key(), &[], Bytes::new()).await.unwrap();
    let pinned = CommitList { pinned: true, ..child_of_old() };
    bucket.repo().create_commit(&short_hash("new"), pinned).await.unwrap();
    let [shared, own] = ["old", "new"].map(|name| repository.files_prefix(&short_hash(name)) + "w");
    for (current, expected) in [(BTreeSet::new(), false), (BTreeSet::from([own]), true)] {
        let files = FetchedFiles {
            repo: bucket.repo(),
            keys: [shared.clone()].into(),
            current: &current,
            cache_pins: CachePins::default(),
            now_seconds: 0,
        };
        assert_eq!(files.evictable().await.unwrap().contains_key(&shared), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_prune_deletes_only_old_pieces_of_fetches() {
    let bucket = MemoryBucket::new(0).await;
    bucket.repo().tag_commit("main", &short_hash("old")).await.unwrap();
    bucket.request(Method::PUT, "models/o/m/.fetch/1/0/w", &[], "w".into()).await.unwrap();
    assert_eq!(bucket.prune().await.files, 0);
    sleep(TWO_DAYS).await;
    assert_eq!(bucket.prune().await.files, 1);
}
