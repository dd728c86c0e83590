//! The sender, to which the feed hands each change for each destination.
//!
//! A write is *unblocked* once an operator has run `adminctl replicate unblock` for it. Later
//! deletes then no longer wait for that write.
//!
//! | module | holds |
//! |---|---|
//! | `attempts` | one delivery: locks, limits, retries and the version's status |
//! | `holdfast`, `minio`, `minio_attributes`, `mirror` | the requests for each kind of server |
//! | `minio_default` | the default retention of a bucket at MinIO |
//! | `mirror_encryption` | the encryption of a mirror's copies |
//! | `own_null` | the check that a `null` version replaces no object of the destination's own |
//! | `reused_keys`, `reuse_scan` | delaying a write to a key that has an unsent delete |
//! | `private_markers` | keeping the hub's private repositories private at a standby |
//! | `early_delete`, `kept_deletes` | which deletes may be sent ahead of stuck writes |
//! | `spare_copy` | the temporary key that keeps an object while keys swap objects |
//! | `upload`, `parts`, `saved_uploads` | large bodies, in parts that survive a restart |
//! | `body`, `headers` | bodies with their MD5, and the description of a version |
//! | `transfer` | the reads and requests that all kinds use |
//! | `link`, `bandwidth`, `counters` | the limits and statistics of a destination |
//! | `recent_writes` | the delivered writes that a spot check looks for |
//! | `error`, `source_failures` | why a change was not sent, and for how long |

mod attempts;
mod bandwidth;
mod body;
mod counters;
mod early_delete;
mod error;
#[cfg(debug_assertions)]
#[doc(hidden)]
pub mod fuzzing;
mod headers;
mod holdfast;
mod kept_deletes;
mod link;
mod minio;
mod minio_attributes;
mod minio_default;
mod mirror;
mod mirror_encryption;
mod own_null;
mod parts;
mod private_markers;
mod recent_writes;
mod reuse_scan;
mod reused_keys;
pub(crate) mod saved_uploads;
mod source_failures;
mod spare_copy;
mod transfer;
mod upload;

use std::{collections::BTreeMap, sync::Arc};

use futures::FutureExt as _;
use holdfast_engine::ChangeFeed;
use holdfast_engine_api::{
    ObjectStore,
    replication::{ChangeQueue, ChangeSink, SendObstacle, SendOutcome, VersionChange},
};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::PooledClient;
use holdfast_services::destinations::{DestinationKind, DestinationRegistry, RemoteDestination};
use holdfast_types::seam::Clock;
use parking_lot::Mutex;

pub use self::counters::SendCounters;
use self::{
    error::{SendError, SendResult},
    link::{DestinationLink, ServerBudget},
    saved_uploads::SavedUploads,
    transfer::{Arrival, ChangeTransfer, SenderContext},
};
pub(crate) use self::{
    minio_attributes::{has_lock_at_minio, lock_in},
    recent_writes::DeliveredWrite,
};
use crate::client::{connect, responds};

/// A change that still loses races at this age is reported. Wrong clocks can be the cause.
const RACE_MICROS_MAX: u64 = 60_000_000;

/// A destination's failures are logged at most this often.
const LOG_EVERY_MICROS: u64 = 60_000_000;

/// Sends this node's share of the changes to their destinations.
pub struct Replicator {
    context: SenderContext,
    /// By destination ID.
    links: Mutex<BTreeMap<String, Arc<DestinationLink>>>,
}

impl Replicator {
    /// Starts to send the changes in `feed`. `cluster` is the ID of this cluster.
    pub fn start(
        cluster: String,
        store: Arc<dyn ObjectStore>,
        feed: &Arc<ChangeFeed>,
        registry: Arc<DestinationRegistry>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        let uploads = SavedUploads::new(store.clone(), clock.clone());
        let replicator = Arc::new(Self {
            context: SenderContext {
                cluster,
                store,
                registry,
                clock,
                uploads,
                feed: Arc::downgrade(feed),
            },
            links: Mutex::default(),
        });
        feed.start(replicator.clone());
        replicator
    }

    pub(crate) fn cluster(&self) -> &str {
        &self.context.cluster
    }

    /// This node's statistics for the destination with this ID.
    #[must_use]
    pub fn counters(&self, id: &str) -> SendCounters {
        let counters = self.links.lock().get(id).map(|link| link.counters.lock().clone());
        counters.unwrap_or_default().without_old_failures(self.context.clock.wall_micros())
    }

