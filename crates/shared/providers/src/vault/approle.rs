//! Logs in to Vault with an AppRole, unless the cluster's [`LoginHistory`] shows that another
//! failed login could lock the role.

use std::{
    ops::Range,
    path::Path,
    sync::{Arc, OnceLock, Weak},
    time::{Duration, UNIX_EPOCH},
};

use holdfast_engine_api::{
    ObjectStore, StoreError,
    documents::DocumentFormat,
    keys::{Key, RootKeyError},
};
use holdfast_types::OperationId;
use http::StatusCode;
use serde_json::{Value, json};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};

use super::{
    login_history::{LoginDecision, LoginHistory, LoginOutcome},
    vault_client::{VaultClient, VaultFailure, VaultResponse, unavailable},
};

/// Each role's history, by the fingerprint of its ID. A node's own copy replaces a corrupt one.
pub(crate) const HISTORIES: DocumentFormat<Option<LoginHistory>> =
    DocumentFormat::json("vault-logins-").replacing_corrupt(Option::default);

/// The time limit for one request to Vault. A login continues even if the S3 request that needed it
/// has stopped waiting.
const TIMEOUT: Duration = Duration::from_secs(10);

/// After a failed login, callers get its error for this long.
const FAILURE_KEPT: Duration = Duration::from_secs(1);

/// The pause before the history is read again. It is random, because nodes often log in together.
const POLL_MILLIS: Range<u64> = 20..300;

/// If the history cannot be stored for this long, the node uses its own copy, because a cluster
/// without a write quorum must still decrypt objects. The store also fails briefly when all nodes
/// start or write at once, and this wait is much longer than such failures.
const STORE_WAIT: Duration = Duration::from_secs(30);

/// This node's token, and the means to get another one.
pub(super) struct AppRole {
    client: Arc<VaultClient>,
    store: OnceLock<Weak<dyn ObjectStore>>,
    state: Arc<Mutex<LoginState>>,
}

/// The credentials that a login sends.
pub(super) struct AppRoleCredentials {
    role_id: String,
    secret_id: String,
}

#[derive(Default)]
struct LoginState {
    token: Option<String>,
    failure: Option<(RootKeyError, Instant)>,
    /// The history as it was stored at `history_version`, with this node's changes since then.
    history: LoginHistory,
    history_version: OperationId,
    /// When updates of the stored history began to fail. Once [`STORE_WAIT`] has passed, only a
    /// successful write clears this field, so later logins do not wait again.
    store_failing_since: Option<Instant>,
}

impl AppRoleCredentials {
    /// Prefers the secret ID that is in `file` now to the one that the node started with.
    pub(super) async fn read(role_id: &str, secret_id: &str, file: Option<&Path>) -> Self {
        let text = match file {
            Some(file) => tokio::fs::read_to_string(file).await.unwrap_or_default(),
            None => String::new(),
        };
        let current = text.trim_start_matches('\u{feff}').trim();
        let secret_id = if current.is_empty() { secret_id } else { current };
        Self { role_id: role_id.to_owned(), secret_id: secret_id.to_owned() }
    }
}

impl AppRole {
    pub(super) fn new(client: Arc<VaultClient>) -> Self {
        Self { client, store: OnceLock::new(), state: Arc::default() }
    }

    /// Names the store that holds the history.
    pub(super) fn attach(&self, store: Weak<dyn ObjectStore>) {
        self.store.get_or_init(|| store);
    }

    /// The current token. Logs in first if there is no token, or if the current one is `rejected`.
    pub(super) async fn token(
        self: &Arc<Self>,
        credentials: impl Future<Output = AppRoleCredentials>,
        rejected: Option<&str>,
    ) -> Result<String, RootKeyError> {
        let mut state = self.state.clone().lock_owned().await;
        if let Some(token) = state.token.as_deref().filter(|token| Some(*token) != rejected) {
            return Ok(token.to_owned());
        }
        if let Some((error, _)) = state.failure.as_ref().filter(|it| it.1.elapsed() < FAILURE_KEPT)
        {
            return Err(error.clone());
        }
        let credentials = credentials.await;
        let this = self.clone();
        // The login runs in its own task, so that its outcome is recorded even if the caller stops
        // waiting.
        let login = tokio::spawn(async move {
            this.check_available().await?;
            let outcome = this.log_in(&mut state, &credentials).await;
            match &outcome {
                Ok(token) => state.token = Some(token.clone()),
                Err(error) => state.failure = Some((error.clone(), Instant::now())),
            }
            outcome
        });
        login.await.map_err(|_| failed("the node is stopping"))?
    }

    /// Detects an outage without a login, because a login with no response may count as failed.
    async fn check_available(&self) -> Result<(), RootKeyError> {
        let response = self.send("sys/seal-status", None).await?;
        if response.status.is_server_error() {
            return Err(failed(&response.error()));
        }
        match response.body["sealed"].as_bool() {
            Some(true) => Err(failed("Vault is sealed")),
            _ => Ok(()),
        }
    }

