//! Collects the settings for the parity of new pools. [`holdfast_placement::ParitySettings`] checks
//! them when a pool is created.

const VARIABLES: [&str; 2] = ["HOLDFAST_PARITY", "MINIO_STORAGE_CLASS_STANDARD"];

/// The flag, or else the variables that are set, each as `NAME=VALUE`.
pub(super) fn read<'a>(flag: Option<&str>, env: impl Fn(&str) -> Option<&'a str>) -> Vec<String> {
    if let Some(value) = flag {
        return vec![format!("--parity={value}")];
    }
    let assignment = |name: &str| {
        let value = env(name).map(str::trim).filter(|value| !value.is_empty())?;
        Some(format!("{name}={value}"))
    };
    VARIABLES.into_iter().filter_map(assignment).collect()
}
