//! Tells the container image's health check (`packaging/healthy`) which URL to request.
//!
//! The address may come from a flag, a variable or a file, so the check cannot work it out. The
//! container may have no writable file system, and the check is not permitted to read the
//! descriptors of another user's process. The node therefore puts the URL into the name of an
//! abstract Unix socket, which every process can list in `/proc/net/unix`. Nothing is read from
//! that socket.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{self, UnixDatagram},
    },
};

use holdfast_placement::Scheme;

use crate::config::{Config, Listen, Role};

/// Publishes `url` for as long as the returned socket is open.
///
/// # Errors
/// When the system has no `/proc` or allows no such socket.
pub(crate) fn publish_health_url(url: &str) -> io::Result<UnixDatagram> {
    // The name includes the PID namespace, because containers on the host's network see each
    // other's sockets.
    let namespace = fs::read_link("/proc/self/ns/pid")?;
    let name = format!("holdfastd,{},{url}", namespace.display());
    UnixDatagram::bind_addr(&net::SocketAddr::from_abstract_name(name)?)
}

/// The URL at which this machine reaches a listener.
pub(crate) fn local_url(listen: Listen, scheme: Scheme) -> String {
    let ip = listen.ip.filter(|ip| !ip.is_unspecified());
    let address = SocketAddr::new(ip.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)), listen.port);
    format!("{}://{address}", scheme.name())
}

/// The health check of a node or a gateway.
pub(crate) fn health_url(config: &Config, scheme: Scheme) -> String {
    // Docker Swarm adds a container to DNS only when it is healthy, and replaces an unhealthy one.
    // The health of a cluster's node therefore must not depend on its peers. A single node has no
    // peers, and is healthy only once it serves, so that Docker Compose's `depends_on` waits until
    // S3 works.
    let is_single = matches!(config.role, Role::Server { .. }) && config.node_urls().len() < 2;
    let probe = if is_single { "serving" } else { "live" };
    format!("{}/_health/{probe}", local_url(config.listen, scheme))
}