    /// Some writes that this node has delivered to a destination, oldest first.
    pub(crate) fn recent_writes(&self, id: &str) -> Vec<DeliveredWrite> {
        let writes = self.links.lock().get(id).map(|link| link.recent_writes.lock().0.clone());
        writes.unwrap_or_default()
    }

    /// Removes writes from [`Self::recent_writes`].
    pub(crate) fn forget_writes(&self, id: &str, checked: &[DeliveredWrite]) {
        if let Some(link) = self.links.lock().get(id) {
            link.recent_writes.lock().0.retain(|write| !checked.contains(write));
        }
    }

    /// The client of a stored destination, which keeps its connections.
    ///
    /// # Errors
    /// Why the destination's settings cannot be used.
    pub fn client(
        &self,
        destination: &Arc<RemoteDestination>,
    ) -> Result<Arc<PooledClient>, String> {
        let link = self.link(destination);
        let mut cached = link.client.lock();
        if let Some((_, client)) = cached.as_ref().filter(|(known, _)| known == destination) {
            return Ok(client.clone());
        }
        let client = Arc::new(connect(&self.context.registry, destination, &self.context.clock)?);
        *cached = Some((destination.clone(), client.clone()));
        Ok(client)
    }

    fn link(&self, destination: &RemoteDestination) -> Arc<DestinationLink> {
        let mut links = self.links.lock();
        if let Some(link) = links.get(&destination.id) {
            return link.clone();
        }
        let registry = self.context.registry.clone();
        links.retain(|id, _| registry.get(id).is_some());
        let shared = links.values().find(|link| link.server.endpoints == destination.endpoints);
        let server = match shared {
            Some(link) => link.server.clone(),
            None => Arc::new(ServerBudget::new(destination.endpoints.clone())),
        };
        let id = destination.id.clone();
        let feed = self.context.feed.clone();
        let rate = Box::new(move || {
            let limit = Some(registry.get(&id)?.bandwidth).filter(|limit| *limit > 0)?;
            Some(limit.div_ceil(feed.upgrade()?.live_nodes() as u64))
        });
        let link = Arc::new(DestinationLink::new(server, rate, self.context.clock.clone()));
        links.insert(destination.id.clone(), link.clone());
        link
    }

    /// Sends a change, and counts the outcome. `is_early` is set for a delete that is sent ahead of
    /// earlier writes that are stuck.
    async fn send_change(
        &self,
        destination: &str,
        change: &VersionChange,
        queue: ChangeQueue,
        is_early: bool,
    ) -> SendOutcome {
        let destination = match self.context.registry.find(destination).await {
            Ok(Some(held)) if self.context.registry.is_held(&held) => {
                return SendOutcome::Unavailable;
            }
            Ok(Some(destination)) => destination,
            Ok(None) => return SendOutcome::Done,
            Err(error) => {
                tracing::debug!(%error, "cannot read the replication destinations");
                return SendOutcome::Unavailable;
            }
        };
        let link = self.link(&destination);
        match self.deliver(&destination, &link, change, queue, is_early).await {
            Ok(outcome) => {
                link.counters.lock().count_success(change);
                if outcome == SendOutcome::Done && destination.kind != DestinationKind::Site {
                    link.recent_writes.lock().note(change, self.context.clock.wall_micros());
                }
                link.source_failures.end(change);
                outcome
            }
            Err(error) => self.report(&destination, change, &error),
        }
    }

    /// Delivers a change. If the source changed meanwhile, this also sends a correcting change, or
    /// returns that change for the feed to send.
    async fn deliver(
        &self,
        destination: &Arc<RemoteDestination>,
        link: &Arc<DestinationLink>,
        change: &VersionChange,
        queue: ChangeQueue,
        is_early: bool,
    ) -> SendResult<SendOutcome> {
        let client = self.client(destination).map_err(SendError::invalid)?;
        let transfer = |change| ChangeTransfer {
            context: &self.context,
            destination,
            link,
            client: client.clone(),
            change,
            key: &change.key,
            queue,
            admitted_bytes: 0,
            progress: Mutex::default(),
        };
        let frees_space = is_early && {
            let _permit = link.admit(0).await;
            early_delete::prepare(&transfer(change)).boxed().await?
        };
        let mut outcome = attempts::deliver(transfer(change)).boxed().await;
        if let Err(SendError::NeedsSpare(spare)) = outcome {
            attempts::deliver(transfer(change).of_spare(&spare)).boxed().await?;
            outcome = attempts::deliver(transfer(change)).boxed().await;
        }
        if frees_space && outcome.is_ok() {
            let _permit = link.admit(0).await;
            early_delete::finish(&transfer(change)).boxed().await?;
        }
        let Arrival::Overtaken(correction) = outcome? else { return Ok(SendOutcome::Done) };
        if correction.deleted_micros().is_some() {
            return Ok(SendOutcome::Replaced(correction.clone()));
        }
        let outcome = attempts::deliver(transfer(&correction)).boxed().await;
        Ok(match outcome {
            Ok(Arrival::Current) => SendOutcome::Done,
            Ok(Arrival::Overtaken(next)) => SendOutcome::Replaced(next),
            Err(_) => SendOutcome::Replaced(correction.clone()),
        })
    }

