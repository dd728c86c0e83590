//! The cluster's directory of users as this gateway knows it.
//!
//! The directory is a document of the store. Every gateway looks each second whether it changed, and decides only by what was
//! confirmed within the last three. Whoever takes rights away is therefore answered three seconds after the change was
//! written: from then on no gateway goes by the old directory, a paused or cut-off one neither. What is not known, or not
//! allowed, is looked up once more first, so that new users and rights hold at once.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::Document,
    cached_document::{CachedDocument, DocumentOwner},
};
use holdfast_iam::directory::{
    ChangeError, Directory, DirectoryError, SealingKey, SealingKeys,
    sessions::{self, Session, SessionError},
};
use holdfast_macros::dyn_async;
use holdfast_types::{
    ClusterLevel, OperationId,
    seam::{Clock, Random},
};
use tokio::sync::{Mutex, OnceCell};

use crate::{
    caller::Caller,
    credentials::{ClusterSecrets, CredentialSource, RootCredentials},
    site::{SiteDocument, SiteState, parse_link_key},
    token_order::TokenOrder,
};

/// The name of the document.
pub const DOCUMENT: &str = "directory";

/// A directory is gone by for this long after it was read, by boot time: also when the machine is suspended meanwhile.
const FRESH_MICROS: u64 = 3_000_000;

/// The document with what secrets are sealed with where no cluster secret lasts: on a single node, beside the data.
const SEALING_KEY: &str = "sealing-key";

/// How often it is looked at.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Clocks that measure the same time may differ by this much of it.
const SLACK: Duration = Duration::from_millis(100);

/// After this time, no gateway uses a directory that was replaced.
pub const REVOCATION_DELAY: Duration = Duration::from_micros(FRESH_MICROS).saturating_add(SLACK);

/// Strangers who try keys have the directory read at most this often.
const RETRY_MICROS: u64 = 50_000;

