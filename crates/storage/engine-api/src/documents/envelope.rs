//! The version of a stored document, and the migrations between versions.
//!
//! A document starts with the line `Version N`, unless it has version 1. Neither JSON nor protobuf
//! can start with `V`.

use std::borrow::Cow;

use holdfast_types::ClusterLevel;
use serde_json::Value;

use crate::error::StoreError;

const HEADER: &str = "Version ";

/// The step from one version of a JSON document to the next. It works on plain JSON, so that it
/// keeps unknown fields.
pub struct DocumentMigration {
    /// The cluster level from which the newer version is written.
    pub level: ClusterLevel,
    /// Converts the older version to the newer one.
    pub raise: fn(Value) -> Value,
    /// Converts the newer version to the older one, for writes below `level`.
    pub lower: fn(Value) -> Value,
}

/// Whether `stored` has a later version than 1.
pub(super) fn has_header(stored: &[u8]) -> bool {
    stored.starts_with(HEADER.as_bytes())
}

/// The stored form of `body`.
pub(super) fn wrap(version: usize, body: Vec<u8>) -> Vec<u8> {
    match version {
        1 => body,
        _ => [format!("{HEADER}{version}\n").into_bytes(), body].concat(),
    }
}

/// The version and the body of the document `name`. Fails unless the version is at most `newest`.
pub(super) fn open<'a>(
    name: &str,
    newest: usize,
    stored: &'a [u8],
) -> Result<(usize, &'a [u8]), StoreError> {
    let Some(rest) = stored.strip_prefix(HEADER.as_bytes()) else { return Ok((1, stored)) };
    let mut lines = rest.splitn(2, |byte| *byte == b'\n');
    let version = lines.next().and_then(|line| str::from_utf8(line).ok()?.parse::<usize>().ok());
    let known = version.filter(|version| (1..=newest).contains(version));
    known.zip(lines.next()).ok_or_else(|| {
        let message = format!(
            "a newer release has written the cluster document {name}, and this release reads only \
             up to its version {newest}; upgrade this node"
        );
        // Unlike an internal error, this one shows its message to the client.
        StoreError::BodyRejected { code: "ServiceUnavailable", message }
    })
}

/// Applies the `raise` of each migration to `body`.
pub(super) fn raise<'a>(
    migrations: &[DocumentMigration],
    body: &'a [u8],
) -> Result<Cow<'a, [u8]>, StoreError> {
    let step =
        |body: Cow<'a, [u8]>, it: &DocumentMigration| convert(it.raise, &body).map(Cow::Owned);
    migrations.iter().try_fold(Cow::Borrowed(body), step)
}

pub(super) fn convert(step: fn(Value) -> Value, json: &[u8]) -> Result<Vec<u8>, StoreError> {
    Ok(step(serde_json::from_slice(json).map_err(malformed)?).to_string().into_bytes())
}

pub(super) fn malformed(cause: impl ToString) -> StoreError {
    StoreError::Internal { message: cause.to_string() }
}
