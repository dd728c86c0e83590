//! Decides from its name whether an unknown header, query parameter, form field or XML element may
//! change the meaning of a write (INV-GATE-3).
//!
//! S3 and compatible stores tend to name new features with words that older features already use. A
//! name is *significant* if one of its words begins with one of [`STEMS`]. A write is refused if it
//! has a significant name that its operation does not evaluate. Other names are ignored.

/// The beginnings of significant words, grouped by the harm that ignoring such a name would do.
const STEMS: [&[&str]; 8] = [
    // Data would be stored without the requested encryption.
    &["cipher", "decrypt", "encrypt", "kms", "sse"],
    // Data would be stored without the requested protection.
    &["hold", "immutab", "legal", "lock", "mfa", "protect", "retain", "retention", "worm"],
    // A condition would look fulfilled.
    &["condition", "dry", "expected", "forbid", "if", "match", "overwrite", "precond", "unless"],
    // Access would differ from what the client intended.
    &["acl", "allow", "deny", "grant", "owner", "permission", "policy", "private", "public"],
    // The body is not the whole object, and would replace it.
    &["annotation", "append", "copy", "move", "offset", "patch", "position", "range", "rename"],
    // The client would believe that its data was verified.
    &["checksum", "crc", "digest", "md5", "sha1", "sha2", "sha5"],
    // The request would apply to other objects than the client means.
    &["exclude", "filter", "prefix", "recursive", "suffix", "symlink", "version"],
    // Data would be kept longer, or in another place, than requested.
    &["delete", "expire", "force", "ttl", "zone"],
];

/// Strings that make a name significant even in the middle of a word. Header names arrive in lower
/// case, so the word boundaries of a `CamelCase` name are lost.
const FRAGMENTS: [&str; 5] = ["encrypt", "legalhold", "objectacl", "objectlock", "retention"];

/// Whether a name in `kebab-case`, `snake_case` or `CamelCase` is significant. Every `x-minio-`
/// name is significant, because such headers carry a replica's identity or metadata, or select
/// another operation.
pub(crate) fn is_significant(name: &str) -> bool {
    let bytes = name.as_bytes();
    let begins_word = |at: &usize| match at.checked_sub(1).map(|before| bytes[before]) {
        Some(before) if before.is_ascii_alphabetic() => {
            let is_lower = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_lowercase);
            bytes[*at].is_ascii_uppercase() && (before.is_ascii_lowercase() || is_lower(at + 1))
        }
        _ => true,
    };
    let has_at = |at: usize, stem: &str| {
        let found = bytes.get(at..at + stem.len());
        found.is_some_and(|found| found.eq_ignore_ascii_case(stem.as_bytes()))
    };
    let has_stem = |at| STEMS.iter().copied().flatten().any(|stem| has_at(at, stem));
    let has_fragment = |at| FRAGMENTS.iter().any(|fragment| has_at(at, fragment));
    has_at(0, "x-minio-")
        || (0..bytes.len()).filter(begins_word).any(has_stem)
        || (0..bytes.len()).any(has_fragment)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stem counts at the beginning of a word in every spelling, and a fragment anywhere.
    #[test]
    fn names_are_split_into_words() {
        let significant = "x-amz-if-cold x-amz-server-side-encryption-new x-amz-object-lock-new \
            x-amz-rename-source x-amz-holdfast-order X-Minio-New dry_run OnlyIfCold ObjectACL \
            ChecksumBLAKE3 AWSKmsKey append x-amz-serversideencryption x-amz-objectlock-mode";
        for name in significant.split(' ') {
            assert!(is_significant(name), "{name}");
        }
        let harmless = "x-amz-clock-skew x-amz-request-id x-amz-expiration utm_source LastModified \
            NOTIFY Classes \u{e9} ";
        for name in harmless.split(' ') {
            assert!(!is_significant(name), "{name}");
        }
    }
}
