//! Preflight: whether a machine is fit for a node, before there is one.
//!
//! Owns the facts that are gathered about a machine, the checks on them, and the plan by which its data drives are
//! prepared. Changes nothing, starts no daemon and asks none; a daemon may gather facts and send them.
//!
//! ```text
//! Machine (files below a root, and what only a live system tells) -> gather -> Facts -> judge -> Report
//! ```
//!
//! What cannot be known is a fact as well: it carries its reason, and its check neither passes nor fails.
//!
//! | module | holds |
//! |---|---|
//! | [`machine`] | where facts come from: files below a root, programs, names, ports |
//! | [`gather`] | [`MachineFacts`]: parsers for `/proc`, `/sys`, `/etc` and the output of programs |
//! | [`judge`] | the checks: pure functions of facts |
//! | [`nodes`] | the facts of all nodes of a cluster, and the ways between them |
//! | [`prepare`], [`fstab`] | how data drives get their file systems |
//! | [`env_file`] | the service's settings files, as systemd and MinIO read them |
//! | [`report`] | verdicts, and how they are printed |
//! | [`text`] | other people's text, made safe for terminals and shells |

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
