//! Prevents the deletion of files that a commit's list of files is about to name.
//!
//! A *hold* is an object that names the files that a writer needs. A *sweep* deletes unused files
//! under a lock object.
//!
//! A writer stores its hold and then looks for sweeps. A sweep stores its lock and then reads the
//! holds. At least one sees the other: the writer waits, or the sweep keeps the writer's files.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use holdfast_types::ErrorCause;
use http::Method;
use tokio::time::{sleep, timeout};

use crate::{CommitList, RepoStore, Repository};

/// A hold that was not renewed for this long belongs to a killed writer.
pub const HOLD_SECONDS: u64 = 86_400;

/// A sweep's lock expires this long after its last renewal. This must exceed twice
/// `RENEWAL_TIMEOUT`, plus the clock skew between nodes and the time of a DELETE in flight.
pub const SWEEP_SECONDS: u64 = 120;
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(30);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

/// Marks a DELETE whose sender has a sweep's lock and has read the holds. The node then does
/// neither, because the hold of a later writer, who waits for the sweep, must not make it fail.
pub const SWEEP_HEADER: &str = "x-holdfast-hub-sweep";

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const SWEEP: &str = "sweep";

/// While this hold is stored and has not expired, no sweep deletes the commit's files, and
/// `adminctl hub prune` does not remove the commit. An explicit removal of the commit cancels the
/// hold.
pub struct CommitHold<'a> {
    pub(crate) repo: RepoStore<'a>,
    pub(crate) commit: String,
    /// For the keys that the writer may replace, the ETag that older lists may record.
    pub(crate) earlier_etags: BTreeMap<String, String>,
    key: String,
}

impl<'a> CommitHold<'a> {
    /// Stores a hold, and waits until the sweeps that may have missed it have ended. Only then can
    /// the caller rely on the files that it finds.
    pub(crate) async fn acquire(
        repo: RepoStore<'a>,
        commit: &str,
        list: &CommitList,
    ) -> Result<Self, CallError> {
        let key = new_key(repo.repository, commit)?;
        let hold = Self { repo, commit: commit.to_owned(), earlier_etags: BTreeMap::new(), key };
        let keys: BTreeSet<String> = list.keys(repo.repository, commit).collect();
        let prefix = repo.repository.prefix();
        let paths: Vec<&str> = keys.iter().map(|key| &key[prefix.len()..]).collect();
        repo.put(
            &hold.key,
            serde_json::to_vec(&paths).expect("the paths serialize to JSON").into(),
        )
        .await?;
        if let Err(error) = hold.wait_for_sweeps().await {
            hold.release().await;
            return Err(error);
        }
        Ok(hold)
    }
}

#[dyn_async]
impl CommitHold<'_> {
    /// Makes the hold last for a day from now. Fails if the hold's object is gone, because a sweep
    /// has deleted it after it expired, or `adminctl hub remove` has cancelled it.
    pub async fn renew(&self) -> Result<(), CallError> {
        if let Some((etag, json)) = self.repo.read(&self.key).await? {
            self.repo.replace(&self.key, Some(&etag), json).await?;
        }
        self.confirm().await
    }

    /// Ends the hold. If the request fails, the hold expires instead.
    pub async fn release(&self) {
        let _ = self.repo.delete(&self.key).await;
    }

    pub(crate) async fn confirm(&self) -> Result<(), CallError> {
        self.written_seconds().await.map(drop)
    }

    async fn written_seconds(&self) -> Result<u64, CallError> {
        match self.repo.list(&self.key).await?.first() {
            Some(own) => own.modified_seconds(),
            None => Err(CallError::Invalid(format!(
                "another command has removed {}@{} while it was being written; try again",
                self.repo.repository, self.commit
            ))),
        }
    }

    /// Waits until every sweep's lock is gone or has expired. It compares only times from the
    /// cluster, because this machine's clock may differ.
    async fn wait_for_sweeps(&self) -> Result<(), CallError> {
        let mut now = Duration::from_secs(self.written_seconds().await?);
        loop {
            let mut ends_at = 0;
            for sweep in self.repo.list(&self.repo.repository.lock_key(SWEEP)).await? {
                ends_at = ends_at.max(sweep.modified_seconds()? + SWEEP_SECONDS);
            }
            if now.as_secs() >= ends_at {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
            now += POLL_INTERVAL;
        }
    }
}

/// Makes new writers of a repository wait while files are deleted.
pub(crate) struct SweepLock<'a> {
    pub(crate) repo: RepoStore<'a>,
    key: String,
    /// Whether a full bucket has refused to store the lock. Such a bucket refuses holds too, and
    /// deletions must still work in it.
    was_refused: AtomicBool,
}

