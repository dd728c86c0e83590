//! The workers that keep this node's copies of cluster documents current.

use std::{sync::Arc, time::Duration};

use holdfast_iam::directory::Directory;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;

use crate::{
    destinations::DestinationRegistry,
    events::Notifier,
    users::{self, Users},
};

/// A node that missed a change of the targets or destinations learns of it within this time.
const REFRESH_EVERY: Duration = Duration::from_secs(5);

/// Limits the log lines about policies, because thousands of access keys may have the same one.
const NARROWED_SHOWN_MAX: usize = 1_000;

pub(crate) enum RefreshWorker {
    Users { users: Arc<Users>, has_read: bool },
    EventTargets(Arc<Notifier>),
    Destinations(Arc<DestinationRegistry>),
}

#[dyn_async]
impl Worker for RefreshWorker {
    fn name(&self) -> &'static str {
        match self {
            Self::Users { .. } => "users",
            Self::EventTargets(_) => "event-targets",
            Self::Destinations(_) => "destinations",
        }
    }

    fn pause(&self) -> Duration {
        if matches!(self, Self::Users { .. }) { users::LOOK_EVERY } else { REFRESH_EVERY }
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        match self {
            Self::Users { users, has_read } => {
                let directory = users.refresh().await?;
                if !std::mem::replace(has_read, true) {
                    log_narrowed_policies(&directory);
                }
            }
            Self::EventTargets(notifier) => notifier.targets.refresh().await?,
            Self::Destinations(destinations) => destinations.refresh().await?,
        }
        Ok(())
    }
}

/// Logs the policies that allow less here than they do in MinIO and did in Holdfast 0.3.0.
fn log_narrowed_policies(directory: &Directory) {
    let named = directory.policies().map(|(name, it)| ("policy", name, &it.policy));
    let keys = directory.keys().into_iter();
    let of_keys = keys.filter_map(|(name, it)| Some(("access key", name, it.policy.as_ref()?)));
    let all = named.chain(of_keys);
    let narrowed = all.filter_map(|(kind, name, policy)| Some((kind, name, policy.narrowed()?)));
    for (kind, name, advice) in narrowed.take(NARROWED_SHOWN_MAX) {
        tracing::info!("{kind} {name}: {}", advice.escape_debug());
    }
}
