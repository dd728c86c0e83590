//! `adminctl user reset`: new secret keys for all users after the cluster secret was lost.

use holdfast_engine_api::{StoreError, api::Document};
use holdfast_iam::directory::{Directory, DirectoryError};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_services::users::{DOCUMENT, fill};
use holdfast_types::{
    OperationId,
    view::{CreatedKeyView, SecretText},
};

use super::UserAdmin;

impl UserAdmin {
    /// Replaces the secret keys that cannot be decrypted, and returns the new ones. Without
    /// `confirm=true` it changes nothing, and returns the same list without secret keys.
    pub(crate) async fn reset(
        &self,
        request: &AdminRequest<'_>,
    ) -> AdminResult<Vec<CreatedKeyView>> {
        let keys = self.users.keys().await?;
        let roots = [self.users.root()];
        let needless = || {
            let message = "the users do not need a reset, because this cluster secret can decrypt \
                           them; to change one secret key, use `adminctl user set-password`";
            invalid("InvalidRequest", message)
        };
        let stored = self.store.document(DOCUMENT, OperationId::NIL).await?;
        let Document::Changed(version, bytes) = stored else { return Err(needless()) };
        let unreadable =
            |error: DirectoryError| StoreError::Internal { message: error.to_string() };
        match Directory::read(&bytes, keys, &roots) {
            Err(DirectoryError::OtherSecret) => {}
            Err(error) => return Err(unreadable(error).into()),
            Ok(_) => return Err(needless()),
        }
        let is_confirmed = request.is_true("confirm");
        let mut secrets = Vec::new();
        let directory = Directory::read_with_new_secrets(&bytes, &roots, &mut |access_key| {
            let (_, secret) = self.new_keys();
            let shown = if is_confirmed { secret.reveal() } else { "" };
            secrets.push((access_key.to_owned(), SecretText(shown.to_owned())));
            secret
        })
        .map_err(unreadable)?;
        if is_confirmed {
            self.replay_guard.admit_request(request).await?;
            let bytes = directory.to_bytes(keys, &mut |buffer| fill(&*self.random, buffer));
            if !self.store.replace_document(DOCUMENT, version, bytes.into()).await? {
                let message = "another request changed the users; check `adminctl user list`";
                return Err(invalid("InvalidRequest", message));
            }
            tracing::warn!(count = secrets.len(), "replaced the secret keys of all users");
        }
        Ok(secrets.into_iter().map(|(name, secret)| describe(&directory, name, secret)).collect())
    }
}

fn describe(directory: &Directory, access_key: String, secret_key: SecretText) -> CreatedKeyView {
    let key = directory.key(&access_key);
    CreatedKeyView {
        user: key.map_or(&access_key[..], |key| directory.name_of(&key.parent)).to_owned(),
        expires_at: key.map_or(0, |key| key.expires_micros / 1_000_000),
        access_key,
        secret_key,
    }
}