    /// Counts and logs a failure, and tells the feed what to do with the change.
    fn report(
        &self,
        destination: &RemoteDestination,
        change: &VersionChange,
        error: &SendError,
    ) -> SendOutcome {
        let now = self.context.clock.wall_micros();
        let is_recent = now < change.time_micros + RACE_MICROS_MAX;
        let link = self.link(destination);
        let has_lasted = if error.is_unreadable() {
            // Another node may already have found that the failure is lasting, and marked the
            // change as unsendable.
            change.obstacle == SendObstacle::Unsendable
                || link.source_failures.note(change, self.context.clock.monotonic_micros())
        } else {
            link.source_failures.end(change);
            false
        };
        let obstacle = error.obstacle(has_lasted);
        let as_delete = || {
            let obstacle = obstacle.unwrap_or(SendObstacle::Unknown);
            let marked = VersionChange { gone_micros: now, obstacle, ..change.clone() };
            SendOutcome::Replaced(Box::new(marked))
        };
        let obstacle = obstacle.map(SendOutcome::Obstructed);
        let outcome = match error {
            SendError::TooLarge => return SendOutcome::TooLarge,
            SendError::Gone => return as_delete(),
            SendError::KeyBusy | SendError::KeyReused | SendError::NeedsSpare(_) => {
                return SendOutcome::Failed;
            }
            _ if error.is_race() && is_recent => return SendOutcome::Failed,
            SendError::LockConflict(_) => SendOutcome::Done,
            _ if error.affects_all_keys(destination.kind) => {
                obstacle.unwrap_or(SendOutcome::Unavailable)
            }
            _ => obstacle.unwrap_or(SendOutcome::Failed),
        };
        let mut counters = link.counters.lock();
        let is_dropped = outcome == SendOutcome::Done;
        if is_dropped || now / LOG_EVERY_MICROS != counters.error_micros / LOG_EVERY_MICROS {
            tracing::warn!(
                destination = destination.url(),
                bucket = change.bucket,
                key = ?change.key,
                version = %change.version,
                will_retry = !is_dropped,
                %error,
                "cannot replicate a change"
            );
        }
        let failing = Some(change).filter(|_| outcome != SendOutcome::Unavailable);
        counters.count_failure(failing, error.to_string(), now);
        // Deletes do not wait for a write that an operator has unblocked. Such a write is then
        // retried together with the deletes.
        let is_unblocked = change.gone_micros == 0 && destination.is_unblocked(change);
        if is_unblocked && !is_dropped && failing.is_some() { as_delete() } else { outcome }
    }
}

#[dyn_async]
impl ChangeSink for Replicator {
    fn has_destinations(&self) -> bool {
        !self.context.registry.all().is_empty()
    }

    async fn is_cut_off(&self, destination: &str) -> bool {
        let found = self.context.registry.get(destination);
        let Some(site) = found.filter(|it| it.kind == DestinationKind::Site) else { return false };
        let Ok(client) = self.client(&site) else { return true };
        !responds(&client, &site).await
    }

    async fn send(
        &self,
        destination: &str,
        change: &VersionChange,
        queue: ChangeQueue,
    ) -> SendOutcome {
        self.send_change(destination, change, queue, false).await
    }

    async fn send_early(
        &self,
        destination: &str,
        change: &VersionChange,
        queue: ChangeQueue,
    ) -> SendOutcome {
        Box::pin(self.send_change(destination, change, queue, true)).await
    }

    fn unblocked_micros(&self, destination: &str) -> u64 {
        let stored = self.context.registry.get(destination);
        stored.and_then(|it| it.unblocked.values().copied().max()).unwrap_or(0)
    }
}
