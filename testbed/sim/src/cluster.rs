//! The simulated machines, as a scenario controls them from the client host.

use std::{io, sync::Arc};

use anyhow::Result;
use futures::{
    StreamExt as _, TryStreamExt as _,
    future::{BoxFuture, LocalBoxFuture},
};
use holdfast_admin_cli::AdminHost;
use holdfast_testbed::{
    machines::{Action, ClientHost, LinkAction, Listener, Machines, NodeListener},
    simulate::{Scenario, Simulator},
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{clock::SimClock, hardware::Hardware, network::SimNetwork, node::SimNode};

/// All nodes, and the network between them.
pub(crate) struct SimCluster {
    pub nodes: Vec<Arc<SimNode>>,
    network: SimNetwork,
}

impl SimCluster {
    pub(crate) fn new(scenario: &Scenario, hardware: Hardware) -> Self {
        let network = SimNetwork::default();
        let new_node = |(number, drives): (usize, usize)| {
            let name = format!("node{number}");
            let seed = xxh3_64_with_seed(name.as_bytes(), scenario.seed());
            SimNode::new(name, drives, hardware.of_node(scenario, number), network.clone(), seed)
        };
        Self { nodes: (1..).zip(scenario.drives()).map(new_node).collect(), network }
    }

    /// The hash of the network traffic, and that of the disk writes.
    pub(crate) fn trace(&self) -> String {
        let disks = self.nodes.iter().flat_map(|node| node.disk_digests());
        let disks: Vec<u8> = disks.flat_map(u64::to_le_bytes).collect();
        format!("{:016x}-{:016x}", self.network.digest(), xxh3_64(&disks))
    }

    fn node(&self, number: usize) -> &SimNode {
        &self.nodes[number - 1]
    }

    fn apply_to_link(&self, one: &str, other: &str, action: LinkAction) {
        match action {
            // turmoil's TCP does not retransmit, so a partition must delay packets, not drop them.
            LinkAction::Hold => turmoil::hold(one, other),
            LinkAction::Release => turmoil::release(one, other),
            LinkAction::Reset => self.network.reset(one, other),
        }
    }
}

impl Machines for SimCluster {
    fn apply(&self, action: Action) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            tracing::info!("{action:?}");
            match action {
                Action::Node(node, action) => self.node(node).apply(action).await,
                Action::Drive(node, drive, action) => self.node(node).apply_to_drive(drive, action),
                Action::Link(one, other, action) => {
                    self.apply_to_link(&self.node(one).name, &self.node(other).name, action);
                    Ok(())
                }
            }
        })
    }
}

impl Simulator for SimCluster {
    fn client_host(&self) -> ClientHost {
        ClientHost {
            dialer: Arc::new(self.network.clone()),
            clock: SimClock::start(Arc::default()),
        }
    }

    fn listen(&self, port: u16) -> BoxFuture<'_, io::Result<Listener>> {
        Box::pin(async move {
            Ok(self.network.listen(port).await?.map_ok(|(stream, _)| stream).boxed())
        })
    }

    fn listen_to_nodes(&self, port: u16) -> BoxFuture<'_, io::Result<NodeListener>> {
        Box::pin(async move {
            let hosts: Vec<_> =
                self.nodes.iter().map(|it| turmoil::lookup(it.name.as_str())).collect();
            let arrivals = self.network.listen(port).await?.map_ok(move |(stream, client)| {
                let index = hosts.iter().position(|host| *host == client.ip());
                (stream, 1 + index.expect("only nodes connect"))
            });
            Ok(arrivals.boxed())
        })
    }

    fn configure(&self, node: usize, args: Vec<String>, env: Vec<(String, String)>) {
        self.node(node).configure(args, env);
    }

    fn adminctl(&self, mut line: Vec<String>) -> LocalBoxFuture<'_, Result<String, String>> {
        // There is no terminal to confirm at.
        line.push("--yes".to_owned());
        if holdfast_admin_cli::command().try_get_matches_from(&line).is_err() {
            line.pop();
        }
        let network = Arc::new(self.network.clone());
        let host = AdminHost { network, clock: SimClock::start(Arc::default()) };
        Box::pin(holdfast_admin_cli::run_on(host, line))
    }

    fn break_sector(&self, node: usize, markers: &[&[u8]]) -> Option<usize> {
        self.node(node).break_sector(markers)
    }
}
