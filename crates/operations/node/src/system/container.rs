//! Detects containers and pods, where drives are mounted differently and errors need other fixes.

use std::{env, path::Path};

/// Paths that container engines create in their containers.
const MARKERS: [&str; 4] = [
    "/.dockerenv",
    "/run/.containerenv",
    "/run/systemd/container",
    "/var/run/secrets/kubernetes.io",
];

/// Whether a container engine has marked this system as a container. In a read-only container,
/// Podman sets only the `container` variable.
pub(crate) fn is_container() -> bool {
    env::var_os("container").is_some() || MARKERS.iter().any(|path| Path::new(path).exists())
}

/// Whether this process runs in a Kubernetes pod.
pub fn is_pod() -> bool {
    env::var_os("KUBERNETES_SERVICE_HOST").is_some()
}
