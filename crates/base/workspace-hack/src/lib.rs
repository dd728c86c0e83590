//! Gives each third-party crate one set of features, whichever of our packages is being built.
//!
//! Cargo enables only the features that the selected packages need. Without this crate,
//! `cargo install --path daemon` after `cargo run --release` would select other features of a few
//! dependencies, and so compile them again, with all of our crates that use them. The manifest
//! lists the union of the features, as `cargo hakari` would. There is no code.
//!
//! Programs depend on this crate. Libraries name it as a development dependency, so that they do
//! not wait for it to compile. `.ci/check_builds.py` checks the result, and updates the manifest.
