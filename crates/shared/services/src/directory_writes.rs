//! Stores changes of the user directory: as entries of its log if possible, and otherwise by
//! closing the log and rewriting the directory (INV-USERS-1). [`change_log`] has the rules.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    api::Document,
    documents::{ATTEMPTS_MAX, DocumentCopy},
};
use holdfast_iam::directory::{ChangeError, Directory, DirectoryError, change_log};
use holdfast_macros::dyn_async;
use holdfast_types::OperationId;

use crate::{
    log_slots::LogSlot,
    users::{DOCUMENT, Users, UsersError, fill},
};

/// A writer waits this long for the rewrite of another one that has closed the log, so that quick
/// changes cannot starve a slow one. After that, the other writer may have crashed.
const REWRITE_WAIT: Duration = Duration::from_secs(3);
const REWRITE_POLL_EVERY: Duration = Duration::from_millis(50);

/// How often a node's logged changes also drop expired records. Every rewrite does that too.
const PRUNE_EVERY_MICROS: u64 = 3_600_000_000;

/// Edits the directory at the given time. It runs again after each conflict with another writer.
type DirectoryEditor<'a> = dyn FnMut(&mut Directory, u64) -> Result<(), ChangeError> + Send + 'a;

type DirectoryCopy = DocumentCopy<Arc<Directory>>;

impl Users {
    /// Applies `edit` to the newest directory, and stores the result.
    pub(crate) async fn store_edit(
        &self,
        edit: &mut DirectoryEditor<'_>,
    ) -> Result<(), UsersError> {
        let mut prune_at = self.prune_at.lock().await;
        let now = self.clock.boottime_micros();
        let prunes = now >= *prune_at;
        if self.append(edit, prunes).await? {
            *prune_at = if prunes { now + PRUNE_EVERY_MICROS } else { *prune_at };
            return Ok(());
        }
        for _ in 0..ATTEMPTS_MAX {
            let copy = self.close_log().await?;
            let directory = self.edited(&copy.content, edit, true)?;
            if self.rewrite(copy.version, directory).await? {
                return Ok(());
            }
        }
        Err(contended().into())
    }

    /// The first step of replacing all users. Returns the users as they are, or `None` if they
    /// or their log are unreadable. Any later change makes [`Self::finish_replacement`] fail.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn begin_replacement(&self) -> Result<Option<Arc<Directory>>, StoreError> {
        match self.close_log().await {
            Ok(copy) => Ok(Some(copy.content)),
            Err(
                StoreError::KeyUnavailable { .. }
                | StoreError::Internal { .. }
                | StoreError::BodyRejected { .. },
            ) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Stores `directory` if the document still has the version `expected`, which was read before
    /// [`Self::begin_replacement`] returned `replaced`. Returns whether it was stored.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn finish_replacement(
        &self,
        expected: OperationId,
        replaced: Option<Arc<Directory>>,
        mut directory: Directory,
    ) -> Result<bool, StoreError> {
        change_log::inherit(&mut directory, replaced.as_deref());
        self.rewrite(expected, directory).await
    }

    /// Returns what is left of users whose cluster secret, or a page of whose log, is lost: the
    /// document's version, and a directory without secret keys. Returns `None` if nothing is lost.
    ///
    /// # Errors
    /// When the store does not respond, or the directory itself is corrupt.
    #[dyn_async]
    pub async fn read_unusable(&self) -> Result<Option<(OperationId, Directory)>, StoreError> {
        let stored = self.store.document(DOCUMENT, OperationId::NIL).await?;
        let Document::Changed(version, bytes) = stored else { return Ok(None) };
        match self.decode(Some(bytes.clone())).await {
            Ok(mut directory) => {
                if self.log.apply(&mut directory, Some(self.keys().await?)).await?.is_none() {
                    return Ok(None);
                }
            }
            Err(StoreError::KeyUnavailable { .. }) => {}
            Err(error) => return Err(error),
        }
        let unreadable =
            |error: DirectoryError| StoreError::Internal { message: error.to_string() };
        let directory = Directory::read_without_secrets(&bytes, &[self.root()]);
        let mut directory = Arc::new(directory.map_err(unreadable)?);
        if let Some((name, error)) = self.log.apply(&mut directory, None).await? {
            tracing::warn!("a reset leaves out the changes of users from {name} on: {error}");
        }
        let mut directory = Arc::unwrap_or_clone(directory);
        change_log::detach(&mut directory);
        Ok(Some((version, directory)))
    }