impl<'a> SweepLock<'a> {
    pub(crate) fn new(repo: RepoStore<'a>) -> Result<Self, CallError> {
        Ok(Self { repo, key: new_sweep_key(repo.repository)?, was_refused: AtomicBool::new(false) })
    }

    /// Runs `work` under the lock. The work stops if the lock cannot be renewed in time.
    pub(crate) async fn run<T>(
        &self,
        work: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        self.write_after(Duration::ZERO).await?;
        let renewing = async {
            loop {
                if let Err(error) = self.write_after(RENEWAL_INTERVAL).await {
                    break error;
                }
            }
        };
        let result = tokio::select! {
            biased;
            error = renewing => return Err(error),
            result = work => result,
        };
        // After a timeout, a DELETE may still be in flight, so the lock is left to expire.
        if !result.as_ref().is_err_and(CallError::is_transient) {
            self.repo.delete(&self.key).await?;
        }
        result
    }

    /// Deletes a file that no list or hold has named since the lock was stored.
    pub(crate) async fn delete_file(&self, key: &str) -> Result<(), CallError> {
        let headers = [(SWEEP_HEADER, "1")];
        self.repo.store.request(Method::DELETE, key, &headers, Bytes::new()).await.map(drop)
    }

    /// Writes the lock again if a full bucket had refused it. Returns true in that case, because a
    /// writer may have started while there was no lock.
    pub(crate) async fn retry_if_refused(&self) -> Result<bool, CallError> {
        if !self.was_refused.swap(false, Relaxed) {
            return Ok(false);
        }
        self.write_after(Duration::ZERO).await.map(|()| true)
    }

    async fn write_after(&self, delay: Duration) -> Result<(), CallError> {
        let writing = async {
            sleep(delay).await;
            self.repo.put(&self.key, Bytes::new()).await
        };
        let late = |_| CallError::Invalid(format!("cannot write {} in time; try again", self.key));
        match timeout(RENEWAL_TIMEOUT, writing).await.map_err(late)? {
            Err(error) if is_full(&error) => self.was_refused.store(true, Relaxed),
            written => written?,
        }
        Ok(())
    }
}

/// Whether the bucket's quota or the cluster's drives have no space for a write.
#[must_use]
pub fn is_full(error: &CallError) -> bool {
    error.has_code("XMinioAdminBucketQuotaExceeded") || error.has_cause(ErrorCause::NoSpace)
}

/// The keys that writers hold, by their commits. Holds from before `since_seconds` are left out.
pub(crate) async fn read_holds(
    repo: RepoStore<'_>,
    since_seconds: u64,
) -> Result<BTreeMap<String, Vec<String>>, CallError> {
    let prefix = repo.repository.prefix();
    let mut holds: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for lock in repo.list(&repo.repository.lock_key("")).await? {
        let key = repo.repository.lock_key(&lock.path);
        let Some((commit, _)) = lock.path.split_once('.') else { continue };
        if commit != SWEEP
            && lock.modified_seconds()? >= since_seconds
            && let Some((_, json)) = repo.read(&key).await?
        {
            let paths: Vec<String> = serde_json::from_slice(&json).map_err(|why| {
                CallError::Invalid(format!("cannot read {key}: {why}; delete that object"))
            })?;
            let keys = paths.iter().map(|path| format!("{prefix}{path}"));
            holds.entry(commit.to_owned()).or_default().extend(keys);
        }
    }
    Ok(holds)
}

/// Deletes the holds and locks that killed commands have left, and the holds of `cancelled`
/// commits. It runs in a sweep, so the modification time of the newest lock is the cluster's
/// current time.
pub(crate) async fn clear_locks(
    repo: RepoStore<'_>,
    cancelled: &[String],
) -> Result<(), CallError> {
    let locks = repo.list(&repo.repository.lock_key("")).await?;
    let mut now = 0;
    for lock in &locks {
        now = now.max(lock.modified_seconds()?);
    }
    for lock in &locks {
        let owner = lock.path.split('.').next().unwrap_or_default();
        let is_cancelled = owner != SWEEP && cancelled.iter().any(|commit| commit == owner);
        if is_cancelled || lock.modified_seconds()? + HOLD_SECONDS < now {
            repo.delete(&repo.repository.lock_key(&lock.path)).await?;
        }
    }
    Ok(())
}

/// The key for the lock of a new sweep.
///
/// # Errors
/// When the system has no source of randomness.
pub fn new_sweep_key(repository: &Repository) -> Result<String, CallError> {
    new_key(repository, SWEEP)
}

fn new_key(repository: &Repository, owner: &str) -> Result<String, CallError> {
    let random = ring::rand::generate::<[u8; 8]>(&ring::rand::SystemRandom::new())
        .map_err(|_| CallError::Invalid("the system has no source of randomness".to_owned()))?;
    Ok(repository.lock_key(&format!("{owner}.{}", hex::encode(random.expose()))))
}
