//! Whether this node can open the key ring.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::keys::{KeyRing, LocalRootKey, RingStatus};
use holdfast_macros::dyn_async;
use holdfast_types::view::{NodeKmsView, NodeWarning, RootKeyProbe, WarningKind};

use super::{ReportStream, documents::one};

/// A report waits this long for the KMS. adminctl waits longer for the report.
const REFRESH_WAIT: Duration = Duration::from_secs(12);

/// The time limit for reading the key ring in [`status`]. Offline drives can delay the read.
const STATUS_WAIT: Duration = Duration::from_secs(2);

/// The node's root keys and problems, after it has tried to unwrap all keys again.
pub fn report(keys: Arc<KeyRing>, node: &str) -> ReportStream {
    let node = node.to_owned();
    one(async move {
        let refreshed = tokio::time::timeout(REFRESH_WAIT, keys.refresh()).await;
        let status = keys.status().await.map_err(|error| error.to_string())?;
        let mut failures = unwrap_failures(&status);
        if refreshed.is_err() {
            failures.push(format!("the KMS did not unwrap all keys within {REFRESH_WAIT:?}"));
        }
        if status.keys.is_empty() {
            failures.extend(test_default_key(&keys, &status).await);
        }
        Ok(NodeKmsView {
            node,
            unwrap_error: Some(failures.first().cloned().unwrap_or_default()),
            warnings: failures.into_iter().chain(root_warning(&status).map(|it| it.text)).collect(),
            root_keys: status.node_roots,
            error: String::new(),
        })
    })
}

/// Tests whether the first encrypted write could create the default key, and returns the error if
/// not.
async fn test_default_key(keys: &KeyRing, status: &RingStatus) -> Option<String> {
    let id = status.root.as_ref().or(status.node_roots.first())?;
    let root = keys.settings().roots.iter().find(|root| root.id() == id)?.clone();
    let name = &status.default_key;
    let error = async { root.unwrap(name, &root.generate(name).await?).await }.await.err()?;
    Some(format!("root key {id} cannot wrap and unwrap the default key {name}: {error}"))
}

/// Unwraps the wrapped test key in `probe` with the node's preferred root key, and reports the ID
/// of that root key.
pub fn probe(keys: &KeyRing, probe: RootKeyProbe) -> ReportStream {
    let root = keys.settings().roots.first().cloned();
    one(async move {
        let root = root.ok_or("it has no root key")?;
        let unwrapped = root.unwrap(&probe.name, &probe.wrapped).await;
        let id = root.id().to_owned();
        unwrapped.map_err(|error| format!("it prefers root key {id}: {error}"))?;
        Ok(id)
    })
}

/// Reads the ring and returns its state, without unwrapping its keys again; `None` if the ring
/// cannot be read now.
#[dyn_async]
pub async fn status(keys: &KeyRing) -> Option<RingStatus> {
    tokio::time::timeout(STATUS_WAIT, keys.status()).await.ok()?.ok()
}

/// Whether the ring has yet to move to the node's preferred root key.
#[must_use]
pub fn needs_rewrap(status: &RingStatus) -> bool {
    old_root(status).is_some()
}

/// A root key that the ring still depends on, and would not after a rewrap.
fn old_root(status: &RingStatus) -> Option<&String> {
    let (preferred, others) = status.node_roots.split_first()?;
    let old = others.iter().find(|id| *id != preferred && status.depends_on(id));
    status.previous_root.as_ref().or(old)
}

/// The node's problems with the ring, the worst first. Most messages include a fix.
#[must_use]
pub fn warnings(status: &RingStatus) -> Vec<NodeWarning> {
    let unready = "not ready, now or after its next restart";
    let missing = status.missing.map(|missing| format!("{unready}: {}", missing.advice()));
    let failures = missing.into_iter().chain(unwrap_failures(status));
    let failures = failures.map(|text| NodeWarning::new(WarningKind::KeyUnavailable, text));
    failures.chain(root_warning(status)).collect()
}

fn unwrap_failures(status: &RingStatus) -> Vec<String> {
    let Some(root) = &status.root else { return Vec::new() };
    let mut warnings = Vec::new();
    let mut failures = status.keys.iter().filter_map(|key| key.failure.as_ref());
    if let Some(first) = failures.next() {
        let count = failures.count() + 1;
        let all = status.keys.len();
        warnings.push(format!("{count} of {all} encryption keys cannot be unwrapped: {first}"));
    } else if !status.node_roots.contains(root) {
        warnings.push(format!(
            "the key ring cannot be unwrapped without root key {root}; restore its setting"
        ));
    }
    if root == LocalRootKey::UNPROTECTED && needs_rewrap(status) {
        warnings.push(
            "encrypted writes fail until the root key can wrap and unwrap the unprotected key \
             ring; run `adminctl kms rewrap` to see the cause"
                .to_owned(),
        );
    }
    warnings
}

/// A problem of the root key that does not keep the ring from working.
fn root_warning(status: &RingStatus) -> Option<NodeWarning> {
    match (status.root.as_ref()? == LocalRootKey::UNPROTECTED, old_root(status)) {
        (false, Some(old)) => {
            let text = format!(
                "the key ring still depends on the old root key {old}; run `adminctl kms rewrap` \
                 before you remove that key"
            );
            Some(NodeWarning::new(WarningKind::OldRootKey, text))
        }
        (true, None) => Some(NodeWarning::new(
            WarningKind::NoRootKey,
            "encrypted writes are refused, and the drives alone reveal the encrypted objects, \
             because no root key is set; set HOLDFAST_KMS_KEY",
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_engine_api::keys::KeyStatus;

    use super::*;

    fn ring(root: Option<&str>, node_roots: &[&str]) -> RingStatus {
        RingStatus {
            node_roots: node_roots.iter().map(|&id| id.to_owned()).collect(),
            root: root.map(str::to_owned),
            previous_root: None,
            default_key: "default".to_owned(),
            keys: Vec::new(),
            other_roots: Vec::new(),
            inactive_keys: Vec::new(),
            missing: None,
        }
    }

    #[test]
    fn a_ring_that_is_unprotected_or_under_an_old_root_key_is_reported() {
        let text = |status| String::from_iter(warnings(&status).into_iter().map(|it| it.text));
        assert_eq!(text(ring(None, &["unprotected"])), "");
        assert_eq!(text(ring(Some("key:a"), &["key:a", "key:b"])), "");
        assert!(text(ring(Some("unprotected"), &["unprotected"])).contains("are refused"));
        assert!(text(ring(Some("key:b"), &["key:a", "key:b"])).contains("old root key key:b"));
        let unfinished = Some("key:b".to_owned());
        let unfinished =
            RingStatus { previous_root: unfinished, ..ring(Some("key:a"), &["key:a"]) };
        assert!(text(unfinished).contains("old root key key:b"));
    }

    #[test]
    fn a_node_with_the_wrong_root_key_is_not_told_to_rewrap() {
        let key = KeyStatus {
            name: "default".to_owned(),
            created_micros: 0,
            rotated_micros: 0,
            versions: 1,
            failure: Some("wrong root key".to_owned()),
        };
        let status = RingStatus { keys: vec![key], ..ring(Some("key:a"), &["key:b"]) };
        let expected = "1 of 1 encryption keys cannot be unwrapped: wrong root key";
        assert_eq!(warnings(&status), [NodeWarning::new(WarningKind::KeyUnavailable, expected)]);
    }
}
