//! `adminctl user reset`: new secret keys for all users after the cluster secret, or a page of
//! their log, was lost.

use holdfast_iam::directory::Directory;
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_types::view::{CreatedKeyView, SecretText};

use super::UserAdmin;

impl UserAdmin {
    /// Replaces the secret keys of users that cannot be read, and returns the new ones. Without
    /// `confirm=true` it changes nothing, and returns the same list without secret keys.
    pub(crate) async fn reset(
        &self,
        request: &AdminRequest<'_>,
    ) -> AdminResult<Vec<CreatedKeyView>> {
        let needless = || {
            let message = "the users do not need a reset, because this cluster secret can decrypt \
                           them; to change one secret key, use `adminctl user set-password`";
            invalid("InvalidRequest", message)
        };
        let (version, mut directory) = self.users.read_unusable().await?.ok_or_else(needless)?;
        let is_confirmed = request.is_true("confirm");
        let mut secrets = Vec::new();
        directory.replace_secrets(&mut |access_key| {
            let (_, secret) = self.new_keys();
            let shown = if is_confirmed { secret.reveal() } else { "" };
            secrets.push((access_key.to_owned(), SecretText(shown.to_owned())));
            secret
        });
        if is_confirmed {
            // A lost page may have had revocations.
            directory.end_all_sessions(self.clock.wall_micros());
            self.replay_guard.admit_request(request).await?;
            if !self.users.finish_replacement(version, None, directory.clone()).await? {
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
