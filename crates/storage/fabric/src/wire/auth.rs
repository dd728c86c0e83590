//! Authenticates requests. Any process that knows the cluster secret may call, and each request is
//! accepted only once (INV-FAB-3).
//!
//! ```text
//! client                                     server
//!   | Handshake, MAC under the secret ------> | clocks agree, nonce not seen before
//!   | <------ its nonce, session, proof       | session key = HMAC(secret, both nonces)
//!   | call n of the session, MAC under        |
//!   | the session's key --------------------> | clocks agree, n not seen before
//! ```
//!
//! A MAC covers the method, the time, the session, the request's number and the digest of the first
//! message. A captured request is therefore refused if it is repeated, delayed too long, or sent to
//! another method. Another node, or the same node after a restart, refuses the request because it
//! does not know the request's session.
//!
//! Other nodes do reply to a captured handshake, but the reply does not reveal the session's key.
//! So only a request within a session proves that its sender is a peer.
//!
//! The first message authenticates a stream. On an *exchange* (a stream of calls), each later
//! message (*frame*) has its own MAC. So do the client's messages on a *read stream* (a stream of
//! shard reads). Only TLS protects the other messages against tampering.

use hmac::{Hmac, KeyInit, Mac};
use holdfast_types::limits;
use http::{HeaderMap, HeaderValue};
use sha2::{Digest, Sha256};

/// Header: the sender's wall clock in microseconds.
const TIME: &str = "holdfast-time";
/// Header: session (32 hex digits) and the call's number within it.
const SESSION: &str = "holdfast-session";
/// Header: the MAC, 64 hex digits.
const MAC: &str = "holdfast-mac";

/// The fewest bytes of a secret. A shorter one could be guessed from a captured handshake.
pub const SECRET_BYTES_MIN: usize = 16;

/// A key under which calls are signed. Never printed.
#[derive(Clone)]
pub struct CallKey([u8; 32]);

impl std::fmt::Debug for CallKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key(..)")
    }
}

/// Why a call was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// A header of the signature is missing or malformed.
    #[error(
        "authentication failed: the call has no valid signature; only nodes of this cluster can \
         call, and HOLDFAST_CLUSTER_SECRET must be the same on all of them"
    )]
    Unsigned,
    /// The MAC was computed with another key, or over other content.
    #[error(
        "authentication failed: the call was signed with a different cluster secret; set \
         HOLDFAST_CLUSTER_SECRET to the same value on all nodes"
    )]
    WrongSecret,
    /// The clocks differ too much.
    #[error(
        "authentication failed: the clocks of the two nodes differ by {} s, but at most {} s are \
         allowed; synchronise them (NTP)",
        .skew_micros / 1_000_000,
        limits::CLOCK_SKEW_MICROS_MAX / 1_000_000
    )]
    Skewed {
        /// The difference.
        skew_micros: u64,
    },
    /// The call was seen before, or is older than the calls that are remembered. A handshake also
    /// gets this error while the table of recent handshakes is full.
    #[error("authentication failed: the call is a replay")]
    Replayed,
    /// This process does not know the session, for example because it has restarted.
    #[error("authentication failed: the session is not known")]
    UnknownSession,
}

impl CallKey {
    /// The key that nodes with this cluster secret share.
    #[must_use]
    pub fn of_secret(secret: &[u8]) -> Self {
        Self(mac(secret, &[b"holdfast fabric 1: handshake"]))
    }

    /// The key of a session, from both sides' nonces.
    #[must_use]
    pub fn of_session(&self, client: &[u8], server: &[u8]) -> Self {
        Self(mac(&self.0, &[b"session", client, server]))
    }

    /// The value with which the server proves that it knows the secret.
    #[must_use]
    pub fn proof(&self, client: &[u8], server: &[u8]) -> [u8; 32] {
        mac(&self.0, &[b"proof", client, server])
    }

    /// A fingerprint of a setting's value, which reveals nothing without the secret.
    #[must_use]
    pub fn fingerprint(&self, name: &str, value: &str) -> [u8; 32] {
        mac(&self.0, &[b"setting", name.as_bytes(), value.as_bytes()])
    }

    /// Whether `shown` is the server's proof.
    #[must_use]
    pub fn proves(&self, client: &[u8], server: &[u8], shown: &[u8]) -> bool {
        same(&self.proof(client, server), shown)
    }
}

/// The values that a signature covers besides the method and the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// The sender's wall clock.
    pub time_micros: u64,
    /// The session; nil in a handshake.
    pub session: u128,
    /// The call's number within the session; 0 in a handshake.
    pub number: u64,
}

