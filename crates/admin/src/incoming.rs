//! Bodies of calls, read whole within the memory that the caller may hold.

use bytes::Bytes;
use holdfast_iam::directory::limits::DOCUMENT_BYTES_MAX;
use holdfast_s3_gateway::admin::{
    AdminRequestBody,
    error::{AdminResult, invalid},
};

use crate::users::import::ARCHIVE_BYTES_MAX;

/// The longest body of a call. MinIO takes as much.
const BODY_BYTES_MAX: usize = 256 << 10;

/// An exported key ring with the most versions that it can have, indented.
const KEY_RING_BYTES_MAX: usize = 8 << 20;

/// A provisioning file with thousands of buckets and policies.
const MANIFEST_BYTES_MAX: usize = 8 << 20;

/// The largest user directory in hexadecimal, and the message around it.
const SITE_MESSAGE_BYTES_MAX: usize = 2 * DOCUMENT_BYTES_MAX + BODY_BYTES_MAX;

/// A body is held this many times: as it came, as it was sealed in, and as what it says.
const COPIES: usize = 3;

/// An entry of the list at the end of a zip archive begins so, and says how long its file is (APPNOTE.TXT, 4.3.12).
const ENTRY: &[u8; 4] = b"PK\x01\x02";
const LENGTH_AT: usize = 24;

/// Reads the body of a call, whose signature, length and hash are compared on the way.
pub(crate) async fn read(incoming: &mut AdminRequestBody, call: &str) -> AdminResult<Bytes> {
    let (bytes_max, copies) = match takes_archive(call) {
        true => (ARCHIVE_BYTES_MAX, 1),
        false if call == "kms/import" => (KEY_RING_BYTES_MAX, COPIES),
        false if call == "apply" => (MANIFEST_BYTES_MAX, COPIES),
        false if call == "site/link" => (SITE_MESSAGE_BYTES_MAX, 1),
        false => (BODY_BYTES_MAX, COPIES),
    };
    let body = incoming.collect(bytes_max, copies).await?;
    let body = body.ok_or_else(|| {
        let message = format!("the body of this request must not exceed {bytes_max} bytes");
        invalid("EntityTooLarge", message)
    })?;
    if takes_archive(call) {
        incoming.hold_unpacked(unpacked_bytes(&body))?;
    }
    Ok(body)
}

fn takes_archive(call: &str) -> bool {
    matches!(call, "import-iam" | "import-iam-v2" | "users/import" | "import-bucket-metadata")
}

/// The bytes of all files in an archive, as its list says. Whoever unpacks it believes no file that has more.
fn unpacked_bytes(archive: &[u8]) -> usize {
    let length = |entry: usize| {
        let length = archive.get(entry + LENGTH_AT..)?.first_chunk()?;
        Some(u32::from_le_bytes(*length) as usize)
    };
    memchr::memmem::find_iter(archive, ENTRY).filter_map(length).fold(0, usize::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive;

    /// Goal: an archive counts with what it unpacks to. Method: one that is far shorter than its files, and a cut one.
    #[test]
    fn archives_count_with_their_files() {
        let files = [("a", 1 << 20), ("b", 5)].map(|(name, size)| (name.into(), "0".repeat(size)));
        let archive = archive::write(&files);
        assert!(archive.len() < 10_000);
        assert_eq!(unpacked_bytes(&archive), (1 << 20) + 5);
        assert_eq!(unpacked_bytes(&archive[..archive.len() - 60]), 1 << 20);
        assert_eq!(unpacked_bytes(b"no archive"), 0);
    }
}
