//! The machines of a cluster under test: real processes and directories, or simulated ones.
//!
//! Nodes and drives count from 1.

use std::{io, sync::Arc, time::Duration};

use anyhow::Result;
use futures::{future::BoxFuture, stream::BoxStream};
use holdfast_fabric::{Connection, Dialer};
use holdfast_types::seam::Clock;

use crate::clock::RealClock;

/// The connections that arrive at a port.
pub type Listener = BoxStream<'static, io::Result<Box<dyn Connection>>>;

/// The same, each with the number of the node that opened it.
pub type NodeListener = BoxStream<'static, io::Result<(Box<dyn Connection>, usize)>>;

/// The network and the wall clock of the machine on which clients run.
#[derive(Clone)]
pub struct ClientHost {
    /// Connects to nodes.
    pub dialer: Arc<dyn Dialer>,
    /// Dates signatures and retention periods.
    pub clock: Arc<dyn Clock>,
}

impl ClientHost {
    /// This machine.
    pub(crate) fn real() -> Self {
        Self { dialer: Arc::new(PatientDialer), clock: Arc::new(RealClock::new()) }
    }

    /// The date and time.
    pub(crate) fn now(&self) -> time::OffsetDateTime {
        time::OffsetDateTime::UNIX_EPOCH + Duration::from_micros(self.clock.wall_micros())
    }
}

/// TCP without the nodes' short connect timeout, which a server under a benchmark may exceed.
struct PatientDialer;

impl Dialer for PatientDialer {
    fn connect(&self, uri: http::Uri) -> BoxFuture<'static, io::Result<Box<dyn Connection>>> {
        Box::pin(async move {
            let authority = uri.authority().map_or("", http::uri::Authority::as_str);
            let stream = tokio::net::TcpStream::connect(authority).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn Connection>)
        })
    }
}

/// Controls nodes, drives and links.
pub trait Machines: Send + Sync {
    /// Returns once `action` has taken effect. Several calls may be in progress.
    fn apply(&self, action: Action) -> BoxFuture<'_, Result<()>>;
}

/// A fault or its repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// On a node.
    Node(usize, NodeAction),
    /// On a node's drive, whether the node is running or not. It outlasts restarts.
    Drive(usize, usize, DriveAction),
    /// On the link between two nodes, in both directions. It outlasts restarts.
    Link(usize, usize, LinkAction),
}

impl Action {
    /// The same action on the nodes whose numbers are `offset` higher.
    pub(crate) const fn shifted(self, offset: usize) -> Self {
        match self {
            Self::Node(node, action) => Self::Node(node + offset, action),
            Self::Drive(node, drive, action) => Self::Drive(node + offset, drive, action),
            Self::Link(node, other, action) => Self::Link(node + offset, other + offset, action),
        }
    }
}

/// What can happen to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeAction {
    /// Starts the daemon. It need not be ready on return.
    Start,
    /// Stops the daemon gracefully, and waits until it has exited.
    Stop,
    /// Kills the daemon. Its drives keep all that it wrote.
    Kill,
    /// Kills the daemon, and loses or tears what it has not synced.
    PowerCut,
    /// Freezes the daemon. Only real processes support this.
    Pause,
    /// Ends a pause.
    Resume,
    /// Sets the wall clock to the true time plus this many milliseconds. It outlasts restarts.
    Skew(i64),
}

/// What can happen to a drive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DriveAction {
    /// Every call takes up to this much longer.
    Slow(Duration),
    /// No call returns.
    Hang,
    /// No space is left.
    Fill,
    /// Ends `Slow`, `Hang` and `Fill`.
    Restore,
    /// Corrupts up to this many used blocks of its volumes.
    Corrupt(usize),
    /// Overwrites its sled files with garbage. Only real drives have those.
    ScribbleIndex,
    /// Deletes all its files.
    Wipe,
    /// Copies a simulated drive as it is now.
    Snapshot,
    /// Puts the last snapshot back, while the node is down.
    RollBack,
}

/// What can happen to a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkAction {
    /// Nothing arrives.
    Hold,
    /// Ends `Hold`.
    Release,
    /// Breaks the open connections. New ones work.
    Reset,
}
