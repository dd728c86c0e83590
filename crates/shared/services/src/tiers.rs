//! The interface through which the gateway and the admin API use tiers (`docs/tiers.md`). The
//! crate `holdfast-tiers` implements it.

use holdfast_engine_api::{StoreError, api::IsDue, remote_body::VersionName};
use holdfast_macros::dyn_async;
use holdfast_types::view::{JobView, TierSettings, TierView};

/// Smaller versions stay on the drives, as on AWS.
pub const TRANSITION_BYTES_MIN: u64 = 128 << 10;

/// The kind of the job that [`TierService::recall`] starts.
pub const RECALL_JOB: &str = "tier-recall";

/// How a transition has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransitionOutcome {
    /// The body is in the tier, and its shards are freed.
    Moved,
    /// The version is gone, too small, not due, or in a tier already.
    Skipped,
    /// The version changed meanwhile, so a later scan must look at it again.
    Changed,
}

/// The state in which a request for a restore has found its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreOutcome {
    /// It was only in its tier, and is now being restored.
    Started,
    /// It is being restored.
    InProgress,
    /// It has a restored copy, which now has the new expiry.
    Extended,
    /// It is in no tier.
    NotMoved,
}

/// The cluster's tiers. An unknown name, and settings that do not work, give
/// [`StoreError::InvalidArgument`]. A tier that cannot be used now gives
/// [`StoreError::TierUnavailable`].
#[dyn_async]
pub trait TierService: Send + Sync {
    /// All tiers by name, including removed ones that still have remote objects. Contacts no tier.
    async fn list(&self) -> Result<Vec<TierView>, StoreError>;

    /// Checks that the remote bucket works and is suitable, and stores the tier.
    async fn add(&self, settings: TierSettings, secret_key: &str) -> Result<TierView, StoreError>;

    /// Replaces the settings of the tier that they name, after the same checks. A new location must
    /// have the tier's data. Without `secret_key`, the stored one is kept.
    async fn edit(
        &self,
        settings: TierSettings,
        secret_key: Option<&str>,
    ) -> Result<TierView, StoreError>;

    /// Whether this is the tier's stored secret key. Contacts no tier.
    async fn has_secret_key(&self, name: &str, secret_key: &str) -> Result<bool, StoreError>;

    /// Repeats the checks of [`Self::add`], and has the tier compared with the versions soon.
    async fn verify(&self, name: &str) -> Result<(), StoreError>;

    /// Closes a tier, and starts the job that brings all of its versions back to the drives.
    async fn recall(&self, name: &str) -> Result<JobView, StoreError>;

    /// Opens a closed tier, and ends a pause after a loss or because of another cluster. Remote
    /// objects that this cluster does not use are then deleted after the usual delay.
    async fn resume(&self, name: &str) -> Result<(), StoreError>;

    /// Removes a tier, or fails with [`StoreError::InvalidRequest`] if a version is in it. With
    /// `abandon`, the remote server is never contacted again.
    async fn remove(&self, name: &str, abandon: bool) -> Result<(), StoreError>;

    /// Moves a version's body to a tier, if the version `is_due`. Waits for one of this node's
    /// slots for transfers. While a tier is paused or has just failed, this fails at once.
    async fn transition(
        &self,
        version: &VersionName,
        tier: &str,
        is_due: &IsDue<'_>,
    ) -> Result<TransitionOutcome, StoreError>;

    /// S3: RestoreObject. The drives keep a copy of the body for `days`. Returns once the request
    /// is stored, or [`StoreError::NoSuchVersion`].
    async fn restore(&self, version: &VersionName, days: u32)
    -> Result<RestoreOutcome, StoreError>;
}
