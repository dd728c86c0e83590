//! The cluster's notification targets, which come from environment variables or from a cluster
//! document.
//!
//! The document is a JSON object from names to settings, each encrypted as users' secrets are.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use holdfast_engine_api::{ObjectStore, StoreError, documents::DocumentFormat};
use holdfast_iam::directory::SealingKeys;
use holdfast_macros::dyn_async;
use holdfast_notify::{
    settings::{TargetName, TargetSettings},
    target::{EventTarget, TargetContext},
};
use holdfast_types::seam::Random;
use parking_lot::RwLock;

use crate::{
    config::ServicesConfig,
    encrypted_entries::{EncryptedEntries, SealedEntries},
    users::{Users, fill},
};

pub(crate) const FORMAT: DocumentFormat<SealedTargets> = DocumentFormat::json("event-targets");

/// The name of the document.
pub const DOCUMENT: &str = FORMAT.name;

/// Limits the number of targets, because each has connections and metrics on every node.
const TARGETS_MAX: usize = 100;

/// The size limit of one target's settings, which keeps the document small.
const SETTINGS_BYTES_MAX: usize = 8 << 10;

type SealedTargets = SealedEntries<String>;

/// The targets as this node knows them.
pub struct TargetRegistry {
    pub(super) context: TargetContext,
    users: Arc<Users>,
    random: Arc<dyn Random>,
    targets: RwLock<BTreeMap<String, Arc<EventTarget>>>,
    has_any: AtomicBool,
    document: EncryptedEntries<String>,
}

impl TargetRegistry {
    pub(crate) fn new(
        store: Arc<dyn ObjectStore>,
        users: Arc<Users>,
        config: &ServicesConfig,
    ) -> Self {
        let context = TargetContext {
            guard: config.outbound.clone(),
            connector: config.connector.clone(),
            site: config.event_site.clone(),
            clock: config.clock.clone(),
        };
        let targets = config.event_targets.iter().map(|(name, settings)| {
            let target = EventTarget::new(name.clone(), Ok(settings.clone()), true, &context);
            (name.to_string(), Arc::new(target))
        });
        let targets = RwLock::new(targets.collect());
        let has_any = AtomicBool::new(!config.event_targets.is_empty());
        let document = EncryptedEntries::new(FORMAT, store, config.clock.clone());
        let random = config.random.clone();
        Self { context, users, random, targets, has_any, document }
    }

    /// Whether there is a target. Takes no lock.
    #[inline]
    pub fn has_any(&self) -> bool {
        self.has_any.load(Relaxed)
    }