    async fn log_in(
        &self,
        state: &mut LoginState,
        credentials: &AppRoleCredentials,
    ) -> Result<String, RootKeyError> {
        let AppRoleCredentials { role_id, secret_id } = credentials;
        let role = fingerprint(role_id);
        // The fingerprint includes the server, so that a node with a wrong URL cannot get the
        // secret ID recorded as rejected for the other nodes.
        let settings = &self.client.settings;
        let namespace = settings.namespace.as_deref().unwrap_or_default();
        let secret = fingerprint(&format!("{} {namespace} {role_id} {secret_id}", settings.url));
        let id = rand::random();
        loop {
            match self.update(state, &role, |it| it.begin(id, &secret, now())).await {
                LoginDecision::Granted => break,
                LoginDecision::Busy => pause().await,
                LoginDecision::Rejected { wait_seconds } => {
                    return Err(paused("invalid role or secret ID", wait_seconds));
                }
                LoginDecision::Exhausted { wait_seconds } => {
                    return Err(paused("several logins of this cluster have failed", wait_seconds));
                }
            }
        }
        let body = json!({ "role_id": role_id, "secret_id": secret_id });
        let response = self.send("auth/approle/login", Some(&body)).await;
        let outcome = match &response {
            Ok(response) => outcome_of(response),
            Err(VaultFailure::NotExecuted(_)) => LoginOutcome::NotCounted,
            Err(VaultFailure::Unknown(_)) => LoginOutcome::Unknown,
        };
        self.update(state, &role, |it| it.finish(id, &secret, outcome, now())).await;
        let response = response?;
        if response.status == StatusCode::FORBIDDEN {
            let hint = "`vault read sys/locked-users` shows whether the role is locked";
            return Err(failed(&format!("{}; {hint}", response.error())));
        }
        let token = response.body["auth"]["client_token"].as_str();
        token.map(str::to_owned).ok_or_else(|| failed(&response.error()))
    }

    async fn send(&self, path: &str, body: Option<&Value>) -> Result<VaultResponse, VaultFailure> {
        let response = timeout(TIMEOUT, self.client.send(path, None, body)).await;
        let late = format!("cannot log in to Vault: no response within {TIMEOUT:?}");
        response.unwrap_or(Err(VaultFailure::Unknown(late)))
    }

    /// Changes the stored history or, failing that, this node's copy.
    async fn update<T>(
        &self,
        state: &mut LoginState,
        role: &str,
        change: impl Fn(&mut LoginHistory) -> T,
    ) -> T {
        while let Some(store) = self.store.get().and_then(Weak::upgrade) {
            match state.try_update(&*store, role, &change).await {
                Ok(result) => {
                    // A short failure must not make a much later login skip its wait.
                    state.store_failing_since.take_if(|since| since.elapsed() <= STORE_WAIT);
                    if let Some(result) = result {
                        return result;
                    }
                }
                Err(error) => {
                    let since = state.store_failing_since.get_or_insert_with(Instant::now);
                    if since.elapsed() > STORE_WAIT {
                        tracing::warn!(%error, "cannot share the count of Vault logins");
                        break;
                    }
                }
            }
            pause().await;
        }
        change(&mut state.history)
    }
}

impl LoginState {
    /// Returns `None` if another node changed the history first.
    async fn try_update<T>(
        &mut self,
        store: &dyn ObjectStore,
        role: &str,
        change: &impl Fn(&mut LoginHistory) -> T,
    ) -> Result<Option<T>, StoreError> {
        let mut stored = HISTORIES.read_one(store, role).await?;
        if let Some(history) = stored.content.take_if(|_| stored.version != self.history_version) {
            self.history = history;
        }
        self.history_version = stored.version;
        let mut history = self.history.clone();
        let result = change(&mut history);
        if history != self.history {
            if !HISTORIES.replace(store, &stored, &Some(history.clone())).await? {
                return Ok(None);
            }
            self.history = history;
            self.store_failing_since = None;
        }
        Ok(Some(result))
    }
}

async fn pause() {
    let millis = rand::random_range(POLL_MILLIS);
    sleep(Duration::from_millis(millis)).await;
}

fn outcome_of(response: &VaultResponse) -> LoginOutcome {
    let error = response.error().to_ascii_lowercase();
    // The words differ between releases of Vault.
    let is_invalid = ["invalid role", "invalid secret", "invalid credentials"]
        .iter()
        .any(|words| error.contains(words));
    match response.status {
        _ if response.body["auth"]["client_token"].is_string() => LoginOutcome::Accepted,
        _ if is_invalid => LoginOutcome::Rejected,
        StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT => LoginOutcome::Unknown,
        _ => LoginOutcome::NotCounted,
    }
}

fn fingerprint(secret: &str) -> String {
    Key::derive(secret.as_bytes(), "holdfast vault login 1").fingerprint()
}

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

fn paused(cause: &str, wait_seconds: u64) -> RootKeyError {
    failed(&format!(
        "{cause}; check HOLDFAST_KMS_VAULT_ROLE_ID and HOLDFAST_KMS_VAULT_SECRET_ID. The next \
         attempt with these values is in {} minutes, so that Vault does not lock the role",
        wait_seconds.div_ceil(60)
    ))
}

fn failed(cause: &str) -> RootKeyError {
    unavailable(format!("cannot log in to Vault: {cause}"))
}
