//! The stored destinations.
//!
//! The document is a JSON object from IDs to destinations. Only their secret keys are encrypted, so
//! a destination can be listed and removed after the cluster secret is lost.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_engine_api::{ObjectStore, StoreError, documents::DocumentFormat};
use holdfast_iam::directory::SealingKeys;
use holdfast_macros::dyn_async;
use holdfast_remote::Connector;
use holdfast_types::seam::Random;
use parking_lot::RwLock;
use tokio::sync::Notify;

use super::RemoteDestination;
use crate::{
    config::ServicesConfig,
    encrypted_entries::{EncryptedEntries, SealedEntries},
    users::{Users, fill},
};

pub(crate) const DOCUMENT: DocumentFormat<SealedDestinations> =
    DocumentFormat::json("replication-destinations");

/// Limits the number of destinations, because each has connections and metrics on every node.
const DESTINATIONS_MAX: usize = 250;

/// The size limit of one stored destination, which keeps the document small.
const DESTINATION_BYTES_MAX: usize = 4 << 10;

type SealedDestinations = SealedEntries<RemoteDestination>;

/// The destinations as this node knows them.
pub struct DestinationRegistry {
    /// Notified when an S3 request to this node has changed a bucket's replication rules.
    pub rules_changed: Notify,
    users: Arc<Users>,
    random: Arc<dyn Random>,
    /// Opens the connections to destinations and to the other site.
    pub connector: Connector,
    opened: RwLock<BTreeMap<String, Arc<RemoteDestination>>>,
    document: EncryptedEntries<RemoteDestination>,
}

impl DestinationRegistry {
    pub(crate) fn new(
        store: Arc<dyn ObjectStore>,
        users: Arc<Users>,
        config: &ServicesConfig,
    ) -> Arc<Self> {
        Arc::new(Self {
            rules_changed: Notify::new(),
            users,
            random: config.random.clone(),
            connector: config.destination_connector.clone().with_guard(config.outbound.clone()),
            opened: RwLock::default(),
            document: EncryptedEntries::new(DOCUMENT, store, config.clock.clone()),
        })
    }

