//! This cluster's role in a pair of sites (`docs/standby.md`), as far as requests depend on it.
//! `holdfast-replication` changes the role.
//!
//! A *term* numbers the period in which one site is the primary. A *switch* is a planned exchange
//! of the roles. The sites sign their requests to each other with a shared *link key*. The *sender*
//! is the part of a node that sends changes to the other site.

mod credential;
pub(crate) mod revocations;
mod state;

use std::{
    collections::{BTreeMap, VecDeque},
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{ListObjects, ListVersions},
    documents::{DocumentFormat, JsonDocument},
    shared_settings::SITE_BUCKET,
};
use holdfast_iam::directory::SealingKeys;
use holdfast_macros::dyn_async;
use holdfast_types::{
    OperationId,
    seam::{Clock, Random},
    view::ClusterRole,
};

pub(super) use self::state::parse_link_key;
pub use self::{
    credential::RevocationCredential,
    revocations::{RevocationAction, RevocationLog, RevocationOutcome, SiteRevocation},
    state::{FormerSite, SiteLink, SiteState, link_access_key},
};

/// The name prefix of rescue buckets. Before a site rejoins as the standby, it saves the versions
/// that the other site lacks in such buckets.
pub const RESCUE_BUCKET_PREFIX: &str = "rescue-term-";

pub(crate) const DOCUMENT: DocumentFormat<SiteState> = DocumentFormat::json("site");

/// The maximum age of the cached state for health checks and for verifying the link key.
const RECENT_MICROS: u64 = 1_000_000;

/// The document that lists the most recently deleted buckets, which a standby may still have. It
/// has their IDs and deletion times, oldest first.
pub(crate) const DELETIONS_DOCUMENT: DocumentFormat<VecDeque<(String, u64)>> =
    DocumentFormat::json("site-deleted-buckets");
const DELETIONS_MAX: usize = 4096;

/// A request waits up to 12 s while a starting node checks its role with the other site. That check
/// waits up to 5 s for each of two replies.
const HOLD_POLLS: u32 = 600;
const HOLD_POLL_EVERY: Duration = Duration::from_millis(20);

/// The stored [`SiteState`].
pub struct SiteDocument {
    /// The revocations that the other site has not confirmed.
    pub revocations: RevocationLog,
    store: Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    document: JsonDocument<SiteState>,
    deletions: JsonDocument<VecDeque<(String, u64)>>,
    holds_clients: AtomicBool,
    holds_sender: AtomicBool,
}

impl SiteDocument {
    pub(super) fn new(
        store: Arc<dyn ObjectStore>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
    ) -> Self {
        let document = JsonDocument::new(DOCUMENT, store.clone(), clock.clone());
        let deletions = JsonDocument::new(DELETIONS_DOCUMENT, store.clone(), clock.clone());
        let holds_clients = AtomicBool::new(false);
        let holds_sender = AtomicBool::new(false);
        let revocations = RevocationLog::new(store.clone(), clock.clone(), random.clone());
        Self { revocations, store, clock, random, document, deletions, holds_clients, holds_sender }
    }

    /// Makes client requests and the sender wait, until this node has checked its role with the
    /// other site (INV-SITE-7).
    pub fn hold(&self) {
        self.holds_clients.store(true, Ordering::Release);
        self.holds_sender.store(true, Ordering::Release);
    }

    /// Whether this node has yet to try to reach the other site.
    #[must_use]
    pub fn holds_clients(&self) -> bool {
        self.holds_clients.load(Ordering::Acquire)
    }

    /// Whether the sender must wait. It waits until the other site has confirmed that this site was
    /// not restored to an earlier state.
    #[must_use]
    pub fn holds_sender(&self) -> bool {
        self.holds_sender.load(Ordering::Acquire)
    }

    /// Ends [`Self::holds_clients`].
    pub fn release_clients(&self) {
        self.holds_clients.store(false, Ordering::Release);
    }

    /// Ends [`Self::holds_sender`].
    pub fn release_sender(&self) {
        self.holds_sender.store(false, Ordering::Release);
    }

    /// Waits while a starting node checks whether its cluster is still the primary.
    ///
    /// # Errors
    /// When that takes too long, or the store does not respond.
    #[dyn_async]
    pub async fn wait_for_role(&self) -> Result<(), StoreError> {
        let is_in_doubt = |role: ClusterRole| role.sends() || role == ClusterRole::Demoted;
        for _ in 0..HOLD_POLLS {
            if !self.holds_clients() || !is_in_doubt(self.recent().await?.role) {
                return Ok(());
            }
            tokio::time::sleep(HOLD_POLL_EVERY).await;
        }
        let message = "this node is still checking whether its site is the primary".to_owned();
        Err(StoreError::Overloaded { message })
    }

