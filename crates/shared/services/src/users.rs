//! This node's cached copy of the user directory, and the authentication of access keys.
//!
//! The directory is the cluster document with all users, groups, policies and access keys. Every
//! node checks it for changes once a second, and uses only a copy that was confirmed within the
//! last three seconds. A change that removes permissions therefore returns three seconds after it
//! was written. By then no node uses the old directory, not even one that was paused or cut off.
//!
//! Before a key is rejected as unknown or a request is denied, the directory is read once more, so
//! that new users and permissions take effect at once.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::Document,
    documents::{CachedDocument, DocumentCopy, DocumentSource},
};
use holdfast_iam::directory::{
    ChangeError, ConfiguredProviders, Directory, DirectoryError, SealingKeys, change_log,
    sessions::{self, Session, SessionError},
};
use holdfast_macros::dyn_async;
use holdfast_types::{
    OperationId,
    seam::{Clock, Random},
};
use tokio::sync::{Mutex, OnceCell};

use crate::{
    caller::Caller,
    credentials::{ClusterSecrets, CredentialSource, RootCredentials},
    log_slots::LogSlots,
    site::{RevocationAction, SiteDocument, SiteRevocation, SiteState, parse_link_key},
    token_order::TokenOrder,
};

/// The name of the document.
pub const DOCUMENT: &str = "directory";

/// A copy of the directory is valid for this long after it was read. The age is measured in boot
/// time, which also advances while the machine is suspended.
const FRESH_MICROS: u64 = 3_000_000;

/// The document with a random key that encrypts secrets if there is no permanent cluster secret.
/// That is the case on a single node, where the key is then stored next to the data.
pub const SEALING_KEY: &str = "sealing-key";

/// How often the directory is checked for changes.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(1);

/// An allowance for the clocks of different nodes, which run at slightly different rates.
const SLACK: Duration = Duration::from_millis(100);

/// After this time, no gateway uses a directory that was replaced.
pub const REVOCATION_DELAY: Duration = Duration::from_micros(FRESH_MICROS).saturating_add(SLACK);

/// The minimum time between two reads for [`Users::newest`], so that clients who try unknown keys
/// cannot overload the store.
const RETRY_MICROS: u64 = 50_000;