    /// The target `ID:KIND`.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<Arc<EventTarget>> {
        self.targets.read().get(name).cloned()
    }

    /// All targets, by name.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<EventTarget>> {
        self.targets.read().values().cloned().collect()
    }

    /// Applies changes of the document. Unchanged targets keep their connections. Settings that an
    /// old cluster secret encrypted are stored again under the current one.
    ///
    /// # Errors
    /// When the store fails, or the document is corrupt.
    #[dyn_async]
    pub async fn refresh(&self) -> Result<(), StoreError> {
        self.document.refresh(&self.users, &|keys, stored| self.apply(keys, stored)).await
    }

    fn apply(&self, keys: &SealingKeys, stored: &mut BTreeMap<String, String>) {
        let mut targets = self.targets.read().clone();
        targets.retain(|name, target| target.is_from_environment || stored.contains_key(name));
        for (text, sealed) in stored {
            let opened = open(keys, text, sealed);
            if let Ok((settings, false)) = &opened {
                *sealed = seal(keys, text, settings, &*self.random);
            }
            let settings = opened.map(|(settings, _)| settings);
            let is_kept = targets.get(text).is_some_and(|target| {
                target.is_from_environment || settings.as_ref() == Ok(&target.settings)
            });
            if let (Ok(name), false) = (TargetName::parse(text), is_kept) {
                let target = EventTarget::new(name, settings, false, &self.context);
                targets.insert(text.clone(), Arc::new(target));
            }
        }
        self.has_any.store(!targets.is_empty(), Relaxed);
        *self.targets.write() = targets;
    }

    /// Creates a target or changes some of its settings; without `changes`, removes it.
    ///
    /// # Errors
    /// When the settings are invalid, a limit is reached, environment variables define the target,
    /// or the target to remove does not exist. Also when the site is read-only or changes its role,
    /// or the store fails.
    #[dyn_async]
    pub async fn change(
        &self,
        name: &TargetName,
        changes: Option<&TargetSettings>,
    ) -> Result<(), StoreError> {
        let text = name.to_string();
        let invalid =
            |why: String| StoreError::InvalidArgument { message: format!("target {text}: {why}") };
        if self.get(&text).is_some_and(|target| target.is_from_environment) {
            return Err(invalid("MINIO_NOTIFY_* variables define it; change it there".to_owned()));
        }
        let keys = self.users.keys().await?;
        let edit = |stored: &mut SealedTargets| {
            let old = stored.remove(&text);
            if let Some(changes) = changes {
                let old = old.and_then(|sealed| open(keys, &text, &sealed).ok());
                let (old, _) = old.unwrap_or_default();
                let new = old.changed(name.kind, changes, &self.context.guard).map_err(invalid)?;
                if new.0.values().map(String::len).sum::<usize>() > SETTINGS_BYTES_MAX {
                    return Err(invalid(format!("the settings exceed {SETTINGS_BYTES_MAX} bytes")));
                }
                if stored.len() >= TARGETS_MAX {
                    return Err(invalid(format!("a cluster has at most {TARGETS_MAX} targets")));
                }
                stored.insert(text.clone(), seal(keys, &text, &new, &*self.random));
            } else if old.is_none() {
                return Err(invalid("it does not exist".to_owned()));
            }
            Ok(())
        };
        let site = self.users.site.begin_change().await?;
        self.document.change(edit).await?;
        self.users.site.end_change(&site).await?;
        self.refresh().await
    }
}

/// Decrypts a stored document, and returns the settings of each target.
///
/// # Errors
/// When the document is corrupt, or a target was encrypted with a key that is not in `keys`.
pub fn decrypt_all(
    stored: Option<&[u8]>,
    keys: &SealingKeys,
) -> Result<BTreeMap<String, TargetSettings>, StoreError> {
    let decrypt = |(name, sealed): (&String, &String)| match open(keys, name, sealed) {
        Ok((settings, _)) => Ok((name.clone(), settings)),
        Err(why) => Err(StoreError::InvalidRequest { message: format!("target {name}: {why}") }),
    };
    FORMAT.decode(stored)?.iter().map(decrypt).collect()
}

/// Encrypts the settings of these targets, and returns the document to store.
#[must_use]
pub fn encrypt_all(
    targets: &BTreeMap<String, TargetSettings>,
    keys: &SealingKeys,
    random: &dyn Random,
) -> Vec<u8> {
    let sealed = targets.iter().map(|(name, settings)| (name, seal(keys, name, settings, random)));
    serde_json::to_vec(&sealed.collect::<BTreeMap<_, _>>()).expect("the targets serialize to JSON")
}

fn seal(keys: &SealingKeys, name: &str, settings: &TargetSettings, random: &dyn Random) -> String {
    let json = serde_json::to_vec(settings).expect("the settings serialize to JSON");
    let random = &mut |buffer: &mut [u8]| fill(random, buffer);
    hex::encode(keys.seal_value(&format!("{DOCUMENT} {name}"), &json, random))
}

/// A target's settings, and whether the current key encrypted them.
fn open(keys: &SealingKeys, name: &str, sealed: &str) -> Result<(TargetSettings, bool), String> {
    let opened = hex::decode(sealed).ok().and_then(|sealed| {
        let (json, is_current) = keys.open_value(&format!("{DOCUMENT} {name}"), &sealed)?;
        Some((serde_json::from_slice(&json).ok()?, is_current))
    });
    let why = "its settings were encrypted with another cluster secret; set the target again";
    opened.ok_or_else(|| why.to_owned())
}
