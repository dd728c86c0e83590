//! The caller and the repository of a push, and its errors.

use std::sync::Arc;

use holdfast_engine_api::StoreError;
use holdfast_hub_format::{
    CommitList, HubListing, HubTag, RefKind, RepoOrigin, RepoStore, Repository, TAG_RULE, is_full,
    is_tag, ref_kind, tag_refusal,
};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use http::{Response, StatusCode};

use crate::{
    bucket::{has_status, is_lost_race},
    client::HubClient,
    names,
    pull::state::HubNode,
    response::{HubBody, HubError, HubResult},
};

/// An error of a push. Unlike a read, a push says that a permission is missing.
pub(super) struct PushError(pub(super) HubError);

pub(super) type PushResult<T = Response<HubBody>> = Result<T, PushError>;

/// A caller who may write, and a repository that is not pulled through.
#[derive(Clone)]
pub(super) struct RepoPush {
    pub(super) node: Arc<HubNode>,
    pub(super) client: HubClient,
    pub(super) repository: Repository,
    pub(super) exists: bool,
}

/// What a branch points to. All fields are empty for a `main` that has no commit yet.
#[derive(Default)]
pub(super) struct BranchHead {
    pub(super) tag_etag: Option<String>,
    pub(super) commit: Option<String>,
    pub(super) list: CommitList,
}

impl RepoPush {
    /// Finds the repository as a read would, so that a push to another spelling does not hide it.
    pub(super) async fn open(
        node: &Arc<HubNode>,
        client: HubClient,
        name: &Repository,
    ) -> PushResult<Self> {
        let (repository, _) = names::locate(&client.bucket, name).await?;
        // Asking again as the caller checks their permission before anything is shown.
        let origin = RepoStore { store: &client, repository: &repository }.origin().await?;
        if origin == RepoOrigin::Upstream {
            let message = format!(
                "{} is pulled through from another hub; push under another name",
                repository.url_path()
            );
            return Err(HubError::read_only(message).into());
        }
        Ok(Self { node: node.clone(), client, repository, exists: origin == RepoOrigin::Local })
    }

    /// The repository, with the caller's permissions.
    pub(super) fn repo(&self) -> RepoStore<'_> {
        RepoStore { store: &self.client, repository: &self.repository }
    }

    /// The user that owns the token's access key.
    pub(super) async fn author(&self) -> PushResult<Option<String>> {
        let users = self.client.bucket.gateway.users().directory().await?;
        Ok(self
            .client
            .access_key()
            .map(|name| users.key(name).map_or(name, |key| users.name_of(&key.parent)).to_owned()))
    }

    /// The repository's name in the form that all clients parse, whatever their endpoint is.
    pub(super) fn url(&self) -> String {
        format!("hf://{}", self.repository.url_path())
    }

    #[dyn_async]
    pub(super) async fn head(&self, branch: &str) -> PushResult<BranchHead> {
        let Some((etag, commit)) = self.read_branch(branch).await? else {
            return Ok(BranchHead::default());
        };
        let list = self.repo().read_with_fetched(&commit).await?;
        let mut list = list.ok_or_else(|| self.broken(branch))?;
        // A client must send a file again if its object is gone.
        self.repo().locate(&commit, &mut list).await?;
        Ok(BranchHead { tag_etag: Some(etag), commit: Some(commit), list })
    }

    /// The ETag of a branch's tag, and its commit; `None` for a `main` that has no commit yet.
    #[dyn_async]
    pub(super) async fn read_branch(&self, branch: &str) -> PushResult<Option<(String, String)>> {
        let Self { repository, .. } = self;
        check_name(branch)?;
        let Some((etag, body)) = self.repo().read(&repository.tag_key(branch)).await? else {
            self.check_no_directory(branch).await?;
            if branch == "main" {
                // The repository may have been deleted or moved during the push.
                let exists = self.repo().exists().await?;
                return if exists { Ok(None) } else { Err(absent(repository).into()) };
            }
            let message = format!("{repository} has no branch {branch}; create it first");
            return Err(HubError::no_revision(message).into());
        };
        if ref_kind(self.repo(), branch).await? == Some(RefKind::Tag) {
            return Err(HubError::bad_request(tag_refusal(repository, branch)).into());
        }
        Ok(Some((etag, HubTag::parse(&body).ok_or_else(|| self.broken(branch))?.commit)))
    }

    fn broken(&self, branch: &str) -> HubError {
        HubError::conflict(format!(
            "the commit of {}@{branch} is missing or unreadable; move the branch with \
             `adminctl hub tag`",
            self.repository
        ))
    }

    /// A tag would hide a plain directory of its name.
    pub(super) async fn check_no_directory(&self, name: &str) -> PushResult<()> {
        let prefix = self.repository.files_prefix(name);
        if HubListing::new(&self.client, prefix.clone()).next_entry().await?.is_none() {
            return Ok(());
        }
        let message = format!("{prefix} is a plain directory; write it with S3, or use a branch");
        Err(HubError::conflict(message).into())
    }
}

pub(super) fn absent(name: &Repository) -> HubError {
    let message = format!("{} does not exist; create it first", name.url_path());
    HubError::new(StatusCode::NOT_FOUND, "RepoNotFound", message)
}

/// Fails unless the ID of a branch's `current` commit starts with `parent`.
pub(super) fn check_parent(current: Option<&str>, parent: &str) -> HubResult<()> {
    let current = current.unwrap_or_default();
    if current.starts_with(parent) {
        return Ok(());
    }
    // `datasets` looks for the first words, and then tries again.
    let message = format!("A commit has happened since {parent}; the branch is now at {current}");
    Err(HubError::new(StatusCode::PRECONDITION_FAILED, "PreconditionFailed", message))
}

pub(super) fn check_name(name: &str) -> HubResult<()> {
    let invalid = || HubError::bad_request(format!("{name:?} is no branch or tag: {TAG_RULE}"));
    is_tag(name).then_some(()).ok_or_else(invalid)
}

impl PushError {
    /// Whether a caller who may write was refused for good. After a 412, `datasets` commits the
    /// same staged files again.
    pub(super) fn is_final(&self) -> bool {
        matches!(self.0.status().as_u16(), 400 | 404 | 409 | 413)
    }
}

impl From<HubError> for PushError {
    fn from(error: HubError) -> Self {
        Self(error)
    }
}

impl From<StoreError> for PushError {
    fn from(error: StoreError) -> Self {
        Self(match error {
            StoreError::QuotaExceeded { .. } | StoreError::Full { .. } => {
                HubError::too_large(error.to_string())
            }
            _ => error.into(),
        })
    }
}

impl From<CallError> for PushError {
    fn from(error: CallError) -> Self {
        Self(match error {
            // Clients would repeat a request that fails with 5xx.
            _ if is_full(&error) => HubError::too_large(error.to_string()),
            _ if is_lost_race(&error) || error.has_code("NoSuchUpload") || error.is_transient() => {
                HubError::unavailable(error)
            }
            _ if has_status(&error, 403) => {
                let message = format!(
                    "{error}; a push needs s3:GetObject, s3:PutObject and s3:ListBucket \
                     for the repository's prefix"
                );
                HubError::new(StatusCode::FORBIDDEN, "AccessDenied", message)
            }
            _ => error.into(),
        })
    }
}
