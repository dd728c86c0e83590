//! Decides whether to use `/etc/default/minio`, which Holdfast's unit reads before its own file.
//!
//! Either all of the file's `MINIO_*` variables are used, or none. If Holdfast's own settings name
//! the drives, the file belongs to a MinIO that may still be running, with the port and
//! certificates that it lists.

use std::collections::HashMap;

use super::PREFIX;
use crate::config::env_file;

/// The settings file of MinIO's unit.
pub const PATH: &str = "/etc/default/minio";

/// Removes the `MINIO_*` variables, which are assumed to come from MinIO's file, if
/// `HOLDFAST_VOLUMES` or the command line names the drives. `ours` is the text of Holdfast's
/// settings file, whose MinIO variables are kept. Returns a warning if anything was removed.
pub fn pass_over(
    variables: &mut HashMap<String, String>,
    ours: &str,
    has_arguments: bool,
) -> Option<String> {
    let volumes = variables.get("HOLDFAST_VOLUMES");
    if !has_arguments && volumes.is_none_or(|text| text.trim().is_empty()) {
        return None;
    }
    let own = env_file::of_systemd(ours);
    let is_own = |name: &str| own.iter().any(|one| one.name == name && !one.is_exported);
    let before = variables.len();
    variables.retain(|name, _| !name.starts_with(PREFIX) || is_own(name));
    let notice = || format!("{PATH}: no effect, because it does not list this node's drives");
    (variables.len() < before).then(notice)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node with its own volumes ignores MinIO's file. A node without them replaces MinIO, and
    /// uses the settings in that file.
    #[test]
    fn a_file_that_was_left_over_has_no_effect() {
        let ours = "MINIO_SITE_REGION=eu\nexport MINIO_DOMAIN=a\nHOLDFAST_VOLUMES=...\n";
        let left = |volumes: &str, has_arguments| {
            let all = ["MINIO_SITE_REGION", "MINIO_DOMAIN", "MINIO_ADDRESS", "PATH"];
            let all = all.map(|name| (name.to_owned(), "x".to_owned()));
            let volumes = ("HOLDFAST_VOLUMES".to_owned(), volumes.to_owned());
            let mut variables: HashMap<_, _> = all.into_iter().chain([volumes]).collect();
            let notice = pass_over(&mut variables, ours, has_arguments);
            let mut names: Vec<String> = variables.into_keys().collect();
            names.sort_unstable();
            (names, notice)
        };
        for (volumes, has_arguments) in [("/mnt/d1", false), ("", true)] {
            let (names, notice) = left(volumes, has_arguments);
            assert_eq!(names, ["HOLDFAST_VOLUMES", "MINIO_SITE_REGION", "PATH"]);
            assert!(
                notice.is_some_and(|notice| notice.starts_with("/etc/default/minio: no effect"))
            );
        }
        for blank in ["", " "] {
            let (names, notice) = left(blank, false);
            assert_eq!((names.len(), notice), (5, None), "all of MinIO's count");
        }
        let mut ours_alone = HashMap::from([("HOLDFAST_VOLUMES".to_owned(), "/d".to_owned())]);
        assert_eq!(pass_over(&mut ours_alone, ours, false), None);
    }
}