/// Why the directory was not changed.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    /// The change is not allowed.
    #[error(transparent)]
    Refused(#[from] ChangeError),
    /// The store does not answer, or has something else.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Root, and all others who may sign.
pub struct Users {
    /// The cluster's role in a pair of sites, and the other site's key.
    pub site: SiteDocument,
    root: RootCredentials,
    secrets: ClusterSecrets,
    keys: OnceCell<SealingKeys>,
    store: Arc<dyn ObjectStore>,
    pub(crate) clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    pub(crate) token_order: TokenOrder,
    document: CachedDocument<Arc<Directory>>,
    /// Sign-ins write in turn, so that a burst does not use up their attempts.
    pub(crate) sign_in_turn: Mutex<()>,
}

impl Users {
    /// The users of `store`. Their secrets are sealed with what is derived from the cluster secret, or from a key in the store if
    /// there is none that lasts.
    #[must_use]
    pub fn new(
        root: RootCredentials,
        secrets: ClusterSecrets,
        store: Arc<dyn ObjectStore>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
    ) -> Arc<Self> {
        let document = CachedDocument::new(DOCUMENT, clock.clone());
        let keys = OnceCell::new();
        let site = SiteDocument::new(store.clone(), clock.clone(), random.clone());
        Arc::new(Self {
            site,
            token_order: TokenOrder::new(&store, clock.clone()),
            root,
            secrets,
            keys,
            store,
            clock,
            random,
            document,
            sign_in_turn: Mutex::new(()),
        })
    }

    /// Reads the directory, so that requests find a recent copy.
    pub(crate) async fn refresh(&self) -> Result<(), StoreError> {
        self.confirmed_since(self.clock.boottime_micros()).await.map(drop)
    }

    /// The directory, confirmed within the last three seconds.
    ///
    /// # Errors
    /// When it is older, and the store does not answer.
    pub async fn directory(&self) -> Result<Arc<Directory>, StoreError> {
        let now = self.clock.boottime_micros();
        self.confirmed_since(now.saturating_sub(FRESH_MICROS)).await
    }

    /// The directory as it is now. Requests for what is not known come here, so the store is spared those that come
    /// quickly after each other.
    ///
    /// # Errors
    /// When the store does not answer.
    #[dyn_async]
    pub async fn newest(&self) -> Result<Arc<Directory>, StoreError> {
        let began = self.clock.boottime_micros();
        let last = self.document.last_read().map_or(0, |copy| copy.read_micros);
        if let Some(early) = (last + RETRY_MICROS).checked_sub(began) {
            tokio::time::sleep(Duration::from_micros(early)).await;
        }
        self.confirmed_since(began).await
    }

    /// The directory by a look that began at `since` or later.
    async fn confirmed_since(&self, since: u64) -> Result<Arc<Directory>, StoreError> {
        Ok(self.document.read_since(self, since).await?.content)
    }

    /// Changes the directory. When somebody may do less afterwards, this answers once no gateway goes by the old one.
    ///
    /// # Errors
    /// Why it was not changed.
    pub async fn change<T>(
        &self,
        change: impl Fn(&mut Directory, u64) -> Result<(T, bool), ChangeError> + Send,
    ) -> Result<T, UsersError> {
        let site = self.site.begin_change().await?;
        self.store_change(change, Some(&site)).await
    }

    /// As [`Self::change`], but also at a standby, where the primary's next change undoes it. This
    /// is for the records of LDAP and OpenID users, who must be able to sign in there.
    ///
    /// # Errors
    /// Why it was not changed.
    pub async fn change_at_any_site<T>(
        &self,
        change: impl Fn(&mut Directory, u64) -> Result<(T, bool), ChangeError> + Send,
    ) -> Result<T, UsersError> {
        self.store_change(change, None).await
    }

    /// `site` is the state in which a change began that a standby must get.
    async fn store_change<T>(
        &self,
        change: impl Fn(&mut Directory, u64) -> Result<(T, bool), ChangeError> + Send,
        site: Option<&SiteState>,
    ) -> Result<T, UsersError> {
        let edit = move |directory: &mut Arc<Directory>| {
            let directory = Arc::make_mut(directory);
            if self.has_extended_records() {
                directory.extend_external();
            }
            change(directory, self.clock.wall_micros()).map_err(UsersError::from)
        };
        let (outcome, takes_rights) = self.document.change(self, edit).await?;
        // Before the delay, in which a whole switch could take place.
        if let Some(site) = site {
            self.site.end_change(site).await?;
        }
        if takes_rights {
            tokio::time::sleep(REVOCATION_DELAY).await;
        }
        self.document.read(self).await?;
        Ok(outcome)
    }

    /// Who signs with an access key, and his secret key. `token` is of a temporary key.
    ///
    /// # Errors
    /// When nobody can tell.
    pub async fn signer(
        &self,
        access_key: &str,
        token: Option<&str>,
    ) -> Result<Option<(Caller, String)>, StoreError> {
        if let Some(secret) = self.root.secret_of(access_key) {
            return Ok(token.is_none().then(|| (Caller::Root, secret.to_owned())));
        }
        let now = self.clock.wall_micros();
        if let Some(token) = token {
            return match sessions::open(self.keys().await?, token, access_key, now) {
                Ok(session) => self.of_session(session, now).await,
                // SDKs ask for a new one then.
                Err(SessionError::Expired) => {
                    Err(StoreError::BodyRejected { code: "ExpiredToken", message: String::new() })
                }
                Err(_) => Ok(None),
            };
        }
        if let Some((cluster, term)) = parse_link_key(access_key) {
            let secret = Box::pin(self.site.link_secret(cluster, self.keys().await?)).await?;
            return Ok(secret.map(|secret| (Caller::Site { term }, secret)));
        }
        let find = |directory: &Directory| {
            let caller = directory.caller(access_key, now)?;
            Some((Caller::Key(access_key.into()), caller.secret.to_owned()))
        };
        self.find(find).await
    }

    /// What is found in the directory, or else in the newest one.
    pub async fn find<T>(
        &self,
        find: impl Fn(&Directory) -> Option<T>,
    ) -> Result<Option<T>, StoreError> {
        match find(&*self.directory().await?) {
            Some(found) => Ok(Some(found)),
            None => Ok(find(&*self.newest().await?)),
        }
    }

    async fn of_session(
        &self,
        session: Session,
        now: u64,
    ) -> Result<Option<(Caller, String)>, StoreError> {
        let find = |directory: &Directory| {
            directory.session(&session, now).map(|caller| caller.secret.to_owned())
        };
        let secret = self.find(find).await?;
        Ok(secret.map(|secret| (Caller::Session(Arc::new(session)), secret)))
    }

    /// Whether the cluster level allows a full record for every LDAP and OpenID user.
    #[must_use]
    pub fn has_extended_records(&self) -> bool {
        self.store.level() >= ClusterLevel::INTEGRITY
    }

    /// Root's access key.
    #[must_use]
    pub fn root(&self) -> &str {
        self.root.access_key()
    }

    /// What seals secrets and sessions.
    ///
    /// # Errors
    /// When the store does not answer.
    pub async fn keys(&self) -> Result<&SealingKeys, StoreError> {
        self.keys.get_or_try_init(|| self.find_keys()).await
    }

    /// Encrypts a value that any node can decrypt with [`SealingKeys::open_value`].
    pub async fn encrypt(&self, context: &str, plain: &[u8]) -> Result<Vec<u8>, StoreError> {
        let keys = self.keys().await?;
        Ok(keys.seal_value(context, plain, &mut |buffer| fill(&*self.random, buffer)))
    }

    /// The first key there is seals. What the others sealed still opens: that of a cluster which began as a single node, and
    /// that of the secret before this one.
    async fn find_keys(&self) -> Result<SealingKeys, StoreError> {
        let ClusterSecrets { current, old } = &self.secrets;
        loop {
            let kept = match self.store.document(SEALING_KEY, OperationId::NIL).await? {
                Document::Changed(_, kept) => Some(kept),
                _ => None,
            };
            if current.is_some() || kept.is_some() {
                let all = [current.as_deref(), kept.as_deref(), old.as_deref()];
                let mut all = all.into_iter().flatten().map(SealingKey::of_secret);
                let current = all.next().expect("there is one of the first two");
                return Ok(SealingKeys { current, earlier: all.collect() });
            }
            let mut key = [0; 32];
            fill(&*self.random, &mut key);
            let key = Bytes::copy_from_slice(&key);
            self.store.replace_document(SEALING_KEY, OperationId::NIL, key).await?;
        }
    }
}

impl DocumentOwner<Arc<Directory>> for Users {
    fn store(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        Ok(self.store.clone())
    }

    async fn decode(&self, bytes: Option<Bytes>) -> Result<Arc<Directory>, StoreError> {
        let roots = [self.root()];
        let Some(bytes) = bytes else { return Ok(Arc::new(Directory::new(&roots))) };
        let unreadable = |error: DirectoryError| match error {
            DirectoryError::OtherSecret => {
                StoreError::KeyUnavailable { message: error.to_string() }
            }
            _ => {
                StoreError::Internal { message: format!("cannot read the user directory: {error}") }
            }
        };
        let directory = Directory::read(&bytes, self.keys().await?, &roots).map_err(unreadable)?;
        if directory.user(self.root()).is_some() {
            tracing::warn!(
                name = self.root(),
                "a user has the same name as root, so that user's secret key no longer works; \
                 rename root or remove the user"
            );
        }
        Ok(Arc::new(directory))
    }

    async fn encode(&self, directory: &Arc<Directory>) -> Result<Vec<u8>, StoreError> {
        if !directory.external().is_empty() {
            let feature = "storing LDAP and OpenID users";
            self.store.require_level(ClusterLevel::RECOVERY, feature).await?;
            if directory.external().is_extended() {
                let feature = "disabling LDAP and OpenID users";
                self.store.require_level(ClusterLevel::INTEGRITY, feature).await?;
            }
        }
        let keys = self.keys().await?;
        Ok(directory.to_bytes(keys, &mut |buffer| fill(&*self.random, buffer)))
    }
}

#[dyn_async]
impl CredentialSource for Users {
    async fn secret_key(&self, access_key: &str) -> Option<String> {
        self.signer(access_key, None).await.ok().flatten().map(|(_, secret)| secret)
    }
}

/// Fills a buffer with random bytes.
pub fn fill(random: &dyn Random, room: &mut [u8]) {
    for piece in room.chunks_mut(16) {
        piece.copy_from_slice(&random.next_u128().to_le_bytes()[..piece.len()]);
    }
}
