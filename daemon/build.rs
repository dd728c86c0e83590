//! Finds the commit that `holdfastd` and `adminctl` are built from. Both packages run this script.
//!
//! It sets `BUILD_COMMIT`, which is empty if the commit is unknown, and `BUILD_VERSION`, which has
//! the version and the commit. `cargo run` passes both to the program, so their names must not look
//! like settings.

use std::{path::Path, process::Command};

/// `git archive` replaces this with the commit (`export-subst` in `.gitattributes`).
const ARCHIVED_COMMIT: &str = "$Format:%H$";

/// Git's own abbreviation depends on the clone, and one commit must look the same on all nodes.
const COMMIT_DIGITS: usize = 10;

fn main() {
    // Without any such line, Cargo runs the script after every change in the package.
    watch(Path::new("../daemon/build.rs"));
    let commit = abbreviate(ARCHIVED_COMMIT).or_else(checked_out_commit);
    let suffix = commit.as_ref().map(|commit| format!(" ({commit})")).unwrap_or_default();
    println!("cargo:rustc-env=BUILD_VERSION={}{suffix}", env!("CARGO_PKG_VERSION"));
    println!("cargo:rustc-env=BUILD_COMMIT={}", commit.unwrap_or_default());
}

fn abbreviate(hash: &str) -> Option<String> {
    let digits = hash.get(..COMMIT_DIGITS)?;
    digits.bytes().all(|digit| digit.is_ascii_hexdigit()).then(|| digits.to_owned())
}

/// Reads `HEAD`, and watches every file whose change can move it.
fn checked_out_commit() -> Option<String> {
    let locate = |name: &str| git(&["rev-parse", "--git-path", name]);
    let common = git(&["rev-parse", "--git-common-dir"])?;
    watch(Path::new(&locate("HEAD")?));
    watch(Path::new(&locate("reftable")?));
    watch(&Path::new(&common).join("reftable"));
    if let Some(branch) = git(&["symbolic-ref", "HEAD"]) {
        // A packed branch has no file until its next commit, which changes the directory.
        watch(Path::new(&locate(&branch)?).ancestors().find(|path| path.exists())?);
    }
    abbreviate(&git(&["rev-parse", "--verify", "HEAD"])?)
}

/// Skips a missing path, which would make Cargo rebuild the package every time.
fn watch(path: &Path) {
    if path.exists() {
        println!("cargo:rerun-if-changed={}", path.display());
    }
}

/// Names the workspace's repository, because a search could find another one around the source.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--git-dir=../.git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim_end().to_owned())
}