/// Why the directory was not changed.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    /// The change is not allowed.
    #[error(transparent)]
    Refused(#[from] ChangeError),
    /// The store did not respond, or the stored directory cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// All identities that may sign requests: root, the users of the directory and the other site.
pub struct Users {
    /// The cluster's role in a pair of sites, and the other site's key.
    pub site: SiteDocument,
    root: RootCredentials,
    secrets: ClusterSecrets,
    keys: OnceCell<SealingKeys>,
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    providers: OnceLock<Arc<dyn ConfiguredProviders>>,
    /// Whether no other process can have a copy of the directory.
    has_only_copy: AtomicBool,
    pub(crate) log: LogSlots,
    pub(crate) token_order: TokenOrder,
    pub(crate) document: CachedDocument<Arc<Directory>>,
    /// When a change next drops expired records, in boot time. It is locked during a change, so
    /// that this node's changes do not use up their retries on conflicts with each other.
    pub(crate) prune_at: Mutex<u64>,
    /// Sign-ins wait here, so that another change waits for at most one of a burst.
    pub(crate) sign_in_lock: Mutex<()>,
}

impl Users {
    /// Creates the users of `store`. Their secrets are encrypted with a key that is derived from
    /// the cluster secret or, if there is no permanent one, from a key in the store.
    #[must_use]
    pub fn new(
        root: RootCredentials,
        secrets: ClusterSecrets,
        store: Arc<dyn ObjectStore>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
    ) -> Arc<Self> {
        let document = CachedDocument::new(clock.clone());
        let keys = OnceCell::new();
        let site = SiteDocument::new(store.clone(), clock.clone(), random.clone());
        Arc::new(Self {
            site,
            token_order: TokenOrder::new(&store, clock.clone()),
            providers: OnceLock::new(),
            has_only_copy: AtomicBool::new(false),
            log: LogSlots::new(DOCUMENT, store.clone()),
            root,
            secrets,
            keys,
            store,
            clock,
            random,
            document,
            prune_at: Mutex::new(0),
            sign_in_lock: Mutex::new(()),
        })
    }

    /// Sets the identity providers of this node's settings. Call it before the first read.
    pub fn set_providers(&self, providers: Arc<dyn ConfiguredProviders>) {
        self.providers.get_or_init(|| providers);
    }

    /// Declares that no other node or gateway can connect to the store. A revocation is then in
    /// effect as soon as this process has read it.
    pub fn set_only_process(&self) {
        self.has_only_copy.store(true, Ordering::Relaxed);
    }

    /// Reads the directory, so that requests find a recent copy.
    pub(crate) async fn refresh(&self) -> Result<Arc<Directory>, StoreError> {
        self.confirmed_since(self.clock.boottime_micros()).await
    }

    /// The newest directory, and a revision that changes with the document and with its log.
    ///
    /// # Errors
    /// When the store does not respond, or the directory cannot be read.
    #[dyn_async]
    pub async fn with_revision(&self) -> Result<(OperationId, Arc<Directory>), StoreError> {
        let copy = self.document.read(self).await?;
        Ok((OperationId(copy.version.0 ^ change_log::progress(&copy.content)), copy.content))
    }

    /// The directory, confirmed within the last three seconds.
    ///
    /// # Errors
    /// When the cached copy is older than that, and the stored directory cannot be read.
    pub async fn directory(&self) -> Result<Arc<Directory>, StoreError> {
        let now = self.clock.boottime_micros();
        self.confirmed_since(now.saturating_sub(FRESH_MICROS)).await
    }

    /// The current directory. Requests with unknown keys end up here, so calls in quick succession
    /// wait briefly and share one read.
    ///
    /// # Errors
    /// When the store does not respond, or the directory cannot be read.
    #[dyn_async]
    pub async fn newest(&self) -> Result<Arc<Directory>, StoreError> {
        let began = self.clock.boottime_micros();
        let last = self.document.last_read().map_or(0, |copy| copy.read_micros);
        if let Some(early) = (last + RETRY_MICROS).checked_sub(began) {
            tokio::time::sleep(Duration::from_micros(early)).await;
        }
        self.confirmed_since(began).await
    }

    /// The directory from a read that began at `since` (boot time) or later.
    async fn confirmed_since(&self, since: u64) -> Result<Arc<Directory>, StoreError> {
        Ok(self.document.read_since(self, since).await?.content)
    }

    /// Changes the directory. `change` gets the current time, and returns its result and whether it
    /// removes permissions. If it does, this returns only when no node uses the old directory.
    ///
    /// # Errors
    /// When the change is refused, the site is read-only, or the store fails.
    pub async fn change<T: Send>(
        &self,
        change: impl Fn(&mut Directory, u64) -> Result<(T, bool), ChangeError> + Send,
    ) -> Result<T, UsersError> {
        let what = "provisioning or an import has removed permissions".to_owned();
        let revocation = SiteRevocation { what, ..SiteRevocation::default() };
        Ok(self.change_and_confirm(revocation, change).await?.0)
    }

    /// As [`Self::change`], for a change that `revocation` describes. If `revocation` has an
    /// action, a read-only site accepts the change too. Also returns the URLs of the other site, if
    /// the change removes permissions and that site has not confirmed it (INV-SITE-10).
    ///
    /// # Errors
    /// As [`Self::change`].
    pub async fn change_and_confirm<T: Send>(
        &self,
        mut revocation: SiteRevocation,
        change: impl Fn(&mut Directory, u64) -> Result<(T, bool), ChangeError> + Send,
    ) -> Result<(T, Vec<String>), UsersError> {
        let site = match self.site.begin_change().await {
            Ok(site) => {
                let action = revocation.action.take();
                revocation.ends_sessions =
                    matches!(action, Some(RevocationAction::EndSessions(..)));
                revocation.credential = None;
                site
            }
            Err(StoreError::InvalidRequest { .. }) if revocation.action.is_some() => {
                let mut trial = Directory::clone(&*self.newest().await?);
                change(&mut trial, self.clock.wall_micros())?;
                // The revocation is logged before the directory is changed, because the primary's
                // users may arrive at any time.
                let site = self.site.read().await?;
                Box::pin(self.site.revocations.add(&site, &revocation)).await?;
                site
            }
            Err(StoreError::InvalidRequest { mut message }) => {
                message += ". Here you can only disable users and access keys, and end sessions";
                return Err(StoreError::InvalidRequest { message }.into());
            }
            Err(error) => return Err(error.into()),
        };
        let (outcome, removes_permissions) = self.store_change(change).await?;
        let mut unconfirmed_at = Vec::new();
        if removes_permissions {
            unconfirmed_at = Box::pin(self.finish_revocation(&site, &revocation)).await?;
        } else {
            self.site.end_change(&site).await?;
        }
        self.document.read(self).await?;
        Ok((outcome, unconfirmed_at))
    }

    /// Waits until a stored revocation is in effect on every node of both sites. Returns the URLs
    /// of the other site if that takes too long there.
    async fn finish_revocation(
        &self,
        site: &SiteState,
        revocation: &SiteRevocation,
    ) -> Result<Vec<String>, StoreError> {
        let needs_wait = site.is_paired() || !self.has_only_copy.load(Ordering::Relaxed);
        let delay = if needs_wait { REVOCATION_DELAY } else { Duration::ZERO };
        let in_effect_here = tokio::time::sleep(delay);
        let log = &self.site.revocations;
        let entry = log.add(site, revocation).await;
        // Check the site's role before waiting for `REVOCATION_DELAY`, because the sites could
        // exchange their roles completely during that wait.
        self.site.end_change(site).await?;
        match entry? {
            Some(entry) if site.is_paired() && log.wait_for_confirmation(&entry).await => {
                tokio::time::sleep(REVOCATION_DELAY).await;
                Ok(Vec::new())
            }
            entry => {
                in_effect_here.await;
                let urls = [site.link.endpoints.as_slice(), &site.former.endpoints];
                Ok(entry.map(|_| urls.concat()).unwrap_or_default())
            }
        }
    }

    /// As [`Self::change`], but a standby accepts the change too, and keeps it until the primary's
    /// users next arrive. For example, LDAP and OpenID users need this to sign in at a standby.
    ///
    /// # Errors
    /// When the change is refused, or the store fails.
    pub async fn change_at_any_site<T: Send>(
        &self,
        change: impl Fn(&mut Directory, u64) -> Result<(T, bool), ChangeError> + Send,
    ) -> Result<T, UsersError> {
        let (outcome, removes_permissions) = self.store_change(change).await?;
        if removes_permissions {
            tokio::time::sleep(REVOCATION_DELAY).await;
        }
        self.document.read(self).await?;
        Ok(outcome)
    }

    async fn store_change<T: Send>(
        &self,
        change: impl Fn(&mut Directory, u64) -> Result<(T, bool), ChangeError> + Send,
    ) -> Result<(T, bool), UsersError> {
        let mut outcome = None;
        let last = &mut outcome;
        let mut edit = move |directory: &mut Directory, now: u64| -> Result<(), ChangeError> {
            *last = Some(change(directory, now)?);
            Ok(())
        };
        Box::pin(self.store_edit(&mut edit)).await?;
        Ok(outcome.expect("a stored change has run"))
    }

    /// Returns the caller that an access key identifies, with its secret key, or `None` if the key
    /// is not valid. `token` is the session token of temporary credentials.
    ///
    /// # Errors
    /// When the token has expired, the key is that of a former site, or the directory or the site's
    /// state cannot be read.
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
                // This error code makes SDKs request new credentials.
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

    /// Runs `find` on the cached directory and, if it finds nothing, on the newest one.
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

    /// Root's access key.
    #[must_use]
    pub fn root(&self) -> &str {
        self.root.access_key()
    }

    /// The keys that encrypt stored secrets and session tokens.
    ///
    /// # Errors
    /// When the store does not respond.
    pub async fn keys(&self) -> Result<&SealingKeys, StoreError> {
        self.keys.get_or_try_init(|| self.find_keys()).await
    }

    /// Encrypts a value that any node can decrypt with [`SealingKeys::open_value`].
    pub async fn encrypt(&self, context: &str, plain: &[u8]) -> Result<Vec<u8>, StoreError> {
        let keys = self.keys().await?;
        Ok(keys.seal_value(context, plain, &mut |buffer| fill(&*self.random, buffer)))
    }

    /// Applies the directory's log. If a page does not fit, starts again from the stored document,
    /// which may have been rewritten meanwhile.
    async fn apply_log(&self, mut directory: Arc<Directory>) -> Result<Arc<Directory>, StoreError> {
        let keys = self.keys().await?;
        let mut version = OperationId::NIL;
        while let Some((name, error)) = self.log.apply(&mut directory, Some(keys)).await? {
            (version, directory) = match self.store.document(DOCUMENT, version).await? {
                Document::Changed(version, bytes) => (version, self.decode(Some(bytes)).await?),
                Document::Absent => (OperationId::NIL, self.decode(None).await?),
                Document::Unchanged => {
                    let message = format!(
                        "{name}: {error}; restore a backup, or run `adminctl user reset` to keep \
                         the users from before that page, with new secret keys"
                    );
                    // Unlike an internal error, this one shows its message to the client.
                    return Err(StoreError::BodyRejected { code: "ServiceUnavailable", message });
                }
            };
        }
        Ok(directory)
    }

    /// Derives the keys from the current cluster secret, the stored key and the old cluster secret.
    /// The first one that exists encrypts. The others still decrypt, which is needed after a single
    /// node has become a cluster, and after a rotation.
    async fn find_keys(&self) -> Result<SealingKeys, StoreError> {
        loop {
            let kept = match self.store.document(SEALING_KEY, OperationId::NIL).await? {
                Document::Changed(_, kept) => Some(kept),
                _ => None,
            };
            if let Some(keys) = self.secrets.sealing_keys(kept.as_deref()) {
                return Ok(keys);
            }
            let mut key = [0; 32];
            fill(&*self.random, &mut key);
            let key = Bytes::copy_from_slice(&key);
            self.store.replace_document(SEALING_KEY, OperationId::NIL, key).await?;
        }
    }
}

impl DocumentSource<Arc<Directory>> for Users {
    async fn fetch(
        &self,
        last: Option<DocumentCopy<Arc<Directory>>>,
    ) -> Result<DocumentCopy<Arc<Directory>>, StoreError> {
        let known = last.as_ref().map_or(OperationId::NIL, |copy| copy.version);
        let (version, mut directory) = match (self.store.document(DOCUMENT, known).await?, last) {
            (Document::Changed(version, bytes), _) => (version, self.decode(Some(bytes)).await?),
            (Document::Unchanged, Some(last)) => (known, last.content),
            _ => (OperationId::NIL, self.decode(None).await?),
        };
        if change_log::slot(&directory).is_some() {
            directory = Box::pin(self.apply_log(directory)).await?;
        }
        Ok(DocumentCopy::new(version, directory))
    }
}

impl Users {
    pub(crate) async fn decode(&self, bytes: Option<Bytes>) -> Result<Arc<Directory>, StoreError> {
        let roots = [self.root()];
        let providers = self.providers.get().cloned();
        let Some(bytes) = bytes else {
            return Ok(Arc::new(Directory::new(&roots).with_providers(providers)));
        };
        let unreadable = |error: DirectoryError| match error {
            // Unlike a corrupt directory, this one must not be replaced (INV-LEVEL-3).
            DirectoryError::Newer { .. } => StoreError::Unsupported {
                what: "the format in which a newer release has stored the users; upgrade this node",
            },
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
        Ok(Arc::new(directory.with_providers(providers)))
    }

    pub(crate) async fn encode(&self, directory: &Directory) -> Result<Vec<u8>, StoreError> {
        let keys = self.keys().await?;
        Ok(directory.to_bytes(keys, self.store.level(), &mut |buffer| fill(&*self.random, buffer)))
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
