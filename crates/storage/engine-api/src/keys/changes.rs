//! Changes of the key ring.
//!
//! A key's *current* version is the one that new objects use. A version is *lost* if an operator
//! has declared its root key lost, and *active* if it is neither lost nor removed. It is
//! *unprotected* if a publicly known root key wraps it, and *exposed* if it was ever unprotected.
//! To *open* the ring is to unwrap its versions with the root key.
//!
//! A node can read a write of the ring that was never acknowledged, but that write can still
//! disappear when one drive is lost. Adding a key version therefore takes two writes: the first
//! stores the version, and the second makes it current once the first write is acknowledged
//! (INV-CRYPT-3). A crash in between leaves a version that nothing uses.

use std::sync::Arc;

use holdfast_crypt::{
    Key,
    key_ring::{KeyVersionId, NAME_BYTES_MAX, RingDocument, WrappedVersion, is_key_name},
};
use holdfast_macros::dyn_async;

use crate::{documents::ATTEMPTS_MAX, error::StoreError};

use super::{
    rewrap::{Rewrapped, merge, wrapped_by},
    ring::{DEFAULT_KEY, DOCUMENT, KeyRing, KnownRing, invalid, unavailable},
    root::{LocalRootKey, RootKey, RootKeyError},
};

/// The error for a key that only the publicly known root key could protect. MinIO without a KMS
/// returns the same status.
const NO_ROOT_KEY: StoreError = StoreError::Unsupported {
    what: "encryption without a root key; set HOLDFAST_KMS_KEY to the output of `echo \
           my-key:$(openssl rand -base64 32)`, back it up, and restart the node",
};

impl KeyRing {
    /// The name of the key for SSE-S3.
    #[must_use]
    pub fn default_key(&self) -> String {
        self.settings().default_key.as_deref().unwrap_or(DEFAULT_KEY).to_owned()
    }

    /// Fails unless new objects can be encrypted with this key now. If `name` is the default key
    /// and does not exist yet, it is created.
    ///
    /// # Errors
    /// [`StoreError::NoSuchKmsKey`] if the key does not exist. Other errors if this node has no
    /// secret root key, the ring cannot be read or updated, or the key cannot be unwrapped.
    #[dyn_async]
    pub async fn check(&self, name: &str) -> Result<(), StoreError> {
        self.for_writing(name).await.map(drop)
    }

    /// The version of a key that new objects use. The default key is created on its first use.
    pub async fn for_writing(&self, name: &str) -> Result<(KeyVersionId, Key), StoreError> {
        let mut id = self.current(name).await?;
        if id.is_none() && name == self.default_key() {
            Box::pin(self.create_on_first_use(name)).await?;
            id = self.current(name).await?;
        }
        if id.is_some_and(|id| self.is_exposed(name, id)) {
            self.secret_root()?;
            Box::pin(self.protect_key(name)).await?;
            id = self.current(name).await?;
        }
        let id = id.ok_or_else(|| StoreError::NoSuchKmsKey { name: name.to_owned() })?;
        Ok((id, self.key(name, id).await?))
    }

    /// Creates the default key. Several nodes may do so at once. It does not matter whose write
    /// takes effect, so an unknown outcome is retried once instead of failing the client's request.
    async fn create_on_first_use(&self, name: &str) -> Result<bool, StoreError> {
        match self.create(name).await {
            Err(StoreError::Unknown { .. }) => self.create(name).await,
            outcome => outcome,
        }
    }

    /// Creates a key. Returns `false` if it exists already.
    ///
    /// # Errors
    /// When the name is invalid, the root key fails to create a version, or this node cannot read,
    /// open or write the ring.
    #[dyn_async]
    pub async fn create(&self, name: &str) -> Result<bool, StoreError> {
        if !is_key_name(name) {
            let message = format!(
                "a key name has 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' or '.', and starts \
                 with a letter or digit"
            );
            return Err(StoreError::InvalidArgument { message });
        }
        let _changing = self.changing.lock().await;
        if self.exists(name).await? {
            return Ok(false);
        }
        let id = self.add_version(name).await?;
        let activate = |ring: &mut RingDocument| {
            let key = ring.keys.entry(name.to_owned()).or_default();
            *key.current.get_or_insert(id) == id
        };
        self.edit(activate).await
    }

