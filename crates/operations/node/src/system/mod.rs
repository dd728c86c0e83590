//! The machine's resources, the limits that follow from them, and the process's user and end.
//!
//! | module | holds |
//! |---|---|
//! | [`resources`] | the memory and processors that there are |
//! | [`sizing`] | what is taken on at a time, and how large things are made |
//! | [`open_files`] | how many connections the open files allow |
//! | [`ending`] | what ends the process |
//! | [`container`] | whether this is a container or a pod |
//! | [`user`] | the user that a container's node serves as |

pub mod container;
pub mod ending;
pub mod open_files;
pub mod resources;
pub mod sizing;
pub mod user;