/// Adds the headers that sign a request to `path` with this first message.
pub fn sign(
    key: &CallKey,
    path: &str,
    stamp: Stamp,
    first_message: &[u8],
    headers: &mut HeaderMap,
) {
    let session = format!("{:032x}-{}", stamp.session, stamp.number);
    let code = call_mac(key, path, &stamp.time_micros.to_string(), &session, first_message);
    let mut put = |name: &'static str, value: String| {
        let value = HeaderValue::try_from(value).expect("digits and hex are header text");
        headers.insert(name, value);
    };
    put(TIME, stamp.time_micros.to_string());
    put(SESSION, session);
    put(MAC, hex::encode(code));
}

/// Reads a request's headers. The result must not be trusted before [`verify`].
///
/// # Errors
/// [`AuthError::Unsigned`] when the time header or the session header is missing or malformed.
pub fn stamp_of(headers: &HeaderMap) -> Result<Stamp, AuthError> {
    let time_micros = text(headers, TIME)?.parse().map_err(|_| AuthError::Unsigned)?;
    let (session, number) = text(headers, SESSION)?.split_once('-').ok_or(AuthError::Unsigned)?;
    let session = u128::from_str_radix(session, 16).map_err(|_| AuthError::Unsigned)?;
    let number = number.parse().map_err(|_| AuthError::Unsigned)?;
    Ok(Stamp { time_micros, session, number })
}

/// Checks the signature of a call.
///
/// # Errors
/// [`AuthError::WrongSecret`] when the signature does not match this key, path and message.
/// [`AuthError::Unsigned`] when a header is missing or malformed.
pub fn verify(
    key: &CallKey,
    path: &str,
    headers: &HeaderMap,
    first_message: &[u8],
) -> Result<(), AuthError> {
    let (time, session) = (text(headers, TIME)?, text(headers, SESSION)?);
    let expected = call_mac(key, path, time, session, first_message);
    let shown = hex::decode(text(headers, MAC)?).map_err(|_| AuthError::Unsigned)?;
    if same(&expected, &shown) { Ok(()) } else { Err(AuthError::WrongSecret) }
}

/// Bytes of a MAC.
pub(crate) const MAC_BYTES: usize = 32;

/// The direction of a stream's frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From caller to node.
    Ask,
    /// From node to caller.
    Answer,
}

/// Signs or verifies the frames of one direction of one stream. A MAC covers the frame's position,
/// so no frame can be changed, repeated, dropped or moved to another stream (INV-FAB-3).
pub struct FrameMac {
    /// The stream's key, for keyed BLAKE3. BLAKE3 is used because frames carry the shards of small
    /// objects. On processors without SHA extensions, an HMAC of those bytes would cost more than
    /// all their other processing.
    key: [u8; 32],
    next: u64,
}

impl FrameMac {
    /// Creates the MAC state for one direction of the exchange or read stream that was opened as
    /// call `number` of a session. `session` is that session's key.
    #[must_use]
    pub fn new(session: &CallKey, direction: Direction, number: u64) -> Self {
        let way: &[u8] = match direction {
            Direction::Ask => b"ask",
            Direction::Answer => b"answer",
        };
        let key = mac(&session.0, &[b"exchange", way, &number.to_be_bytes()]);
        Self { key, next: 0 }
    }

    /// The MAC of the next frame.
    pub fn sign(&mut self, time_micros: u64, content: &[u8]) -> [u8; MAC_BYTES] {
        // BLAKE3 hashes 16 chunks of 1 KiB in parallel, but only if an update starts at a multiple
        // of 16 KiB. So the number, the time and the start of the content are copied into one
        // update of that size, which costs much less than hashing them chunk by chunk.
        let (first, rest) = content.split_at(content.len().min((16 << 10) - 2 * size_of::<u64>()));
        let first = [&self.next.to_be_bytes()[..], &time_micros.to_be_bytes(), first].concat();
        self.next += 1;
        if rest.is_empty() {
            return blake3::keyed_hash(&self.key, &first).into();
        }
        blake3::Hasher::new_keyed(&self.key).update(&first).update(rest).finalize().into()
    }

    /// Whether `shown` is the MAC of the next frame. If it is not, the caller must end the stream.
    pub fn verify(&mut self, time_micros: u64, content: &[u8], shown: &[u8]) -> bool {
        same(&self.sign(time_micros, content), shown)
    }
}

/// Checks that a sender's clock agrees with ours.
///
/// # Errors
/// [`AuthError::Skewed`] beyond [`limits::CLOCK_SKEW_MICROS_MAX`].
pub const fn check_clock(ours_micros: u64, theirs_micros: u64) -> Result<(), AuthError> {
    let skew_micros = ours_micros.abs_diff(theirs_micros);
    if skew_micros <= limits::CLOCK_SKEW_MICROS_MAX {
        Ok(())
    } else {
        Err(AuthError::Skewed { skew_micros })
    }
}

