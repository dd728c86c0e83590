//! The key ring: named keys in a cluster document, wrapped by a root key (`docs/encryption.md`).
//!
//! Each named key has versions, and its *current* version wraps the keys of new objects. To *open*
//! the ring is to unwrap its versions with the root key. A version is *lost* if an operator has
//! declared its root key lost. It is *unprotected* if it is wrapped by the publicly known root key
//! [`LocalRootKey::unprotected`], and *exposed* if it ever was.
//!
//! | module | holds |
//! |---|---|
//! | `root` | the [`RootKey`] trait, and root keys that a node holds itself |
//! | `ring` | [`KeyRing`]: the document and the unwrapped keys, as this node caches them |
//! | `changes` | creating, rotating, rewrapping, exporting and importing |
//! | `rewrap` | moving the versions of a document to another root key |
//! | `removal` | removing and restoring keys, and starting over after a lost root key |
//! | `status` | what operators see |

mod changes;
pub mod removal;
mod rewrap;
pub(crate) mod ring;
mod root;
mod status;

pub use holdfast_crypt::{
    Key,
    key_ring::{KeyVersionId, is_key_name, key_name},
};

pub use self::{
    rewrap::Rewrapped,
    ring::{KeyRing, KeySettings},
    root::{LocalRootKey, RootKey, RootKeyError},
    status::{KeyStatus, MissingKey, RingStatus},
};
