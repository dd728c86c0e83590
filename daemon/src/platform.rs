//! [`Platform`]: what a node needs from the machine that it runs on.
//!
//! `holdfastd` runs on [`crate::linux::LinuxPlatform`]. The simulator has another implementation,
//! with which the nodes of a whole cluster share one thread.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use futures::{StreamExt as _, stream::BoxStream};
use holdfast_drive::{DriveOptions, host::supervisor::DiskFactory};
use holdfast_fabric::{Connection, Dialer};
use holdfast_jobs::WorkerRunner;
use holdfast_macros::dyn_async;
use holdfast_node::{
    drives::storage::Storage, failure::FatalError, system::resources::MemoryLimit,
};
use holdfast_remote::network::TargetNetwork;
use holdfast_tls::Certs;
use holdfast_types::seam::{Clock, Random};
use tokio::net::{TcpListener, TcpStream};

use crate::config::Listen;

/// A node's clock, randomness, memory, processors, network and disks.
#[dyn_async]
pub trait Platform: Send + Sync {
    /// The machine's clock.
    fn clock(&self) -> Arc<dyn Clock>;

    /// The source of identifiers and jitter.
    fn random(&self) -> Arc<dyn Random>;

    /// The memory that the node may use, unless a setting allows less.
    fn memory(&self) -> MemoryLimit;

    /// The number of processors that the node may use.
    fn processors(&self) -> usize;

    /// Whether the node has a process to itself, so that its signals and its statistics in `/proc`
    /// are the node's.
    fn owns_process(&self) -> bool;

    /// Opens the port for S3 and the fabric.
    ///
    /// # Errors
    /// [`FatalError`] when the port cannot be bound, for example because it stays in use.
    async fn bind(&self, listen: Listen) -> Result<Listener, FatalError>;

    /// The addresses of a host; none if its name does not resolve.
    async fn resolve(&self, host: &str) -> Vec<IpAddr>;

    /// Whether `address` belongs to this machine.
    fn has_address(&self, address: IpAddr) -> bool;

    /// Connects the node called `name` to its peers, over TLS if there are `certs`.
    fn fabric_dialer(&self, name: &str, certs: Option<Arc<Certs>>) -> Arc<dyn Dialer>;

    /// The network for connections to notification targets and replication destinations.
    fn target_network(&self) -> Arc<dyn TargetNetwork>;

    /// The directories of the node's drives.
    fn storage(&self) -> Arc<dyn Storage>;

    /// Returns a function that opens the disk at `path`.
    fn disk_factory(&self, path: &str) -> DiskFactory;

    /// A runner for the node's background workers. Needs a tokio runtime.
    fn worker_runner(&self) -> Arc<WorkerRunner> {
        WorkerRunner::new(self.clock(), Box::new(|| ()))
    }

    /// The options to open a drive with. `sized` has the options that were derived from the drive's
    /// capacity.
    fn drive_options(&self, sized: DriveOptions) -> DriveOptions {
        sized
    }
}

/// An open port.
pub enum Listener {
    /// A socket. Its connections can use TLS and move to another runtime.
    Tcp(TcpListener),
    /// Any other source of connections, each with its client's address.
    Streams(BoxStream<'static, io::Result<(Box<dyn Connection>, SocketAddr)>>),
}

/// A connection that a [`Listener`] accepted.
pub(crate) enum AcceptedConnection {
    Tcp(TcpStream),
    Stream(Box<dyn Connection>),
}

impl Listener {
    /// Waits for the next connection. No connection is lost if the wait is cancelled.
    pub(crate) async fn accept(&mut self) -> io::Result<(AcceptedConnection, SocketAddr)> {
        match self {
            Self::Tcp(socket) => {
                let (stream, client) = socket.accept().await?;
                Ok((AcceptedConnection::Tcp(stream), client))
            }
            Self::Streams(streams) => {
                let (stream, client) =
                    streams.next().await.ok_or(io::ErrorKind::NotConnected)??;
                Ok((AcceptedConnection::Stream(stream), client))
            }
        }
    }
}
