//! The formats of encryption at rest (`docs/internals/format/encryption.md`).
//!
//! This crate owns how bytes and keys are encrypted. To *wrap* a key is to encrypt it with another
//! key. The crate does no I/O, apart from drawing random bytes from the operating system, and knows
//! nothing of drives or S3 requests.
//!
//! ```text
//! root key --wraps--> ring key (name, version) --wraps--> object key --encrypts--> body
//!                     or the customer's key
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `key` | [`Key`]: 32 secret bytes |
//! | [`segments`] | where a plaintext byte is in the stored body |
//! | [`stream`] | Tink's AES-GCM-HKDF streaming AEAD |
//! | `envelope` | [`Envelope`]: an object key, wrapped and bound to its object |
//! | `error` | why ciphertext or a key ring could not be read |
//! | [`key_ring`] | the document that holds the wrapped ring keys |

mod envelope;
mod error;
mod key;
pub mod key_ring;
pub mod segments;
pub mod stream;

pub use envelope::{Envelope, Mode, ObjectName};
pub use error::CryptError;
pub use key::Key;
