//! Changes of the key ring.
//!
//! A document that was read but never acknowledged can be lost with one drive. So every change is
//! two writes: the first adds, and the second puts to use what the first has made durable
//! (INV-CRYPT-3). A crash in between leaves a version that nothing uses.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_crypt::{
    Key,
    key_ring::{KeyVersionId, NAME_BYTES_MAX, RingDocument, WrappedVersion, is_key_name},
};
use holdfast_types::ClusterLevel;

use crate::error::StoreError;

use super::{
    ring::{DEFAULT_KEY, DOCUMENT, KeyRing, KnownRing},
    root::{RootKey, RootKeyError},
};

/// Times a change starts again because another node changed the ring first.
const ROUNDS_MAX: u32 = 32;

impl KeyRing {
    /// The name of the key for SSE-S3.
    #[must_use]
    pub fn default_key(&self) -> String {
        self.settings().default_key.as_deref().unwrap_or(DEFAULT_KEY).to_owned()
    }

    /// Fails while a node may run a release that would serve ciphertext as the body.
    pub(crate) async fn require_level(&self) -> Result<(), StoreError> {
        self.store()?.require_level(ClusterLevel::VERSIONS, "encryption").await
    }

    /// Fails unless new objects can be encrypted with this key now. Creates the default key.
    ///
    /// # Errors
    /// [`StoreError::NoSuchKmsKey`], or why the key cannot be unwrapped.
    pub async fn check(&self, name: &str) -> Result<(), StoreError> {
        self.for_writing(name).await.map(drop)
    }

    /// The version of a key that new objects use. The default key is created on its first use.
    pub(crate) async fn for_writing(&self, name: &str) -> Result<(KeyVersionId, Key), StoreError> {
        let mut id = self.current(name).await?;
        if id.is_none() {
            self.require_level().await?;
            if name == self.default_key() {
                Box::pin(self.create(name)).await?;
                id = self.current(name).await?;
            }
        }
        let id = id.ok_or_else(|| StoreError::NoSuchKmsKey { name: name.to_owned() })?;
        Ok((id, self.key(name, id).await?))
    }

    /// Creates a key. Returns `false` if it exists already.
    ///
    /// # Errors
    /// When the name is invalid, the cluster level is too low, or this node cannot open the ring.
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
    /// how many versions the key has.
    ///
    /// # Errors
    /// [`StoreError::NoSuchKmsKey`], or when this node cannot open the ring.
    pub async fn rotate(&self, name: &str) -> Result<usize, StoreError> {
        let _changing = self.changing.lock().await;
        if !self.exists(name).await? {
            return Err(StoreError::NoSuchKmsKey { name: name.to_owned() });
        }
        let id = self.add_version(name).await?;
        let activate = |ring: &mut RingDocument| {
            let key = ring.keys.entry(name.to_owned()).or_default();
            key.current = Some(id);
            key.versions.len()
        };
        self.edit(activate).await
    }

    /// Wraps the whole ring with the first root key, in one write, and returns the number of
    /// versions. The caller makes sure that every node has that root key.
    ///
    /// # Errors
    /// When a version cannot be unwrapped or wrapped. The ring is unchanged then.
    pub async fn rewrap(&self) -> Result<usize, StoreError> {
        let _changing = self.changing.lock().await;
        let target = self.first_root()?;
        for _ in 0..ROUNDS_MAX {
            let known = self.read().await?;
            let Some(old) = &known.ring else { return Ok(0) };
            let mut new = self.wrapped_by(old, &*target).await?;
            if old.root != new.root {
                new.previous_root = Some(old.root.clone());
            }
            if self.write(&known, &new).await? {
                let confirm = |ring: &mut RingDocument| {
                    ring.previous_root.take_if(|_| ring.root == new.root);
                    new.versions().count()
                };
                return self.edit(confirm).await;
            }
        }
        Err(contended())
    }

    /// The ring as JSON, still wrapped by its root key. `None` if the cluster has no ring.
    ///
    /// # Errors
    /// When the ring cannot be read.
    pub async fn export(&self) -> Result<Option<Vec<u8>>, StoreError> {
        self.read().await?.ring.map(|ring| ring.to_bytes().map_err(invalid)).transpose()
    }

    /// Adds the versions of an exported ring that this ring lacks, and returns their number. Keys
    /// that exist keep their current version.
    ///
    /// # Errors
    /// When the bytes are not a ring, or this node lacks the root key of either ring.
    pub async fn import(&self, exported: &[u8]) -> Result<usize, StoreError> {
        let imported = RingDocument::from_bytes(exported).map_err(invalid)?;
        self.root(&imported.root).map_err(invalid)?;
        let _changing = self.changing.lock().await;
        for _ in 0..ROUNDS_MAX {
            let (known, mut ring, root) = self.open_for_adding().await?;
            let before = ring.versions().count();
            for (name, version) in self.wrapped_by(&imported, &*root).await?.versions() {
                ring.add(name, version.clone());
            }
            if self.write(&known, &ring).await? {
                let activate = |ring: &mut RingDocument| {
                    for (name, key) in &mut ring.keys {
                        key.current = key.current.or(imported.current(name));
                    }
                };
                self.edit(activate).await?;
                return Ok(ring.versions().count() - before);
            }
        }
        Err(contended())
    }