    /// Adds a version to a key, which all nodes use for new objects within five seconds. Returns
    /// how many active versions the key has.
    ///
    /// # Errors
    /// [`StoreError::NoSuchKmsKey`] if the key does not exist. Otherwise as [`Self::create`].
    #[dyn_async]
    pub async fn rotate(&self, name: &str) -> Result<usize, StoreError> {
        let _changing = self.changing.lock().await;
        if !self.exists(name).await? {
            return Err(StoreError::NoSuchKmsKey { name: name.to_owned() });
        }
        self.add_current_version(name).await
    }

    /// Rotates a key. The caller holds `changing`.
    async fn add_current_version(&self, name: &str) -> Result<usize, StoreError> {
        let id = self.add_version(name).await?;
        let activate = |ring: &mut RingDocument| {
            let key = ring.keys.entry(name.to_owned()).or_default();
            key.current = Some(id);
            key.active().count()
        };
        self.edit(activate).await
    }

    /// Wraps the ring with the first configured root key. One write rewraps the versions, and a
    /// second records that the previous root key is no longer needed. `Lost` key versions that can
    /// be unwrapped become active again. The caller ensures that every node has the new root key.
    ///
    /// # Errors
    /// When a root key is missing, a KMS is unavailable, no version can be unwrapped, or a version
    /// cannot be wrapped. The ring is unchanged in those cases. Reading or writing the ring can
    /// fail too.
    #[dyn_async]
    pub async fn rewrap(&self) -> Result<Rewrapped, StoreError> {
        let _changing = self.changing.lock().await;
        self.rewrap_ring().await
    }

    /// As [`Self::rewrap`], for a caller that holds `changing`.
    async fn rewrap_ring(&self) -> Result<Rewrapped, StoreError> {
        let target = self.first_root()?;
        for _ in 0..ATTEMPTS_MAX {
            let known = self.read().await?;
            let Some(old) = &known.content else { return Ok(Rewrapped::default()) };
            self.root(&old.root).map_err(unavailable)?;
            let (mut new, outcome) = wrapped_by(self, old, &*target).await?;
            let mut old_roots = std::iter::once(&*old.root).chain(old.other_roots());
            let released = old_roots.find(|id| *id != new.root && !new.other_roots().contains(id));
            if let Some(released) = released {
                new.previous_root = Some(released.to_owned());
            }
            if self.write(&known, &new).await? {
                let confirm = |ring: &mut RingDocument| {
                    ring.previous_root.take_if(|_| ring.root == new.root);
                    for (name, key) in &mut ring.keys {
                        let newest = new.keys.get(name).and_then(|key| key.active().next_back());
                        key.current = key.current.or(newest.map(|version| version.id));
                    }
                };
                self.edit(confirm).await?;
                return Ok(outcome);
            }
        }
        Err(DOCUMENT.contended())
    }

    /// The ring as JSON, still wrapped by its root key. `None` if the cluster has no ring.
    ///
    /// # Errors
    /// When the ring cannot be read.
    #[dyn_async]
    pub async fn export(&self) -> Result<Option<Vec<u8>>, StoreError> {
        self.read().await?.content.map(|ring| ring.to_bytes().map_err(invalid)).transpose()
    }

