//! [`PoolControl`]: adding, emptying and rebalancing pools.

use std::time::Duration;

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::{
    SetIndex,
    moves::LostVersionPage,
    view::{PoolPlanView, PoolsView},
};

/// A command that changes where objects are stored. It replaces the command in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PoolCommand {
    /// Adds the pool that these volume arguments name. If no parity is given, the pool gets the
    /// parity that its nodes are configured with.
    Add(Vec<String>, Option<u8>),
    /// Replaces a pool by a new one that has these volumes, or this parity. The volumes include
    /// those of the old pool. If the only argument is a pool's index, that pool keeps its volumes.
    Widen(Vec<String>, Option<u8>),
    /// Empties and retires a pool, which is named by its index or its volume argument.
    Decommission(String),
    /// Sets the weights of these pools. If the list is empty, all pools are weighted by size.
    Rebalance(Vec<(usize, u64)>),
    /// Undoes the addition or decommission of this pool. With `None`, undoes the last command.
    Cancel(Option<String>),
    /// Declares a pool lost, or only this set of it.
    Abandon(String, Option<SetIndex>),
}

/// How a [`PoolCommand`] is carried out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CommandOptions {
    /// Only plans the command.
    pub dry_run: bool,
    /// Accepts a new pool that survives fewer failures than the cluster does now, and pools that
    /// end up more than 90% full.
    pub force: bool,
}

/// A command for the move that is in progress, or for a backup or restore.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MoveControl {
    /// Pauses or resumes moves.
    Pause(bool),
    /// Limits moves to this many bytes per second in the whole cluster; 0 removes the limit.
    Rate(u64),
    /// Gives up the versions that cannot be read and so cannot be moved.
    AcceptLoss,
    /// Retires an emptied pool although its final scan found keys.
    Discard(String),
    /// Starts or extends a backup.
    StartBackup {
        /// The backup ends by itself after this time.
        limit: Duration,
        /// How long writes are held at most.
        hold: Option<Duration>,
    },
    /// Ends the backup, and fails unless its copies are consistent with one point in time.
    FinishBackup,
    /// Ends the backup in a restored cluster, and separates that cluster from its original.
    NoteRestore,
    /// Lets a restored cluster replicate again.
    ResumeReplication,
}

/// The pools of a cluster. `holdfast-node` implements this trait, because adding a pool formats
/// drives on other nodes.
#[dyn_async]
pub trait PoolControl: Send + Sync + 'static {
    /// The state of the pools and of any move between them. It works even in a degraded cluster.
    async fn view(&self) -> PoolsView;

    /// A page of the versions that moves have given up. The first page has an empty `marker`.
    async fn lost_versions(&self, marker: &str) -> Result<LostVersionPage, StoreError>;

    /// Plans a command, and starts it unless it is a dry run.
    async fn command(
        &self,
        command: PoolCommand,
        options: CommandOptions,
    ) -> Result<PoolPlanView, StoreError>;

    /// Carries out a [`MoveControl`], and returns one line on what was done.
    async fn control(&self, control: MoveControl) -> Result<String, StoreError>;
}
