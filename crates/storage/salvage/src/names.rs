//! Maps keys to relative paths that stay inside the target and never collide (INV-SALVAGE-1).

use sha2::{Digest, Sha256};

/// The directory for all output that is not at `BUCKET/KEY`. No bucket name starts with an
/// underscore.
pub(crate) const OWN_DIRECTORY: &str = "_salvage";
/// The longest file name on Linux.
const FILE_NAME_BYTES_MAX: usize = 255;
/// A generated name ends with this many of the key's last bytes, as a hint for the operator.
const HINT_BYTES: usize = 100;

/// `BUCKET/KEY`, if a file can have exactly that path.
pub(crate) fn plain_path(bucket: &str, key: &[u8]) -> Option<String> {
    let key = str::from_utf8(key).ok()?;
    let is_plain = is_file_name(bucket) && bucket != OWN_DIRECTORY;
    (is_plain && key.split('/').all(is_file_name)).then(|| format!("{bucket}/{key}"))
}

/// A path in the directory `kind` that is unique for the bucket, the key and the version.
pub(crate) fn generated_path(kind: &str, bucket: &str, key: &[u8], version: &str) -> String {
    let hash = Sha256::digest([bucket.as_bytes(), version.as_bytes(), key].join(&0));
    let hash = hex::encode(&hash[..16]);
    let readable = |byte: &u8| match byte.is_ascii_alphanumeric() || b".-".contains(byte) {
        true => char::from(*byte),
        false => '_',
    };
    let hint: String = key[key.len().saturating_sub(HINT_BYTES)..].iter().map(readable).collect();
    let bucket = if is_file_name(bucket) { bucket } else { "_" };
    format!("{OWN_DIRECTORY}/{kind}/{bucket}/{}/{}-{hint}", &hash[..2], &hash[2..])
}

fn is_file_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..")
        && name.len() <= FILE_NAME_BYTES_MAX
        && !name.contains(['/', '\0'])
}