    /// Adds the versions of an exported ring that this ring lacks, cannot unwrap, or has only under
    /// an earlier root key. Keys that exist keep their current version.
    ///
    /// # Errors
    /// When the bytes are not a ring, or this node cannot open one of the two rings. Also when a
    /// version cannot be wrapped, or the cluster's ring cannot be read or written.
    #[dyn_async]
    pub async fn import(&self, exported: &[u8]) -> Result<Rewrapped, StoreError> {
        let exported = RingDocument::from_bytes(exported).map_err(invalid)?;
        self.root(&exported.root).map_err(invalid)?;
        let _changing = self.changing.lock().await;
        for _ in 0..ATTEMPTS_MAX {
            let (known, mut ring, root) = self.open_for_adding().await?;
            let (imported, outcome) = wrapped_by(self, &exported, &*root).await?;
            let mut versions = 0;
            for (name, version) in imported.versions() {
                let own = ring.version(name, version.id);
                if let Some(own) = own.filter(|own| own.root.is_none()) {
                    match self.unwrap(&ring, name, own).await {
                        Ok(_) => continue,
                        Err(error) if error.is_outage() => return Err(error.for_key(name)),
                        Err(_) => {}
                    }
                }
                match self.unwrap(&imported, name, version).await {
                    Ok(_) => merge(&mut ring, name, version.clone()),
                    Err(error) if error.is_outage() => return Err(error.for_key(name)),
                    Err(_) => continue,
                }
                versions += 1;
            }
            if self.write(&known, &ring).await? {
                let activate = |ring: &mut RingDocument| {
                    for (name, key) in &mut ring.keys {
                        let current = imported.current(name);
                        let usable = current.filter(|id| key.active().any(|it| it.id == *id));
                        key.current = key.current.or(usable);
                    }
                };
                self.edit(activate).await?;
                return Ok(Rewrapped { versions, ..outcome });
            }
        }
        Err(DOCUMENT.contended())
    }

    /// Whether a version was ever stored unprotected.
    fn is_exposed(&self, name: &str, id: KeyVersionId) -> bool {
        let Some(ring) = self.document.last_read().and_then(|known| known.content) else {
            return false;
        };
        ring.version(name, id).is_some_and(|version| {
            version.exposed || ring.root_of(version) == LocalRootKey::UNPROTECTED
        })
    }

    /// Calls [`Self::protect_key`] for each key that needed it when the ring was last read, if
    /// this node has a secret root key.
    pub(super) async fn protect(&self) -> Result<(), StoreError> {
        let ring = self.document.last_read().and_then(|known| known.content);
        let Some(ring) = ring.filter(|_| self.secret_root().is_ok()) else { return Ok(()) };
        for (name, key) in &ring.keys {
            if key.current.is_some_and(|id| self.is_exposed(name, id)) {
                self.protect_key(name).await?;
            }
        }
        Ok(())
    }

    /// Gives a key a current version that was never stored unprotected (INV-CRYPT-6).
    ///
    /// A rewrap is not enough, because the drives may keep the earlier document for a long time. So
    /// the rewrap marks each version as exposed, and a rotation follows. If a crash prevents the
    /// rotation, the next [`Self::for_writing`] finds the exposed version and rotates the key.
    async fn protect_key(&self, name: &str) -> Result<(), StoreError> {
        let _changing = self.changing.lock().await;
        let Some(ring) = self.read().await?.content else { return Ok(()) };
        if ring.root == LocalRootKey::UNPROTECTED {
            self.rewrap_ring().await.map_err(|error| {
                unavailable(format!(
                    "cannot move the unprotected key ring to the root key: {error}"
                ))
            })?;
            tracing::info!("the root key now wraps the key ring; back up that root key");
        }
        if ring.current(name).is_some_and(|id| self.is_exposed(name, id)) {
            self.add_current_version(name).await?;
            tracing::info!("rotated key {name}, because it was stored without a root key");
        }
        Ok(())
    }

    async fn exists(&self, name: &str) -> Result<bool, StoreError> {
        Ok(self.read().await?.content.is_some_and(|ring| ring.current(name).is_some()))
    }

