//! Nodes that run. Where one does, the cluster is not to be given up: the files of this machine would be missed there.

use std::{
    net::{TcpStream, ToSocketAddrs as _},
    thread,
    time::Duration,
};

use holdfast_preflight::NamedNode;

/// How long a machine may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What folders without a host have. Their drives are locked while a daemon uses them.
const HERE: &str = "127.0.0.1";

/// Refuses to go on while somebody answers where a node of the volumes would.
///
/// # Errors
/// The first that does, and what to do.
pub(super) fn check_stopped(nodes: &[NamedNode]) -> Result<(), String> {
    let others = nodes.iter().filter(|node| node.host != HERE);
    let running = thread::scope(|scope| {
        let asked: Vec<_> = others.map(|node| (node, scope.spawn(|| answers(node)))).collect();
        asked.into_iter().find_map(|(node, it)| it.join().unwrap_or(false).then_some(node))
    });
    running.map_or(Ok(()), |NamedNode { host, port, .. }| {
        Err(format!(
            "{host} is still listening on port {port}; stop all nodes first with `systemctl stop \
             holdfast`. To wipe only this machine, specify its directories without host names. \
             Nothing was removed"
        ))
    })
}

fn answers(node: &NamedNode) -> bool {
    let addresses = (node.host.as_str(), node.port).to_socket_addrs();
    addresses.is_ok_and(|mut all| all.any(|at| TcpStream::connect_timeout(&at, TIMEOUT).is_ok()))
}