    /// Admits a client's request. It costs no I/O once the node has started.
    ///
    /// # Errors
    /// When the site serves only root (INV-SITE-8), or as [`Self::wait_for_role`].
    pub async fn admit(&self, is_root: bool) -> Result<(), StoreError> {
        if self.holds_clients() {
            self.wait_for_role().await?;
        }
        if is_root || !self.document.last_read().is_some_and(|it| it.has_outdated_users()) {
            return Ok(());
        }
        let message = "this site's users and policies may be outdated, so it serves only root \
                       until `adminctl site rejoin` has finished or it is promoted; use the \
                       primary site";
        Err(StoreError::AccessDenied { message: message.to_owned() })
    }

    /// The current state.
    ///
    /// # Errors
    /// When the store fails, or the document is corrupt.
    #[dyn_async]
    pub async fn read(&self) -> Result<Arc<SiteState>, StoreError> {
        Box::pin(self.document.read()).await
    }

    /// The state, from a cached copy that is at most a second old.
    ///
    /// # Errors
    /// As for [`Self::read`].
    pub async fn recent(&self) -> Result<Arc<SiteState>, StoreError> {
        let since = self.clock.boottime_micros().saturating_sub(RECENT_MICROS);
        self.document.read_since(since).await
    }

    /// Whether a load balancer in front of both sites should send clients here. This is false for a
    /// cluster that was never paired, because it may be an empty reinstallation of the primary.
    #[dyn_async]
    pub async fn serves_as_primary(&self) -> bool {
        !self.holds_clients()
            && self.recent().await.is_ok_and(|state| {
                state.role.accepts_changes() && state.term > 0 && !state.left_unpromoted
            })
    }

    /// The secret of the link key, if `cluster` is the other site.
    pub(super) async fn link_secret(
        &self,
        cluster: &str,
        keys: &SealingKeys,
    ) -> Result<Option<String>, StoreError> {
        let mut state = self.recent().await?;
        if state.peer_cluster != cluster {
            state = self.read().await?;
        }
        if state.peer_cluster != cluster
            && let Some(last) = state.last_messages.get(cluster)
        {
            let message = format!("this site has left the pair; its last message is {last}");
            return Err(StoreError::BodyRejected { code: "InvalidAccessKeyId", message });
        }
        Ok(state.secret(keys).filter(|_| state.peer_cluster == cluster).map(|(secret, _)| secret))
    }

    /// Changes the state, and returns the result. `edit` may be called several times.
    ///
    /// # Errors
    /// When `edit` fails, or the document cannot be read or stored.
    #[dyn_async]
    pub async fn change(
        &self,
        edit: &(dyn Fn(&mut SiteState) -> Result<(), StoreError> + Send + Sync),
    ) -> Result<Arc<SiteState>, StoreError> {
        loop {
            let old = Box::pin(self.document.read_copy()).await?;
            let mut new = old.content.clone();
            edit(Arc::make_mut(&mut new))?;
            if new == old.content {
                return Ok(new);
            }
            if self.document.replace(&old, &new).await? {
                if new.role != old.content.role {
                    let role = new.role.description();
                    tracing::info!(term = new.term, "this cluster is now {role}");
                }
                self.read().await?;
                return Ok(new);
            }
        }
    }

    /// Fails unless clients may change buckets and users. Pass the result to [`Self::end_change`].
    pub(crate) async fn begin_change(&self) -> Result<Arc<SiteState>, StoreError> {
        self.wait_for_role().await?;
        let state = self.read().await?;
        if state.role.accepts_changes() {
            return Ok(state);
        }
        let role = state.role.description();
        let message = format!("this cluster is {role} and read-only; use the primary site");
        Err(StoreError::InvalidRequest { message })
    }

