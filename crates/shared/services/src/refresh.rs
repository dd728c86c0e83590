//! The workers that keep this node's copies of cluster documents current.

use std::{sync::Arc, time::Duration};

use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;

use crate::{
    destinations::DestinationRegistry,
    events::Notifier,
    users::{self, Users},
};

/// A node that missed a change of the targets or destinations learns of it within this time.
const REFRESH_EVERY: Duration = Duration::from_secs(5);

pub(crate) enum RefreshWorker {
    Users(Arc<Users>),
    EventTargets(Arc<Notifier>),
    Destinations(Arc<DestinationRegistry>),
}

#[dyn_async]
impl Worker for RefreshWorker {
    fn name(&self) -> &'static str {
        match self {
            Self::Users(_) => "users",
            Self::EventTargets(_) => "event-targets",
            Self::Destinations(_) => "destinations",
        }
    }

    fn pause(&self) -> Duration {
        if matches!(self, Self::Users(_)) { users::LOOK_EVERY } else { REFRESH_EVERY }
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        match self {
            Self::Users(users) => users.refresh().await?,
            Self::EventTargets(notifier) => notifier.targets.refresh().await?,
            Self::Destinations(destinations) => destinations.refresh().await?,
        }
        Ok(())
    }
}
