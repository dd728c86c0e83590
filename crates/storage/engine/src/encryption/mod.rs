//! Encryption of bodies and checksums (`docs/internals/format/encryption.md`).
//!
//! A body is encrypted before it is erasure-coded, and decrypted after it is decoded. Everything
//! below this module, including heal, scrub and rebuild, sees ciphertext and needs no key.
//!
//! Each object has its own encryption key, the *object key*, which is not its S3 key. A body or
//! part is encrypted as one *stream*: a header, which is stored in the record, and *segments* of 64
//! KiB, each of which is authenticated by itself.
//!
//! | module | holds |
//! |---|---|
//! | `object_key` | creating the key of an object, and unwrapping it |
//! | `checksums` | the checksums in an encrypted object's record |
//! | `write` | encrypting an incoming body |
//! | `read` | decrypting a range |
//! | `whole_body` | decrypting a whole body, for salvage |

mod checksums;
mod object_key;
mod read;
pub(crate) mod whole_body;
mod write;

pub(crate) use self::{
    checksums::{RecordKey, encrypt_assembled, reveal, reveal_part},
    object_key::{ObjectKey, WHOLE_OBJECT, rewrap},
    read::{read, unlock},
    write::{BodyTarget, receive},
};
