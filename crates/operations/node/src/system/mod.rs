//! The machine's resources, the limits that follow from them, and the process's user and exit.
//!
//! | module | holds |
//! |---|---|
//! | [`resources`] | the available memory and processors |
//! | [`sizing`] | concurrency limits, memory budgets and the sizes of a drive's files |
//! | [`open_files`] | the open file limit, and the connection limit that follows from it |
//! | [`ending`] | requests to stop or restart the process |
//! | [`container`] | whether this is a container or a pod |
//! | [`user`] | the user that a container's node runs as |

pub mod container;
pub mod ending;
pub mod open_files;
pub mod resources;
pub mod sizing;
pub mod user;
