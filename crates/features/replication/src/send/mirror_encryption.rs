//! Keeps the copy of an encrypted object encrypted at a mirror.
//!
//! The mirror's default encryption is preferred, because a request for SSE-S3 would override the
//! KMS key that it names.

use holdfast_engine_api::ObjectMeta;
use holdfast_remote::s3::expect_root;
use http::Method;

use super::{
    error::{SendError, SendResult},
    headers::{HeaderList, SSE},
    link::MirrorEncryption,
    transfer::ChangeTransfer,
};
use crate::client::object_call;

/// A change of the bucket's default encryption takes effect within this time.
const CACHED_MICROS: u64 = 10_000_000;

/// The headers with which the mirror encrypts its copy of an object.
pub(super) async fn headers(
    transfer: &ChangeTransfer<'_>,
    meta: &ObjectMeta,
) -> SendResult<HeaderList> {
    if meta.encryption.is_none() || transfer.destination.allows_unencrypted {
        return Ok(Vec::new());
    }
    let clock = &transfer.context.clock;
    let mut cached = transfer.link.mirror_encryption.lock().await;
    if cached.1 <= clock.monotonic_micros() {
        *cached = (read(transfer).await?, clock.monotonic_micros() + CACHED_MICROS);
    }
    match cached.0 {
        MirrorEncryption::ByDefault => Ok(Vec::new()),
        MirrorEncryption::OnRequest => Ok(vec![(SSE.to_owned(), "AES256".to_owned())]),
        MirrorEncryption::Unsupported => Err(cannot_encrypt()),
    }
}

pub(super) fn cannot_encrypt() -> SendError {
    SendError::invalid(
        "the object is encrypted, and the mirror cannot encrypt its copy; set up encryption there, \
         or repeat `adminctl replicate mirror` with --allow-unencrypted",
    )
}

async fn read(transfer: &ChangeTransfer<'_>) -> SendResult<MirrorEncryption> {
    let call = object_call(transfer.destination, Method::GET, &transfer.change.bucket, "");
    match transfer.request(call.query("encryption", "")).await {
        Ok(xml) if expect_root(&xml, "ServerSideEncryptionConfiguration").is_ok() => {
            Ok(MirrorEncryption::ByDefault)
        }
        // A server that does not know this request would ignore the header too.
        Ok(_) => Ok(MirrorEncryption::Unsupported),
        Err(error) => match error.status() {
            Some(403 | 404) => Ok(MirrorEncryption::OnRequest),
            Some(400 | 405 | 501) => Ok(MirrorEncryption::Unsupported),
            _ => Err(error),
        },
    }
}
