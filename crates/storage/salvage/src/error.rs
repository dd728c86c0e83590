//! Errors that end a salvage, and errors that concern one object.

use std::io;

/// Why a salvage did not start or did not finish.
#[derive(Debug, thiserror::Error)]
#[error("{cause}; {fix}")]
pub struct SalvageError {
    /// What happened.
    pub cause: String,
    /// What the operator should do.
    pub fix: &'static str,
}

impl SalvageError {
    pub(crate) const fn new(cause: String, fix: &'static str) -> Self {
        Self { cause, fix }
    }
}

/// Why an object was not written.
pub(crate) enum ExtractError {
    /// Too few of its shards are intact, or its body cannot be decoded, decrypted or verified.
    Lost(String),
    /// Its encryption key is not available.
    NoKey(String),
    /// Its body is in a tier, and was not read from there.
    InTier(String),
    /// Writing to the target directory failed, which ends the salvage.
    Output(io::Error),
}

impl From<io::Error> for ExtractError {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

/// Receives the consecutive pieces of a body.
pub(crate) type PieceSink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), ExtractError>;