    async fn add_version(&self, name: &str) -> Result<KeyVersionId, StoreError> {
        for _ in 0..ATTEMPTS_MAX {
            let (known, mut ring, root) = self.open_for_adding().await?;
            let wrapped = root.generate(name).await.map_err(|error| error.for_key(name))?;
            // If the KMS can create a key but cannot unwrap it, the key must not become current.
            root.unwrap(name, &wrapped).await.map_err(|error| error.for_key(name))?;
            let id = KeyVersionId::generate();
            ring.add(name, WrappedVersion::new(id, self.clock.wall_micros(), wrapped));
            if self.write(&known, &ring).await? {
                return Ok(id);
            }
        }
        Err(DOCUMENT.contended())
    }

    /// The ring, and the root key that must wrap new versions in it. That is the ring's own root
    /// key, because other nodes may not have a newer one yet. A node that cannot open the ring adds
    /// nothing to it, and never creates another ring (INV-CRYPT-4).
    async fn open_for_adding(
        &self,
    ) -> Result<(KnownRing, RingDocument, Arc<dyn RootKey>), StoreError> {
        let known = self.read().await?;
        let Some(ring) = known.content.as_deref().cloned() else {
            let root = self.secret_root()?;
            return Ok((known, RingDocument::new(root.id()), root));
        };
        if ring.root == LocalRootKey::UNPROTECTED {
            self.secret_root()?;
        }
        let root = self.root(&ring.root).map_err(unavailable)?;
        // Two KMS servers can have the same ID. Unwrapping a version proves that this node uses the
        // server that wrapped the ring.
        self.opens_any(&ring).await.map_err(|(name, error)| error.for_key(&name))?;
        Ok((known, ring, root))
    }

    /// Tries to unwrap the active key versions that the ring's present root key wraps. Succeeds if
    /// there are none, or as soon as one can be unwrapped. Otherwise it returns a key's name and
    /// error.
    pub(super) async fn opens_any(
        &self,
        ring: &RingDocument,
    ) -> Result<(), (String, RootKeyError)> {
        let mut outcome = Ok(());
        for (name, version) in ring.versions().filter(|(_, version)| version.is_regular()) {
            match self.unwrap(ring, name, version).await {
                Ok(_) => return Ok(()),
                Err(error) if error.is_outage() => return Err((name.to_owned(), error)),
                // Keep reporting the KMS's refusal instead of a later error, because a key that the
                // KMS refuses may still exist.
                Err(_) if matches!(outcome, Err((_, RootKeyError::Refused(_)))) => {}
                Err(error) => outcome = Err((name.to_owned(), error)),
            }
        }
        outcome
    }

    /// Applies a change that needs no root key.
    pub(super) async fn edit<T>(
        &self,
        edit: impl Fn(&mut RingDocument) -> T,
    ) -> Result<T, StoreError> {
        for _ in 0..ATTEMPTS_MAX {
            let known = self.read().await?;
            let ring = known.content.as_deref().cloned();
            let mut ring = ring.ok_or_else(|| unavailable("the key ring has disappeared"))?;
            let outcome = edit(&mut ring);
            if self.write(&known, &ring).await? {
                self.read().await?;
                return Ok(outcome);
            }
        }
        Err(DOCUMENT.contended())
    }

    /// Replaces the document if it has not changed since `known` was read.
    pub(super) async fn write(
        &self,
        known: &KnownRing,
        ring: &RingDocument,
    ) -> Result<bool, StoreError> {
        let store = self.store()?;
        DOCUMENT.replace(&*store, known, &Some(Arc::new(ring.clone()))).await
    }

    pub(super) fn first_root(&self) -> Result<Arc<dyn RootKey>, StoreError> {
        let first = self.settings().roots.first().cloned();
        first.ok_or_else(|| unavailable("this node has no root key"))
    }

    /// The first root key, unless it is the publicly known one (INV-CRYPT-6).
    fn secret_root(&self) -> Result<Arc<dyn RootKey>, StoreError> {
        let root = self.first_root()?;
        if root.id() == LocalRootKey::UNPROTECTED { Err(NO_ROOT_KEY) } else { Ok(root) }
    }
}