    /// This node's copy of a destination. It stays the same `Arc` until the destination changes.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<Arc<RemoteDestination>> {
        self.opened.read().get(id).cloned()
    }

    /// Whether `destination` is the other site, and this node must still wait before it sends
    /// changes there (INV-SITE-7).
    #[must_use]
    pub fn is_held(&self, destination: &RemoteDestination) -> bool {
        destination.kind == super::DestinationKind::Site && self.users.site.holds_sender()
    }

    /// The cluster's role in a pair of sites.
    #[must_use]
    pub fn site(&self) -> &crate::site::SiteDocument {
        &self.users.site
    }

    /// This node's copies of all destinations, by ID.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<RemoteDestination>> {
        self.opened.read().values().cloned().collect()
    }

    /// Returns a destination, and reads the document if this node does not know the ID yet. `None`
    /// means that the document has no such destination.
    ///
    /// # Errors
    /// As for [`Self::refresh`].
    #[dyn_async]
    pub async fn find(&self, id: &str) -> Result<Option<Arc<RemoteDestination>>, StoreError> {
        if self.get(id).is_none() {
            self.refresh().await?;
        }
        Ok(self.get(id))
    }

    /// Applies changes of the document. Keys that an old cluster secret encrypted are stored again
    /// under the current one.
    ///
    /// # Errors
    /// When the store fails, or the document is corrupt.
    #[dyn_async]
    pub async fn refresh(&self) -> Result<(), StoreError> {
        self.document.refresh(&self.users, &|keys, stored| self.apply(keys, stored)).await
    }

    fn apply(&self, keys: &SealingKeys, stored: &mut BTreeMap<String, RemoteDestination>) {
        let mut opened = BTreeMap::new();
        for (id, sealed) in stored {
            let (secret_key, is_current) = open(keys, sealed).unwrap_or((String::new(), true));
            let destination = RemoteDestination { secret_key, ..sealed.clone() };
            if !is_current {
                *sealed = self.seal(keys, &destination);
            }
            let unchanged = self.get(id).filter(|old| **old == destination);
            opened.insert(id.clone(), unchanged.unwrap_or_else(|| Arc::new(destination)));
        }
        *self.opened.write() = opened;
    }

    /// An ID for a new destination.
    #[must_use]
    pub fn new_id(&self) -> String {
        format!("{:016x}", self.random.next_u128() >> 64)
    }

    /// Adds a destination, or replaces the one with its ID. The caller has checked that it works.
    ///
    /// # Errors
    /// When a limit is reached, another destination connects the same buckets and prefix, or the
    /// store fails.
    #[dyn_async]
    pub async fn insert(&self, destination: &RemoteDestination) -> Result<(), StoreError> {
        let sealed = self.seal(self.users.keys().await?, destination);
        if serde_json::to_vec(&sealed).expect("the value serializes to JSON").len()
            > DESTINATION_BYTES_MAX
        {
            let message = format!("the destination exceeds {DESTINATION_BYTES_MAX} bytes");
            return Err(StoreError::InvalidArgument { message });
        }
        let edit = |stored: &mut SealedDestinations| {
            let is_twin =
                |it: &RemoteDestination| it.id != sealed.id && it.has_same_buckets(&sealed);
            if let Some(RemoteDestination { id, .. }) = stored.values().find(|it| is_twin(it)) {
                let message = format!("destination {id} connects these two buckets already");
                return Err(StoreError::InvalidArgument { message });
            }
            stored.insert(sealed.id.clone(), sealed.clone());
            if stored.len() > DESTINATIONS_MAX {
                let message = format!(
                    "a cluster has at most {DESTINATIONS_MAX} destinations; `adminctl site add` \
                     replicates all buckets with one"
                );
                return Err(StoreError::InvalidArgument { message });
            }
            Ok(())
        };
        self.document.change(edit).await?;
        self.refresh().await
    }

    /// Removes a destination, and returns whether it existed.
    ///
    /// # Errors
    /// When the store fails, or the document is corrupt.
    #[dyn_async]
    pub async fn remove(&self, id: &str) -> Result<bool, StoreError> {
        let edit =
            |stored: &mut SealedDestinations| Ok::<_, StoreError>(stored.remove(id).is_some());
        let existed = self.document.change(edit).await?;
        self.refresh().await?;
        Ok(existed)
    }

    /// The connector for a destination, with the address guard.
    ///
    /// # Errors
    /// When its secret key could not be decrypted.
    pub fn connector(&self, destination: &RemoteDestination) -> Result<Connector, String> {
        if destination.secret_key.is_empty() {
            let why = "the destination's key was encrypted with another cluster secret; add the \
                       destination again";
            return Err(why.to_owned());
        }
        Ok(self.connector.clone())
    }

    fn seal(&self, keys: &SealingKeys, destination: &RemoteDestination) -> RemoteDestination {
        let random = &mut |buffer: &mut [u8]| fill(&*self.random, buffer);
        let context = format!("{} {}", DOCUMENT.name, destination.id);
        let sealed = keys.seal_value(&context, destination.secret_key.as_bytes(), random);
        RemoteDestination { secret_key: hex::encode(sealed), ..destination.clone() }
    }
}

/// A destination's secret key, and whether the current cluster secret encrypted it.
fn open(keys: &SealingKeys, sealed: &RemoteDestination) -> Option<(String, bool)> {
    let bytes = hex::decode(&sealed.secret_key).ok()?;
    let (plain, is_current) =
        keys.open_value(&format!("{} {}", DOCUMENT.name, sealed.id), &bytes)?;
    Some((String::from_utf8_lossy(&plain).into_owned(), is_current))
}
