//! Parses the volumes for the commands that work on this machine. The syntax is that of `holdfastd
//! server`.

use std::path::Path;

use holdfast_placement::{
    PlacementError,
    endpoint::authority_of,
    parse_volumes,
    typed::{split_argument, split_setting},
};
use holdfast_preflight::NamedNode;

use crate::settings::{NodeSettings, SERVICE_FILE};

/// Volumes of a command.
#[derive(clap::Args)]
pub(crate) struct Volumes {
    /// The cluster's volumes, in the syntax of `holdfastd server`, such as
    /// 'http://storage-node{1...8}:9000/mnt/holdfast{1...8}'. Defaults to HOLDFAST_VOLUMES or
    /// MINIO_VOLUMES, from the environment or from the service's settings.
    #[arg(long, num_args = 1.., value_name = "VOLUMES")]
    volumes: Vec<String>,
}

impl Volumes {
    /// The nodes that the volumes name. The list is empty if no volumes are known.
    ///
    /// # Errors
    /// If the volumes are invalid. The message includes the fix.
    pub(crate) fn nodes(&self) -> Result<Vec<NamedNode>, String> {
        nodes(&self.volumes)
    }
}

/// The nodes that the volumes in `given` name. If `given` is empty, the volumes setting is used.
pub(crate) fn nodes(given: &[String]) -> Result<Vec<NamedNode>, String> {
    let nodes = parse(given, NodeSettings::load().volumes().unwrap_or_default());
    nodes.map_err(|error| format!("{error}\n{}", error.cure()))
}

/// Explains why no volumes are known, and what to do.
pub(crate) fn explain_missing() -> String {
    match NodeSettings::load().unreadable {
        Some(reason) => format!("{reason}; run this with sudo, or pass --volumes"),
        None => format!("pass --volumes, or set HOLDFAST_VOLUMES in {SERVICE_FILE}"),
    }
}

/// The URL of this machine's node.
pub(crate) fn local_endpoint(settings: &NodeSettings) -> String {
    // Invalid volumes are ignored here. A node cannot run with them, so the user gets an error when
    // the connection to the node fails.
    let nodes = parse(&[], settings.volumes().unwrap_or_default()).unwrap_or_default();
    settings.endpoint(&nodes.iter().map(|node| (&*node.host, node.port)).collect::<Vec<_>>())
}

fn parse(given: &[String], setting: &str) -> Result<Vec<NamedNode>, PlacementError> {
    let is_directory = |path: &str| Path::new(path).is_dir();
    let volumes = if given.is_empty() {
        split_setting(setting, &is_directory)?
    } else {
        let each: Result<Vec<_>, _> =
            given.iter().map(|volume| split_argument(volume, &is_directory)).collect();
        each?.concat()
    };
    if volumes.is_empty() {
        return Ok(Vec::new());
    }
    let mut nodes: Vec<NamedNode> = Vec::new();
    for pool in parse_volumes(&volumes)? {
        for (url, drives) in pool.by_node() {
            // Directories without a host are on this machine.
            let authority = url.map_or("127.0.0.1:9000", authority_of);
            let named =
                NamedNode::at(authority, drives.iter().map(|drive| drive.path.clone()).collect());
            match nodes.iter_mut().find(|node| (&node.host, node.port) == (&named.host, named.port))
            {
                Some(node) => node.folders.extend(named.folders),
                None => nodes.push(named),
            }
        }
    }
    Ok(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: adminctl finds the same nodes as the daemon. Method: two pools on the same nodes, an
    /// IPv6 address, and plain directories.
    #[test]
    fn volumes_name_nodes() {
        let read = |volumes: &[&str]| {
            let volumes: Vec<String> = volumes.iter().map(|&volume| volume.to_owned()).collect();
            parse(&volumes, "").expect("volumes")
        };
        let node = |host: &str, port, folders: &[&str]| NamedNode {
            host: host.to_owned(),
            port,
            folders: folders.iter().map(|&directory| directory.to_owned()).collect(),
        };
        let pools =
            read(&["http://n{1...2}:9000/mnt/a{1...2}", "http://n{1...2}:9000/mnt/b{1...2}"]);
        let folders = ["/mnt/a1", "/mnt/a2", "/mnt/b1", "/mnt/b2"];
        assert_eq!(pools, [node("n1", 9000, &folders), node("n2", 9000, &folders)]);
        assert_eq!(read(&["https://[fd00::1]:9443/d"]), [node("fd00::1", 9443, &["/d"])]);
        assert_eq!(read(&["/mnt/a"]), [node("127.0.0.1", 9000, &["/mnt/a"])]);
        assert_eq!(parse(&[], " "), Ok(Vec::new()));
        assert_eq!(parse(&[], "http://n:9000/d"), Ok(vec![node("n", 9000, &["/d"])]));
        parse(&["ftp://n/d".to_owned()], "").expect_err("no such scheme");
    }
}
