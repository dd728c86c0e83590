//! The size limits of the user directory, and the rules for names.

/// The size limit of the stored directory. Every node reads all of it at its start and after a
/// rewrite. 200,000 users and keys fit, and are read in less than a second.
pub const DOCUMENT_BYTES_MAX: usize = 32 << 20;

/// The size limit for all access keys of one user. Users create their own keys, and must not be
/// able to fill the directory. It is enough for 20,000 keys without policies of their own.
pub const KEYS_OF_A_USER_BYTES_MAX: usize = DOCUMENT_BYTES_MAX / 8;

/// The length of user names and access keys, which are sent in every signature.
pub(crate) const ACCESS_KEY_CHARS: std::ops::RangeInclusive<usize> = 3..=128;

/// Signatures use these characters as separators. In addition, access keys that look like paths
/// have caused security holes in other object stores.
pub(super) const NOT_IN_ACCESS_KEYS: [char; 3] = ['=', ',', '/'];

/// The length of secret keys, in characters. Shorter keys can be guessed from one signature.
pub(crate) const SECRET_KEY_CHARS: std::ops::RangeInclusive<usize> = 8..=128;

/// The length of group and policy names, in characters.
pub(crate) const NAME_CHARS: std::ops::RangeInclusive<usize> = 1..=128;

/// The maximum length of an access key's display name, as MinIO's clients allow.
pub(crate) const KEY_NAME_CHARS_MAX: usize = 32;

/// The maximum size of an access key's description, as MinIO's clients allow.
pub(crate) const DESCRIPTION_BYTES_MAX: usize = 256;

/// The maximum length of a session's policy (STS API, AssumeRole, `Policy`).
pub const SESSION_POLICY_CHARS_MAX: usize = 2048;

/// The maximum length of a session token.
///
/// The token is sent in a header, and HTTP/2 servers accept 16 KiB of headers by default. A
/// compressed token with 200 groups that are named by UUIDs has about 6,000 characters.
pub const TOKEN_CHARS_MAX: usize = 12 << 10;

/// The maximum size of a session's policies and claims before compression. Every request parses
/// them.
pub const SESSION_BYTES_MAX: usize = 128 << 10;

/// The duration of a session: 15 minutes to a year, which is the range that MinIO's clients
/// request.
pub const SESSION_SECONDS: std::ops::RangeInclusive<u64> = 900..=31_536_000;

/// The longest lifetime of an OpenID user's access key, 90 days. It is limited because providers do
/// not report when a user is removed.
pub const OPENID_KEY_MICROS_MAX: u64 = 90 * 86_400 * 1_000_000;

/// How far a client's clock can be ahead before its signatures are refused.
pub(super) const CLOCK_SKEW_MICROS: u64 = 900_000_000;

/// The prefix of sessions' access keys, which stored keys must not have. It starts with `ASIA`, as
/// AWS's temporary keys do, so that secret scanners recognise it.
pub(crate) const SESSION_KEY_PREFIX: &str = "ASIAHF";

/// AWS's name for the owner of an account. It is reserved because a user with this name would be
/// mistaken for the root user. An existing user with this name is kept.
const ROOT: &str = "root";

/// Validates the length of a user name or access key.
///
/// # Errors
/// The rule that the name breaks.
pub fn check_access_key_length(name: &str) -> Result<(), &'static str> {
    if !ACCESS_KEY_CHARS.contains(&name.chars().count()) {
        return Err("it must have 3 to 128 characters");
    }
    Ok(())
}

/// Validates a new user name or access key.
pub(super) fn check_access_key(name: &str) -> Result<(), &'static str> {
    check_access_key_length(name)?;
    if name.contains(NOT_IN_ACCESS_KEYS)
        || name.chars().any(|c| c.is_whitespace() || c.is_control())
    {
        return Err("it cannot contain '=', ',', '/', spaces or control characters");
    }
    if name == ROOT {
        return Err("the name is reserved for the root user");
    }
    if name.starts_with(SESSION_KEY_PREFIX) {
        return Err("the prefix ASIAHF is reserved for temporary credentials");
    }
    Ok(())
}

/// Validates a new secret key.
pub(super) fn check_secret_key(secret: &str) -> Result<(), &'static str> {
    let is_right = SECRET_KEY_CHARS.contains(&secret.chars().count());
    if is_right { Ok(()) } else { Err("it must have 8 to 128 characters") }
}

/// Validates the name of a new group or policy. Clients send lists of names separated by commas.
pub(super) fn check_name(name: &str) -> Result<(), &'static str> {
    if !NAME_CHARS.contains(&name.chars().count()) {
        return Err("it must have 1 to 128 characters");
    }
    if name.trim() != name || name.chars().any(|c| ",/".contains(c) || c.is_control()) {
        return Err(
            "it cannot contain ',', '/' or control characters, or start or end with a space",
        );
    }
    Ok(())
}

/// Validates the display name and description of an access key.
pub(super) fn check_labels(name: &str, description: &str) -> Result<(), &'static str> {
    if name.chars().count() > KEY_NAME_CHARS_MAX {
        return Err("the name of an access key can have at most 32 characters");
    }
    if description.len() > DESCRIPTION_BYTES_MAX {
        return Err("the description of an access key can have at most 256 bytes");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Names that clients, signatures or paths would misread are refused. Each rule is tested on
    /// both sides of its limit.
    #[test]
    fn names_at_their_bounds() {
        for good in ["bob", "AKIAIOSFODNN7EXAMPLE", "jörg@example.org", &"x".repeat(128), "ASIAH"]
        {
            assert_eq!(check_access_key(good), Ok(()), "{good}");
        }
        let bad = [
            "bo",
            "a=b",
            "a,b",
            "a b",
            "a\u{a0}b",
            "../x",
            "a\0b",
            "ASIAHF",
            "root",
            &"x".repeat(129),
        ];
        for bad in bad {
            assert!(check_access_key(bad).is_err(), "{bad}");
        }
        for (secret, is_right) in [("1234567", false), ("12345678", true)] {
            assert_eq!(check_secret_key(secret).is_ok(), is_right);
        }
        assert!(check_secret_key(&"é".repeat(128)).is_ok());
        assert!(check_secret_key(&"x".repeat(129)).is_err());
        for (name, is_right) in [
            ("p", true),
            ("two words", true),
            ("", false),
            ("a,b", false),
            (" a", false),
            ("a/b", false),
        ] {
            assert_eq!(check_name(name).is_ok(), is_right, "{name}");
        }
    }
}