fn call_mac(
    key: &CallKey,
    path: &str,
    time: &str,
    session: &str,
    first_message: &[u8],
) -> [u8; 32] {
    let digest = Sha256::digest(first_message);
    let fields: [&[u8]; 5] =
        [b"call", path.as_bytes(), time.as_bytes(), session.as_bytes(), &digest];
    mac(&key.0, &fields)
}

/// An HMAC over fields. Each is prefixed with its length, so different lists never encode alike.
fn mac(key: &[u8], fields: &[&[u8]]) -> [u8; 32] {
    let mut code = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    for field in fields {
        code.update(&(field.len() as u64).to_be_bytes());
        code.update(field);
    }
    code.finalize().into_bytes().into()
}

/// Compares in constant time, so that timing does not reveal how much of a guess is right.
fn same(expected: &[u8; 32], shown: &[u8]) -> bool {
    shown.len() == expected.len()
        && expected.iter().zip(shown).fold(0, |diff, (a, b)| diff | (a ^ b)) == 0
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Result<&'a str, AuthError> {
    headers.get(name).and_then(|value| value.to_str().ok()).ok_or(AuthError::Unsigned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAMP: Stamp = Stamp { time_micros: 5_000_000, session: 7, number: 3 };

    fn signed(key: &CallKey) -> HeaderMap {
        let mut headers = HeaderMap::new();
        sign(key, "/a/Call", STAMP, b"body", &mut headers);
        headers
    }

    #[test]
    fn a_signature_covers_key_method_stamp_and_message() {
        let key = CallKey::of_secret(b"the secret of this cluster");
        let headers = signed(&key);
        assert_eq!(stamp_of(&headers), Ok(STAMP));
        assert_eq!(verify(&key, "/a/Call", &headers, b"body"), Ok(()));
        let wrong = Err(AuthError::WrongSecret);
        assert_eq!(verify(&key, "/a/Upload", &headers, b"body"), wrong);
        assert_eq!(verify(&key, "/a/Call", &headers, b"bodY"), wrong);
        let other = CallKey::of_secret(b"the secret of that cluster");
        assert_eq!(verify(&other, "/a/Call", &headers, b"body"), wrong);
        for (name, value) in [(TIME, "5000001"), (SESSION, "7-3")] {
            let mut changed = headers.clone();
            changed.insert(name, HeaderValue::from_static(value));
            assert_eq!(verify(&key, "/a/Call", &changed, b"body"), wrong, "{name}");
        }
        for name in [TIME, SESSION, MAC] {
            let mut cut = headers.clone();
            cut.remove(name);
            assert_eq!(verify(&key, "/a/Call", &cut, b"body"), Err(AuthError::Unsigned), "{name}");
        }
    }

    /// Released nodes compute the MAC in this way.
    #[test]
    fn a_frame_mac_is_the_keyed_hash_of_number_time_and_content() {
        let mut mac = FrameMac::new(&CallKey::of_secret(b"secret"), Direction::Ask, 7);
        for (number, len) in (0_u64..).zip([0, 1_008, 16_367, 16_368, 16_369, 100_000]) {
            let content: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let mut expected = blake3::Hasher::new_keyed(&mac.key);
            expected.update(&number.to_be_bytes()).update(&9_u64.to_be_bytes()).update(&content);
            assert_eq!(&mac.sign(9, &content), expected.finalize().as_bytes(), "{len}");
        }
    }

    #[test]
    fn session_keys_and_proofs_depend_on_both_nonces() {
        let key = CallKey::of_secret(b"the secret of this cluster");
        let proof = key.proof(b"client", b"server");
        assert!(key.proves(b"client", b"server", &proof));
        assert!(!key.proves(b"clients", b"erver", &proof));
        assert!(!key.proves(b"client", b"server", &proof[..31]));
        assert_ne!(key.of_session(b"a", b"b").0, key.of_session(b"b", b"a").0);
        assert_eq!(format!("{key:?}"), "Key(..)");
    }

    #[test]
    fn clocks_may_differ_by_the_bound_and_no_more() {
        let bound = limits::CLOCK_SKEW_MICROS_MAX;
        assert_eq!(check_clock(bound, 0), Ok(()));
        assert_eq!(check_clock(0, bound), Ok(()));
        let skew_micros = bound + 1;
        assert_eq!(check_clock(0, bound + 1), Err(AuthError::Skewed { skew_micros }));
    }
}