    async fn exists(&self, name: &str) -> Result<bool, StoreError> {
        Ok(self.read().await?.ring.is_some_and(|ring| ring.current(name).is_some()))
    }

    async fn add_version(&self, name: &str) -> Result<KeyVersionId, StoreError> {
        for _ in 0..ROUNDS_MAX {
            let (known, mut ring, root) = self.open_for_adding().await?;
            let wrapped = root.generate(name).await.map_err(|error| error.for_key(name))?;
            // A key that the KMS creates but does not unwrap must not become the current one.
            root.unwrap(name, &wrapped).await.map_err(|error| error.for_key(name))?;
            let id = KeyVersionId::generate();
            ring.add(
                name,
                WrappedVersion { id, created_micros: self.clock.wall_micros(), wrapped },
            );
            if self.write(&known, &ring).await? {
                return Ok(id);
            }
        }
        Err(contended())
    }

    /// The ring and the root key that wraps additions to it. That is the ring's own, because other
    /// nodes may not have a newer one yet. A node that cannot open the ring adds nothing and never
    /// starts another one (INV-CRYPT-4).
    async fn open_for_adding(
        &self,
    ) -> Result<(KnownRing, RingDocument, Arc<dyn RootKey>), StoreError> {
        self.require_level().await?;
        let known = self.read().await?;
        let Some(ring) = known.ring.as_deref().cloned() else {
            let root = self.first_root()?;
            return Ok((known, RingDocument::new(root.id()), root));
        };
        let root = self.root(&ring.root).map_err(unavailable)?;
        // Another KMS server has the same ID. One refused key must not block the others, though.
        let mut proof = Ok(());
        for (name, key) in &ring.keys {
            proof = self.key(name, key.versions[0].id).await.map(drop);
            if !matches!(proof, Err(StoreError::AccessDenied { .. })) {
                break;
            }
        }
        proof.map(|()| (known, ring, root))
    }

    /// The same keys under another root key. Each is unwrapped again and compared, because the
    /// result replaces the only copy.
    async fn wrapped_by(
        &self,
        ring: &RingDocument,
        target: &dyn RootKey,
    ) -> Result<RingDocument, StoreError> {
        let source = self.root(&ring.root).map_err(unavailable)?;
        let mut keys = BTreeMap::new();
        for (name, key) in &ring.keys {
            let failed = |error: RootKeyError| error.for_key(name);
            let mut key = key.clone();
            for version in &mut key.versions {
                let plain = source.unwrap(name, &version.wrapped).await.map_err(failed)?;
                let wrapped = match source.id() == target.id() {
                    true => target.rewrap(name, &version.wrapped).await,
                    false => target.wrap(name, &plain).await,
                };
                version.wrapped = wrapped.map_err(failed)?;
                let again = target.unwrap(name, &version.wrapped).await.map_err(failed)?;
                if again.fingerprint() != plain.fingerprint() {
                    return Err(unavailable(format!("key {name} changed when it was wrapped")));
                }
            }
            keys.insert(name.clone(), key);
        }
        let mut wrapped = ring.clone();
        wrapped.root = target.id().to_owned();
        wrapped.keys = keys;
        Ok(wrapped)
    }

    /// Applies a change that needs no root key.
    async fn edit<T>(&self, edit: impl Fn(&mut RingDocument) -> T) -> Result<T, StoreError> {
        for _ in 0..ROUNDS_MAX {
            let known = self.read().await?;
            let ring = known.ring.as_deref().cloned();
            let mut ring = ring.ok_or_else(|| unavailable("the key ring has disappeared"))?;
            let outcome = edit(&mut ring);
            if self.write(&known, &ring).await? {
                self.read().await?;
                return Ok(outcome);
            }
        }
        Err(contended())
    }

    /// Replaces the document if it is still `known`.
    async fn write(&self, known: &KnownRing, ring: &RingDocument) -> Result<bool, StoreError> {
        let bytes = ring.to_bytes().map_err(invalid)?;
        self.store()?.replace_document(DOCUMENT, known.operation, bytes.into()).await
    }

    fn first_root(&self) -> Result<Arc<dyn RootKey>, StoreError> {
        let first = self.settings().roots.first().cloned();
        first.ok_or_else(|| unavailable("this node has no root key"))
    }
}

fn invalid(cause: impl ToString) -> StoreError {
    StoreError::InvalidArgument { message: cause.to_string() }
}

fn unavailable(cause: impl ToString) -> StoreError {
    StoreError::KeyUnavailable { message: cause.to_string() }
}

fn contended() -> StoreError {
    StoreError::Overloaded { message: "the key ring was changed concurrently".to_owned() }
}
