//! The Transit engine of Vault or OpenBao as a root key.
//!
//! Each key in the key ring is wrapped by the Transit key of the same name, which the operator
//! creates. Vault never sees an object or its key.
//!
//! | module | holds |
//! |---|---|
//! | `approle` | logging in to Vault |
//! | `login_history` | which logins cannot cause a lockout, given those of all nodes |
//! | `settings` | the server, and how to authenticate to it |
//! | `vault_client` | HTTP requests to Vault, with its redirects and rate limits |

pub(crate) mod approle;
#[cfg(debug_assertions)]
#[doc(hidden)]
pub mod fuzzing;
mod login_history;
mod settings;
mod vault_client;

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use holdfast_engine_api::{
    ObjectStore,
    keys::{Key, RootKey, RootKeyError},
};
use holdfast_macros::dyn_async;
use holdfast_remote::Connector;
use http::StatusCode;
use serde_json::{Value, json};

pub use self::settings::{VaultLogin, VaultSettings};
use self::{
    approle::{AppRole, AppRoleCredentials},
    vault_client::{VaultClient, VaultResponse, unavailable},
};

/// The ID in the key ring. It has no URL, so that Vault can move to another address.
const ID: &str = "vault";

/// The time for one operation, including a login. S3 requests may be waiting for it.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The Transit engine of one Vault server.
pub struct Vault {
    client: Arc<VaultClient>,
    approle: Arc<AppRole>,
}

impl Vault {
    /// A client that has not logged in yet.
    ///
    /// # Errors
    /// Why the CA certificates for an `https` URL cannot be loaded.
    pub fn new(settings: VaultSettings, connector: Connector) -> Result<Self, String> {
        let client = Arc::new(VaultClient::new(settings, connector)?);
        Ok(Self { approle: Arc::new(AppRole::new(client.clone())), client })
    }

    /// Calls `OPERATION/NAME` of the Transit engine, and returns one field of its data.
    async fn transit(
        &self,
        operation: &str,
        name: &str,
        body: Value,
        field: &str,
    ) -> Result<String, RootKeyError> {
        let path = format!("{}/{operation}/{name}", self.client.settings.mount);
        let response = tokio::time::timeout(TIMEOUT, self.authenticated(&path, &body)).await;
        let late = |_| unavailable(format!("Vault did not respond within {TIMEOUT:?}"));
        let response = response.map_err(late)??;
        if response.status != StatusCode::OK {
            return Err(failure(&response, &path));
        }
        let value = response.body["data"][field].as_str().map(str::to_owned);
        value.ok_or_else(|| unavailable(format!("Vault's response to {path} has no {field}")))
    }

    /// Sends a request with a valid token, so a 403 in the result is a decision of Vault's policy.
    async fn authenticated(&self, path: &str, body: &Value) -> Result<VaultResponse, RootKeyError> {
        let token = self.token(None).await?;
        let response = self.client.send(path, Some(&token), Some(body)).await?;
        if response.status != StatusCode::FORBIDDEN {
            return Ok(response);
        }
        if let VaultLogin::AppRole { .. } = self.client.settings.login {
            let token = self.token(Some(&token)).await?;
            return Ok(self.client.send(path, Some(&token), Some(body)).await?);
        }
        // Vault also returns 403 for an expired token, which is an outage and not a revoked key.
        let lookup = self.client.send("auth/token/lookup-self", Some(&token), None).await?;
        match lookup.status {
            StatusCode::OK => Ok(response),
            StatusCode::FORBIDDEN => {
                Err(unavailable("the token in HOLDFAST_KMS_VAULT_TOKEN_FILE is not valid"))
            }
            _ => Err(unavailable(format!("cannot check the Vault token: {}", lookup.error()))),
        }
    }

    /// The current token. With AppRole, this logs in first if there is no token, or if the current
    /// one is `rejected`.
    async fn token(&self, rejected: Option<&str>) -> Result<String, RootKeyError> {
        match &self.client.settings.login {
            VaultLogin::TokenFile(file) => {
                // The path is not shown, in case a token was put in its place.
                let text = tokio::fs::read_to_string(file).await.map_err(|error| {
                    unavailable(format!("cannot read HOLDFAST_KMS_VAULT_TOKEN_FILE: {error}"))
                })?;
                Ok(text.trim().to_owned())
            }
            VaultLogin::AppRole { role_id, secret_id, secret_id_file } => {
                let file = secret_id_file.as_deref();
                self.approle
                    .token(AppRoleCredentials::read(role_id, &secret_id.0, file), rejected)
                    .await
            }
        }
    }
}

#[dyn_async]
impl RootKey for Vault {
    fn id(&self) -> &str {
        ID
    }

    fn attach(&self, store: Weak<dyn ObjectStore>) {
        self.approle.attach(store);
    }

    async fn generate(&self, name: &str) -> Result<Vec<u8>, RootKeyError> {
        let body = json!({ "bits": 256 });
        Ok(self.transit("datakey/wrapped", name, body, "ciphertext").await?.into_bytes())
    }

    async fn wrap(&self, name: &str, key: &Key) -> Result<Vec<u8>, RootKeyError> {
        // `datakey` goes first because it fails for a missing Transit key. `encrypt` would silently
        // create the key, if the token permits that.
        self.generate(name).await?;
        let body = json!({ "plaintext": STANDARD.encode(key.expose()) });
        Ok(self.transit("encrypt", name, body, "ciphertext").await?.into_bytes())
    }

    async fn unwrap(&self, name: &str, wrapped: &[u8]) -> Result<Key, RootKeyError> {
        let body = json!({ "ciphertext": String::from_utf8_lossy(wrapped) });
        let plaintext = self.transit("decrypt", name, body, "plaintext").await?;
        let key = STANDARD.decode(plaintext).ok().and_then(|bytes| Key::from_slice(&bytes));
        key.ok_or_else(|| unavailable("Vault returned something other than a 256-bit key"))
    }

    async fn rewrap(&self, name: &str, wrapped: &[u8]) -> Result<Vec<u8>, RootKeyError> {
        let body = json!({ "ciphertext": String::from_utf8_lossy(wrapped) });
        Ok(self.transit("rewrap", name, body, "ciphertext").await?.into_bytes())
    }
}

/// Classifies an error response: the key is wrong, deleted, refused or temporarily unavailable.
fn failure(response: &VaultResponse, path: &str) -> RootKeyError {
    let error = response.error();
    let is_missing = error.contains("key not found");
    let mut message = format!("Vault answered {path} with {error}");
    // This advice is only for a new key, because a recreated Transit key cannot decrypt what the
    // lost one wrapped.
    if let Some((mount, name)) = path.split_once("/datakey/wrapped/").filter(|_| is_missing) {
        message = format!("{message}; create it with `vault write -f {mount}/keys/{name}`");
    }
    match response.status {
        // The Transit key was recreated, or this is another Vault with a key of the same name.
        _ if error.contains("message authentication failed") => RootKeyError::WrongRoot(message),
        StatusCode::BAD_REQUEST if is_missing => RootKeyError::Deleted(message),
        StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN => RootKeyError::Refused(message),
        _ => RootKeyError::Unavailable(message),
    }
}
