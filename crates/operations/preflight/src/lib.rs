//! Preflight checks: whether a machine is fit to run a node.
//!
//! The crate gathers facts about a machine, checks them, and plans the preparation of its data
//! drives. It changes nothing and needs no running daemon, although a daemon can also gather the
//! facts and send them.
//!
//! ```text
//! Computer (files and live probes) -> gather -> MachineFacts -> judge -> Report
//! ```
//!
//! A fact that cannot be determined carries the reason instead ([`machine::Known`]), and its check
//! neither passes nor fails.
//!
//! | Module | Contents |
//! |---|---|
//! | [`machine`] | The sources of facts: files, programs, DNS and ports |
//! | [`gather`] | [`MachineFacts`], and parsers for `/proc`, `/sys`, `/etc` and program output |
//! | [`judge`] | The checks, which are pure functions of the facts |
//! | [`nodes`] | The facts of a cluster's nodes, and of the links between them |
//! | [`prepare`], [`fstab`] | The plan for formatting and mounting data drives |
//! | [`env_file`] | The service's settings files, as systemd and MinIO read them |
//! | [`report`] | The results of the checks, and how they are printed |
//! | [`text`] | Escaping of untrusted text for terminals and shells |

pub mod env_file;
pub mod fstab;
pub mod gather;
pub mod judge;
pub mod machine;
pub mod nodes;
pub mod prepare;
pub mod report;
pub mod text;

pub use gather::{HARDWARE_FILE, Hardware, MachineFacts, NamedNode};
pub use judge::{judge, judge_nodes};
pub use machine::Computer;
pub use nodes::{NodeFacts, NodeLink};
pub use report::{Check, CheckVerdict, Report};