    /// Call this after storing a change. If a switch began since [`Self::begin_change`], this makes
    /// the switch send the change too (INV-SITE-3). Fails if the other site has become the primary,
    /// because that site may lack the change.
    pub(crate) async fn end_change(&self, begun: &SiteState) -> Result<(), StoreError> {
        if begun.role != ClusterRole::Primary {
            return Ok(());
        }
        // A switch sends the remaining changes in rounds. It hands the role over only if `revision`
        // stayed the same during a round, so raising `revision` forces another round.
        let repeat_round = |state: &mut SiteState| {
            state.revision += u64::from(state.role == ClusterRole::Draining);
            Ok(())
        };
        let keeps_changes = |role: ClusterRole| role.accepts_changes() || role.sends();
        let message = match self.change(&repeat_round).await {
            Ok(now) if keeps_changes(now.role) && now.term == begun.term => return Ok(()),
            Ok(_) => "the site's role changed during the request".to_owned(),
            Err(error) => format!("cannot confirm that this site is still the primary: {error}"),
        };
        Err(StoreError::Unknown { message })
    }

    /// Creates a bucket. At a primary, the bucket gets the site's role and the ID by which both
    /// sites know it.
    ///
    /// # Errors
    /// When the cluster is read-only, its role changes or cannot be confirmed, or as
    /// [`ObjectStore::create_bucket_with`].
    #[dyn_async]
    pub async fn create_bucket(
        &self,
        name: &str,
        location: &str,
        mut settings: BTreeMap<String, String>,
    ) -> Result<(), StoreError> {
        let state = self.begin_change().await?;
        if let Some(role) = state.bucket_role() {
            role.store(&mut settings);
            settings.insert(SITE_BUCKET.to_owned(), OperationId::draw(&*self.random).to_string());
        }
        self.store.create_bucket_with(name, location, settings).await?;
        self.end_change(&state).await
    }

    /// Deletes a bucket through `store`, which has the caller's permissions. The deletion is
    /// recorded first, because a standby deletes only buckets with such a record (INV-SITE-6).
    ///
    /// # Errors
    /// As [`ObjectStore::delete_bucket`].
    #[dyn_async]
    pub async fn delete_bucket(
        &self,
        store: &dyn ObjectStore,
        name: &str,
    ) -> Result<(), StoreError> {
        if self.read().await?.term == 0 {
            return store.delete_bucket(name).await;
        }
        if let Some(identity) = store.settings(name).await?.texts.get(SITE_BUCKET) {
            let list = ListObjects { bucket: name.to_owned(), limit: 1, ..ListObjects::default() };
            let page = self.store.list_versions(ListVersions { list, after_version: None }).await?;
            if !page.versions.is_empty() {
                return Err(StoreError::BucketNotEmpty { bucket: name.to_owned() });
            }
            let now = self.clock.wall_micros();
            let record = |deleted: &mut VecDeque<(String, u64)>| {
                deleted.retain(|(other, _)| other != identity);
                deleted.push_back((identity.clone(), now));
                if deleted.len() > DELETIONS_MAX {
                    deleted.pop_front();
                }
            };
            self.deletions.change(&record).await?;
        }
        store.delete_bucket(name).await
    }

    /// Whether a bucket deletion is recorded for this period.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn has_deletion_in(&self, micros: RangeInclusive<u64>) -> Result<bool, StoreError> {
        Ok(self.deletions.read().await?.iter().any(|(_, time)| micros.contains(time)))
    }

    /// When a client deleted the bucket with this [`SITE_BUCKET`] ID, if that is still recorded.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn deletion_time(&self, identity: &str) -> Result<Option<u64>, StoreError> {
        Ok(self
            .deletions
            .read()
            .await?
            .iter()
            .find(|(id, _)| id == identity)
            .map(|(_, micros)| *micros))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_memory_cluster::memory_store;
    use holdfast_types::{
        ClusterLevel,
        seam::{ManualClock, SeededRandom},
    };

    use super::*;

    /// INV-SITE-3.
    #[tokio::test]
    async fn a_change_during_a_switch_succeeds_only_if_it_postpones_the_handover() {
        let clock = Arc::new(ManualClock::at(1_700_000_000_000_000));
        let store = memory_store(clock.clone(), ClusterLevel::NEWEST);
        let site = SiteDocument::new(store, clock, Arc::new(SeededRandom::new(2)));
        let enter = async |role, term| {
            let edit = move |state: &mut SiteState| {
                state.enter(role, term);
                Ok(())
            };
            site.change(&edit).await.unwrap()
        };
        let begun = enter(ClusterRole::Primary, 1).await;
        let draining = enter(ClusterRole::Draining, 1).await;
        site.end_change(&begun).await.unwrap();
        assert!(site.read().await.unwrap().revision > draining.revision);
        enter(ClusterRole::HandingOver, 2).await;
        assert!(matches!(site.end_change(&begun).await, Err(StoreError::Unknown { .. })));
    }
}
