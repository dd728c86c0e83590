//! Changes of a branch or a tag that take effect only if it is still as the caller has seen it.
//! Each returns false if the name has changed, or if its new commit does not exist.

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use http::Method;

use crate::{CommitHold, CommitList, HubTag, RefKind, RepoStore, replacing, store::was_written};

#[dyn_async]
impl RepoStore<'_> {
    /// Creates a name that does not exist yet.
    pub async fn create_ref(
        &self,
        name: &str,
        commit: &str,
        kind: RefKind,
    ) -> Result<bool, CallError> {
        let hold = CommitHold::acquire(*self, commit, &CommitList::default()).await?;
        let created = match self.read_list(commit).await {
            Ok(Some(_)) => hold.create_ref(name, kind).await,
            missing => missing.map(|_| false),
        };
        hold.release().await;
        created
    }

    /// Moves a branch that points to the commit `from`.
    pub async fn move_ref(&self, name: &str, from: &str, to: &str) -> Result<bool, CallError> {
        let Some(etag) = self.etag_if_at(name, from).await? else { return Ok(false) };
        let hold = CommitHold::acquire(*self, to, &CommitList::default()).await?;
        let moved = match self.read_list(to).await {
            Ok(Some(_)) => hold.move_tag(name, Some(&etag)).await,
            missing => missing.map(|_| false),
        };
        hold.release().await;
        moved
    }

    /// Deletes a name that points to `commit`. That counts as a use of the commit.
    pub async fn delete_ref(&self, name: &str, commit: &str) -> Result<bool, CallError> {
        let Some(etag) = self.etag_if_at(name, commit).await? else { return Ok(false) };
        self.note_untagged(commit).await?;
        let key = self.repository.tag_key(name);
        let condition = [replacing(Some(&etag))];
        let deleted = self.store.request(Method::DELETE, &key, &condition, Bytes::new()).await;
        was_written(deleted.map(drop))
    }

    /// The ETag of a name's object, if the name points to `commit`.
    async fn etag_if_at(&self, name: &str, commit: &str) -> Result<Option<String>, CallError> {
        let stored = self.read(&self.repository.tag_key(name)).await?;
        let (etag, body) = stored.unwrap_or_default();
        Ok(HubTag::parse(&body).is_some_and(|tag| tag.commit == commit).then_some(etag))
    }
}
