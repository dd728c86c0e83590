//! `holdfastd csi`: a CSI node plugin that gives a pod a model as an inline volume.
//!
//! The plugin requests the model's directory from the machine's cache, with the pod's own
//! credentials, and bind-mounts it. It is not on the path of any read. Its only state is the
//! kernel's mounts and a *hold* for each of them, which keeps the cache from evicting the
//! directory. It never logs or stores credentials, and mounts only directories of models.
//!
//! | module | holds |
//! |---|---|
//! | `server` | the socket, and the methods that the kubelet calls |
//! | `authority` | the repair of the kubelet's invalid `:authority` header |
//! | `node` | publishing and unpublishing a volume |
//! | `volume` | a volume's attributes and Secret |
//! | `mounts` | the mounts and their holds |
//! | `syscalls` | the system calls for mounts |
//! | `messages` | the protobuf messages |

mod authority;
mod messages;
mod mounts;
mod node;
mod server;
mod syscalls;
mod volume;

pub use server::{CsiPlugin, CsiSettings};
