//! Provisioning files, and the history of their versions.

mod files;
mod history;
