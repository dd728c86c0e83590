//! Groups a node's volume arguments into pools.
//!
//! Each argument with ranges is one pool, and all arguments without ranges together form one pool.
//! Only a cluster that has grown may have arguments of both kinds. A node is identified by its host
//! and port, so a test cluster can have several nodes on one machine. Paths without a host are the
//! drives of a single-node cluster.

use std::collections::{HashMap, HashSet};

use crate::{
    endpoint::{Endpoint, Scheme, host_of},
    error::PlacementError,
    notation::{ENDPOINTS_MAX, expand, has_range},
};

/// The drives of one pool, as the arguments name them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolSpec {
    /// The pool's drives, in the order of the arguments and their expansion.
    pub endpoints: Vec<Endpoint>,
    /// The argument as it was written; `None` for a list of drives.
    pub pattern: Option<String>,
}

impl PoolSpec {
    /// The arguments that name this pool.
    #[must_use]
    pub fn arguments(&self) -> Vec<String> {
        match &self.pattern {
            Some(pattern) => vec![pattern.clone()],
            None => self.endpoints.iter().map(ToString::to_string).collect(),
        }
    }

    /// The pool's nodes in order of appearance, each with its drives in order of appearance.
    #[must_use]
    pub fn by_node(&self) -> Vec<(Option<&str>, Vec<&Endpoint>)> {
        let mut nodes: Vec<(Option<&str>, Vec<&Endpoint>)> = Vec::new();
        let mut places = HashMap::new();
        for endpoint in &self.endpoints {
            let node = endpoint.node.as_deref();
            let place = *places.entry(node).or_insert_with(|| {
                nodes.push((node, Vec::new()));
                nodes.len() - 1
            });
            nodes[place].1.push(endpoint);
        }
        nodes
    }

    /// Makes a single node's relative paths absolute. `base` is the absolute working directory.
    pub fn make_absolute(&mut self, base: &str) {
        let base = base.trim_end_matches('/');
        for endpoint in self.endpoints.iter_mut().filter(|e| !e.path.starts_with('/')) {
            let path = endpoint.path.strip_prefix("./").unwrap_or(&endpoint.path);
            endpoint.path = format!("{base}/{path}");
        }
        let is_relative =
            |pattern: &&mut String| !pattern.starts_with('/') && !pattern.contains("://");
        if let Some(pattern) = self.pattern.as_mut().filter(is_relative) {
            *pattern = format!("{base}/{}", pattern.strip_prefix("./").unwrap_or(pattern));
        }
    }
}

/// Parses the volume arguments of a node. Returns at least one pool, each with at least one drive.
///
/// # Errors
/// [`PlacementError`], whose [`PlacementError::cure`] describes the fix.
pub fn parse_volumes(args: &[String]) -> Result<Vec<PoolSpec>, PlacementError> {
    if args.is_empty() {
        return Err(PlacementError::NoVolumes);
    }
    let mut pools: Vec<PoolSpec> = Vec::new();
    let mut drives = 0;
    for argument in args {
        let pool = parse_argument(argument)?;
        drives += pool.endpoints.len();
        if drives > ENDPOINTS_MAX {
            return Err(PlacementError::TooMany { argument: argument.clone(), max: ENDPOINTS_MAX });
        }
        if pool.pattern.is_none()
            && let Some(list) = pools.iter_mut().find(|other| other.pattern.is_none())
        {
            list.endpoints.extend(pool.endpoints);
        } else {
            pools.push(pool);
        }
    }
    check_together(&pools)?;
    Ok(pools)
}

/// Checks that a new cluster's arguments all have ranges, or that none has. A lone drive beside a
/// range is more likely a typo than a pool without parity.
pub(crate) fn check_notation(pools: &[PoolSpec]) -> Result<(), PlacementError> {
    let pattern = pools.iter().find_map(|pool| pool.pattern.clone());
    let plain = pools.iter().find(|pool| pool.pattern.is_none());
    match (pattern, plain.and_then(|pool| pool.endpoints.first())) {
        (Some(pattern), Some(plain)) => {
            Err(PlacementError::MixedNotation { pattern, plain: plain.to_string() })
        }
        _ => Ok(()),
    }
}

/// Parses one argument as a pool of its own.
fn parse_argument(argument: &str) -> Result<PoolSpec, PlacementError> {
    let endpoints: Result<_, _> = expand(argument)?.iter().map(|a| Endpoint::parse(a)).collect();
    let pattern = has_range(argument).then(|| argument.to_owned());
    Ok(PoolSpec { endpoints: endpoints?, pattern })
}

