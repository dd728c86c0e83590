//! Refuses the variables of Bitnami's MinIO image that ask for TLS or a cluster, if this process
//! would run without it.

use holdfast_node::failure::FatalError;

use super::Config;

/// The words that enable a feature in Bitnami's images.
const ENABLED: [&str; 3] = ["yes", "true", "1"];

/// Checks `config` against the values that `variable` returns.
///
/// # Errors
/// [`FatalError`] that names the variable, and the setting to use instead.
pub fn check<'a>(
    config: &Config,
    variable: impl Fn(&str) -> Option<&'a str>,
) -> Result<(), FatalError> {
    let is_one_of = |name: &str, words: &[&str]| {
        variable(name).is_some_and(|value| words.iter().any(|it| value.eq_ignore_ascii_case(it)))
    };
    if is_one_of("MINIO_SCHEME", &["https"]) && config.certs_dir.is_none() {
        return Err(FatalError::new(
            "invalid settings: MINIO_SCHEME is https, but no certificate is configured",
            "add `--certs-dir /certs` with public.crt and private.key, or remove the variable",
        ));
    }
    if is_one_of("MINIO_DISTRIBUTED_MODE_ENABLED", &ENABLED) && config.node_urls().is_empty() {
        return Err(FatalError::new(
            "invalid settings: MINIO_DISTRIBUTED_MODE_ENABLED is set, but the volumes name no \
             nodes, so each container would have a separate store",
            "list the URLs of all nodes' drives after `server` and set HOLDFAST_CLUSTER_SECRET, or \
             remove the variable",
        ));
    }
    Ok(())
}
