//! Branches, which pushes move, and tags, which they do not. Both are stored as a [`HubTag`].
//!
//! The kind is in the object's metadata. A program that does not know of kinds therefore still
//! finds the commit, and does not prune it.

use std::collections::BTreeSet;

use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use serde::{Deserialize, Serialize};

use crate::{CommitHold, HubTag, RepoStore, Repository, replacing, store::was_written};

/// The [`RefKind`] of a name. Release 0.5 did not write it, and let pushes move every name, so a
/// name without it counts as a branch.
pub(crate) const REF_KIND_HEADER: &str = "x-amz-meta-hub-ref";

/// Whether pushes may move a name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RefKind {
    /// Pushes move it.
    #[default]
    Branch,
    /// It stays at its commit until somebody moves it on purpose.
    Tag,
}

impl RefKind {
    /// The value in the metadata, and the word in messages.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Branch => "branch",
            Self::Tag => "tag",
        }
    }

    /// The inverse of [`Self::as_str`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Branch, Self::Tag].into_iter().find(|kind| kind.as_str() == text)
    }
}

/// The reason for writing a name, which decides its kind afterwards.
#[derive(Clone, Copy)]
pub(crate) enum RefWrite {
    /// A push or an import, which a tag refuses.
    Push,
    /// Any other move. The name keeps its kind, and gets this one if it is new.
    Move(RefKind),
    /// The name gets this kind.
    Set(RefKind),
}

impl RefWrite {
    /// The kind to store for a name that has the kind `old`; `None` if the write is refused.
    pub(crate) fn kind_after(self, old: Option<RefKind>) -> Option<RefKind> {
        match self {
            Self::Push => (old != Some(RefKind::Tag)).then_some(RefKind::Branch),
            Self::Move(new) => Some(old.unwrap_or(new)),
            Self::Set(kind) => Some(kind),
        }
    }
}

/// The message for a push to a tag.
#[must_use]
pub fn tag_refusal(repository: &Repository, name: &str) -> String {
    let path = repository.url_path();
    format!(
        "{path}@{name} is a tag, which no push moves; push to a branch, and then create another \
         tag, or move this one with `adminctl hub tag {path}@COMMIT {name}`"
    )
}

/// The recorded kind of a name; `None` if the name does not exist, or has no recorded kind.
#[dyn_async]
pub async fn ref_kind(repo: RepoStore<'_>, name: &str) -> Result<Option<RefKind>, CallError> {
    let key = repo.repository.tag_key(name);
    Ok(repo.list_by_key(&key).await?.get(&key).and_then(|object| object.ref_kind))
}

/// The names that are tags, and not branches.
#[dyn_async]
pub async fn list_tags(repo: RepoStore<'_>) -> Result<BTreeSet<String>, CallError> {
    let objects = repo.list_by_key(&repo.repository.tag_key("")).await?.into_values();
    Ok(objects.filter(|it| it.ref_kind == Some(RefKind::Tag)).map(|it| it.path).collect())
}

/// Fails if `name` is a tag. A writer calls this before it stores any file.
#[dyn_async]
pub async fn check_pushable(repo: RepoStore<'_>, name: &str) -> Result<(), CallError> {
    match ref_kind(repo, name).await? {
        Some(RefKind::Tag) => Err(CallError::Invalid(tag_refusal(repo.repository, name))),
        _ => Ok(()),
    }
}

#[dyn_async]
impl CommitHold<'_> {
    /// Gives the published commit a new name. Returns false if the name exists already.
    pub async fn create_ref(&self, name: &str, kind: RefKind) -> Result<bool, CallError> {
        let target = HubTag { commit: self.commit.clone(), follows_upstream: false };
        let condition = Some(replacing(None));
        was_written(self.write_confirmed(name, &target, condition, RefWrite::Set(kind)).await)
    }

    /// Fails if the hold was cancelled, because a move of the repository may then have missed the
    /// write. A write with `If-Match` does not need that, because the move deletes the name first.
    pub(crate) async fn write_confirmed(
        &self,
        name: &str,
        tag: &HubTag,
        condition: Option<(&'static str, &str)>,
        reason: RefWrite,
    ) -> Result<(), CallError> {
        self.repo.write_ref(name, tag, condition, reason).await?;
        self.confirm().await
    }
}