/// Checks for errors that involve several arguments: hosts for only some drives, mixed schemes, and
/// duplicates.
fn check_together(pools: &[PoolSpec]) -> Result<(), PlacementError> {
    let all = || pools.iter().flat_map(|pool| &pool.endpoints);
    let (urls, paths): (Vec<&Endpoint>, Vec<&Endpoint>) = all().partition(|e| e.node.is_some());
    if let (Some(url), Some(path)) = (urls.first(), paths.first()) {
        let (url, path) = (url.to_string(), path.to_string());
        return Err(PlacementError::MixedHosts { url, path });
    }
    let scheme = |e: &&&Endpoint| e.node.as_deref().and_then(Scheme::of_url) == Some(Scheme::Https);
    let (secure, open): (Vec<&Endpoint>, Vec<&Endpoint>) = urls.iter().partition(scheme);
    if let (Some(https), Some(http)) = (secure.first(), open.first()) {
        let (http, https) = (http.to_string(), https.to_string());
        return Err(PlacementError::MixedSchemes { http, https });
    }
    let mut endpoints = HashSet::new();
    let mut directories = HashMap::new();
    for endpoint in all() {
        if !endpoints.insert(endpoint) {
            return Err(PlacementError::Duplicate { endpoint: endpoint.to_string() });
        }
        let Some(node) = &endpoint.node else { continue };
        let host = host_of(node);
        if directories.insert((host, &endpoint.path), node).is_some_and(|other| other != node) {
            let (host, path) = (host.to_owned(), endpoint.path.clone());
            return Err(PlacementError::SharedDirectory { host, path });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str]) -> Result<Vec<PoolSpec>, PlacementError> {
        parse_volumes(&args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>())
    }

    fn texts(pool: &PoolSpec) -> Vec<String> {
        pool.endpoints.iter().map(ToString::to_string).collect()
    }

    /// Each argument is one pool, in which the host varies fastest.
    #[test]
    fn one_argument_with_ranges_is_one_pool() {
        let pools =
            parse(&["http://n{1...2}:9000/d{1...2}", "http://m{01...02}/e"]).expect("valid");
        let first = ["http://n1:9000/d1", "http://n2:9000/d1", "http://n1:9000/d2"];
        assert_eq!(texts(&pools[0])[..3], first);
        assert_eq!(texts(&pools[1]), ["http://m01:9000/e", "http://m02:9000/e"]);
    }

    /// Arguments without ranges form one pool. Host and port identify a node, and paths without a
    /// host all belong to one node.
    #[test]
    fn plain_arguments_are_one_pool() {
        let cluster = [
            "http://127.0.0.1:1/D/n1/d1",
            "http://127.0.0.1:1/D/n1/d2",
            "http://127.0.0.1:2/D/n2/d1",
        ];
        let pools = parse(&cluster).expect("valid");
        assert_eq!(pools.len(), 1);
        let nodes = pools[0].by_node();
        let counts: Vec<_> = nodes.iter().map(|(node, drives)| (*node, drives.len())).collect();
        assert_eq!(counts, [(Some("http://127.0.0.1:1"), 2), (Some("http://127.0.0.1:2"), 1)]);
        let mut single = parse(&["./data/d{1...4}"]).expect("valid");
        single[0].make_absolute("/home/x/");
        assert_eq!(texts(&single[0])[0], "/home/x/data/d1");
        assert_eq!(single[0].by_node().len(), 1);
        assert_eq!(parse(&["/a", "/b"]).expect("valid")[0].by_node()[0].1.len(), 2);
        assert_eq!(parse(&["/one"]).expect("valid")[0].endpoints.len(), 1);
    }

    #[test]
    fn list_beside_ranges_is_one_pool_but_forms_no_cluster() {
        let pools = parse(&["/a", "/d{1...2}", "/b"]).expect("valid");
        assert_eq!(pools[0].arguments(), ["/a", "/b"]);
        assert_eq!(pools[1].arguments(), ["/d{1...2}"]);
        assert!(matches!(check_notation(&pools), Err(PlacementError::MixedNotation { .. })));
        assert_eq!(check_notation(&pools[..1]), Ok(()));
    }

    /// Each conflict between arguments has its own error, whose message and fix are one line each.
    #[test]
    fn contradictions_are_refused() {
        let vectors: [(&[&str], &str); 8] = [
            (&[], "NoVolumes"),
            (&["/d", "http://a/d"], "MixedHosts"),
            (&["/d{1...2}", "http://a/d{1...2}"], "MixedHosts"),
            (&["http://a/d", "https://a/d"], "MixedSchemes"),
            (&["/d", "/d/"], "Duplicate"),
            (&["http://a/d", "http://A:9000/d"], "Duplicate"),
            (&["http://a/d{1...2}", "http://a/d{2...3}"], "Duplicate"),
            (&["http://a:1/d", "http://a:2/d"], "SharedDirectory"),
        ];
        for (args, variant) in vectors {
            let error = parse(args).expect_err(variant);
            assert!(format!("{error:?}").starts_with(variant), "{args:?}: {error:?}");
            assert!(!error.to_string().contains('\n') && !error.cure().contains('\n'));
        }
        let many: Vec<String> = (0..=ENDPOINTS_MAX).map(|i| format!("/d/{i}")).collect();
        assert!(matches!(parse_volumes(&many), Err(PlacementError::TooMany { .. })));
    }
}
