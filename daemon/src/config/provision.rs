//! Reads the settings `HOLDFAST_PROVISION_FILE` and `HOLDFAST_DEFAULT_BUCKETS`.
//!
//! The files are read before the process drops root's privileges. Errors are stored and reported
//! later, because they are fatal only if the cluster is not in use yet.

use std::{collections::HashMap, path::Path};

use holdfast_preflight::text::decode;
use holdfast_provision::{BucketSpec, Manifest, SecretSources, parse_default_buckets, parse_file};

/// The buckets and users to create at startup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProvisionSettings {
    /// The path of the provisioning file, and its content or its first mistake.
    pub(crate) file: Option<(String, Result<Manifest, String>)>,
    /// The default buckets, or the mistake in their list.
    pub(crate) buckets: Option<Result<Vec<BucketSpec>, String>>,
}

impl ProvisionSettings {
    /// Reads both variables, the file and its secrets.
    #[must_use]
    pub fn load(env: &HashMap<String, String>) -> Self {
        let get = |name: &str| env.get(name).filter(|text| !text.is_empty());
        let load = |path: &String| (path.clone(), load_file(Path::new(path), env));
        Self {
            file: get("HOLDFAST_PROVISION_FILE").map(load),
            buckets: get("HOLDFAST_DEFAULT_BUCKETS").map(|text| parse_default_buckets(text)),
        }
    }
}

fn load_file(path: &Path, env: &HashMap<String, String>) -> Result<Manifest, String> {
    let read = |path: &Path| decode(&std::fs::read(path)?);
    let text = read(path).map_err(|error| error.to_string())?;
    let sources = SecretSources { path, variable: &|name| env.get(name).cloned(), file: &read };
    parse_file(&text, &sources).map_err(|error| error.to_string())
}