    /// Appends a change to the log. Returns `false` if the directory must be rewritten instead,
    /// which is also how a change that keeps losing against other writers gets its turn.
    async fn append(
        &self,
        edit: &mut DirectoryEditor<'_>,
        prunes: bool,
    ) -> Result<bool, UsersError> {
        let keys = self.keys().await?;
        for _ in 0..ATTEMPTS_MAX {
            let (DocumentCopy { content: before, .. }, slot) = self.read_end_of_log().await?;
            let Some(slot) = slot else { break };
            let after = self.edited(&before, edit, prunes)?;
            let content = slot.content.as_deref().unwrap_or_default();
            let mut random = |buffer: &mut [u8]| fill(&*self.random, buffer);
            let level = self.store.level();
            let page = change_log::append(&before, &after, content, keys, level, &mut random);
            let Some(page) = page else { break };
            if let Some(next) = change_log::slot_after(&before, &page) {
                self.log.create(next).await?;
            }
            if self.log.replace(&slot, page.into()).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a directory that cannot change any more, except by a write of its document. A crash
    /// after this step leaves all entries readable, and the next writer rewrites the directory.
    async fn close_log(&self) -> Result<DirectoryCopy, StoreError> {
        for _ in 0..ATTEMPTS_MAX {
            let (mut copy, slot) = self.read_end_of_log().await?;
            let Some(slot) = slot else { return Ok(copy) };
            let content = slot.content.as_deref().unwrap_or_default();
            let page = Bytes::from(change_log::close(&copy.content, content).expect("it is open"));
            if self.log.replace(&slot, page.clone()).await? {
                let closed = change_log::apply(&mut copy.content, Some(&page), None);
                closed.expect("the page has only the closing entry after the position");
                return Ok(copy);
            }
        }
        Err(contended())
    }

    /// Writes the directory's document if it still has `version`. Its log must not be open.
    async fn rewrite(
        &self,
        version: OperationId,
        mut directory: Directory,
    ) -> Result<bool, StoreError> {
        let has_old_key = change_log::has_old_key(&directory, self.keys().await?);
        change_log::restart(&mut directory, self.random.next_u128());
        if let Some(first) = change_log::open_slot(&directory) {
            self.log.create(first).await?;
        }
        let bytes = self.encode(&directory).await?;
        let is_stored = self.store.replace_document(DOCUMENT, version, bytes.into()).await?;
        if is_stored
            && has_old_key
            && let Err(error) = Box::pin(self.log.erase_before(&directory)).await
        {
            tracing::warn!(
                "the users' log keeps secret keys under the old cluster secret: {error}"
            );
        }
        Ok(is_stored)
    }

    /// The newest directory and, if its log is open, the slot whose content it has last applied.
    async fn read_end_of_log(&self) -> Result<(DirectoryCopy, Option<LogSlot>), StoreError> {
        let mut waited = Duration::ZERO;
        for _ in 0..ATTEMPTS_MAX {
            let mut copy = self.document.read(self).await?;
            while change_log::is_closed(&copy.content) && waited < REWRITE_WAIT {
                tokio::time::sleep(REWRITE_POLL_EVERY).await;
                waited += REWRITE_POLL_EVERY;
                copy = self.document.read(self).await?;
            }
            let Some(number) = change_log::open_slot(&copy.content) else {
                return Ok((copy, None));
            };
            let slot = self.log.read(number).await?;
            let keys = Some(self.keys().await?);
            let applied = change_log::apply(&mut copy.content, slot.content.as_deref(), keys);
            // The document is checked after the slot was read, so that a write that is based on an
            // outdated directory cannot replace a page that a newer one needs.
            if applied.is_ok()
                && change_log::open_slot(&copy.content) == Some(number)
                && matches!(self.store.document(DOCUMENT, copy.version).await?, Document::Unchanged)
            {
                return Ok((copy, Some(slot)));
            }
        }
        Err(contended())
    }

    fn edited(
        &self,
        directory: &Directory,
        edit: &mut DirectoryEditor<'_>,
        prunes: bool,
    ) -> Result<Directory, ChangeError> {
        let mut directory = directory.clone();
        let now = self.clock.wall_micros();
        if prunes {
            directory.prune(now);
        }
        edit(&mut directory, now)?;
        Ok(directory)
    }
}

fn contended() -> StoreError {
    StoreError::Overloaded { message: "the users were changed concurrently; retry".to_owned() }
}

#[cfg(test)]
mod tests;
