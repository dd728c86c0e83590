//! What every node knows about a bucket of the model hub, whatever its own settings are.
//!
//! From cluster level 8, such a bucket has the setting [`HUB`], which a standby shares. A process
//! that meets the setting gives the bucket its [`BucketView`], so that no endpoint serves the
//! private repositories, or lets clients damage the commits.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

pub use holdfast_engine_api::eviction::HUB;
use holdfast_engine_api::{ObjectStore, StoreError, settings::BucketSettings};
use holdfast_macros::dyn_async;
use holdfast_types::ClusterLevel;
use parking_lot::RwLock;

use crate::view::BucketView;

/// The text of [`HUB`] until a repository is made private.
pub(crate) const WITHOUT_PRIVATE: &str = "on";

/// The text of [`HUB`] from then on.
pub const WITH_PRIVATE: &str = "private";

const REPOSITORY_KINDS: [&str; 3] = ["models", "datasets", "kernels"];

/// How often [`HUB`] is written while other nodes change the bucket's settings.
const MARK_ATTEMPTS: u32 = 5;

/// Creates the view of a bucket that this process does not serve at `/_hub`; `None` once the hub
/// is dropped.
pub type ViewFactory = Box<dyn Fn(&str) -> Option<Arc<dyn BucketView>> + Send + Sync>;

/// The views that a process had at one moment.
pub(crate) type KnownViews = Arc<[Arc<dyn BucketView>]>;

/// The standby site, whose users are those of this cluster.
#[dyn_async]
pub trait StandbyPrivacy: Send + Sync {
    /// Fails if this cluster has a standby that would serve private repositories to all readers.
    async fn require_privacy(&self) -> Result<(), StoreError>;
}

/// The buckets of the hub that a process knows.
#[derive(Default)]
pub struct HubBuckets {
    views: RwLock<KnownViews>,
    factory: OnceLock<ViewFactory>,
    standby: OnceLock<Arc<dyn StandbyPrivacy>>,
    /// Held while [`HUB`] is written, because the first requests of a push come in parallel.
    marking: tokio::sync::Mutex<()>,
}

/// The key of the *marker* that would make this key or prefix private. While the marker exists,
/// everything in its directory is private.
#[must_use]
pub fn private_marker(key: &str) -> Option<String> {
    let (kind, rest) = key.split_once('/').filter(|it| REPOSITORY_KINDS.contains(&it.0))?;
    let (organization, rest) = rest.split_once('/').filter(|it| !it.0.is_empty())?;
    let (name, _) = rest.split_once('/').filter(|it| !it.0.is_empty())?;
    Some(format!("{kind}/{organization}/{name}/.private"))
}

impl HubBuckets {
    /// Sets the view of the bucket that this process serves at `/_hub`, and the source of other
    /// views. Call it once, before the first request.
    pub fn install(&self, own: Option<Arc<dyn BucketView>>, factory: ViewFactory) {
        *self.views.write() = own.into_iter().collect();
        let _ = self.factory.set(factory);
    }

    /// Makes each new private repository depend on the standby. Only the first call has an effect.
    pub fn install_standby(&self, standby: Arc<dyn StandbyPrivacy>) {
        let _ = self.standby.set(standby);
    }

    pub(crate) fn known(&self) -> KnownViews {
        self.views.read().clone()
    }

    /// The view of a bucket with these settings, which is created if this process has none yet.
    pub(crate) fn view(
        &self,
        bucket: &str,
        settings: &BucketSettings,
    ) -> Option<Arc<dyn BucketView>> {
        let mut views = self.views.write();
        if let Some(view) = views.iter().find(|view| view.bucket() == bucket) {
            return Some(view.clone());
        }
        let factory = self.factory.get().filter(|_| settings.get(HUB).is_some())?;
        let view = factory(bucket)?;
        *views = views.iter().cloned().chain([view.clone()]).collect();
        Some(view)
    }

    /// Gives a bucket of the hub the text of [`HUB`] that it needs before `key` is stored.
    #[dyn_async]
    pub(crate) async fn prepare_write(
        &self,
        store: &dyn ObjectStore,
        bucket: &str,
        key: &str,
        settings: &BucketSettings,
    ) -> Result<(), StoreError> {
        let is_marker = private_marker(key).is_some_and(|marker| marker == key);
        if store.level() < ClusterLevel::RECORDS {
            return Ok(());
        }
        if let Some(standby) = self.standby.get().filter(|_| is_marker) {
            standby.require_privacy().await?;
        }
        let is_enough = |texts: &BTreeMap<String, String>| {
            texts.get(HUB).is_some_and(|text| !is_marker || text == WITH_PRIVATE)
        };
        if is_enough(&settings.texts) {
            return Ok(());
        }
        let mark = |texts: &mut BTreeMap<String, String>| {
            if !is_enough(texts) {
                let text = if is_marker { WITH_PRIVATE } else { WITHOUT_PRIVATE };
                texts.insert(HUB.to_owned(), text.to_owned());
            }
            Ok(())
        };
        let _marking = self.marking.lock().await;
        let mut attempts = 0;
        while !is_enough(&store.newest_settings(bucket).await?.texts) {
            attempts += 1;
            match store.configure(bucket, &mark).await {
                Err(StoreError::ConditionalConflict) if attempts < MARK_ATTEMPTS => {}
                outcome => return outcome,
            }
        }
        Ok(())
    }
}
