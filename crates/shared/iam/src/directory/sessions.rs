//! Sessions (temporary credentials). They are not stored: the encrypted token that comes with each
//! request describes its session completely.
//!
//! ```text
//! token (base64url): version (1 byte) | key ID (8) | nonce (12) | encrypted content | tag (16)
//! secret key:        HMAC of the token's bytes, under a separate key
//! ```
//!
//! The access key is the associated data of the encryption, so a token works only with its own key.
//!
//! A session ends when it expires, when its owner (its *parent*) is removed, or when it is revoked,
//! as by [`super::Change::EndSessions`] or a change of the owner's secret key. Only the user
//! directory knows about removals and revocations. So every request goes through
//! [`super::Directory::session`], which is the only way to get the secret key of a received token.

use std::{collections::BTreeMap, io::Read as _};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use flate2::{
    Compression,
    read::{DeflateDecoder, DeflateEncoder},
};
use holdfast_types::{
    ClusterLevel,
    codec::{CodecError, Reader, Writer},
};

use super::{
    Directory,
    fields::{
        read_all, read_claims, read_parent, read_text, write_all, write_claims, write_parent,
        write_text,
    },
    limits,
    records::Parent,
    sealing::{FillRandom, SealingKey, SealingKeys, Secret, mac, open as unseal, seal},
};
use crate::{Dialect, Policy, PolicyError, PolicyKind};

/// The first byte of a token: its content is plain, or compressed with DEFLATE.
const PLAIN: u8 = 1;
const DEFLATED: u8 = 2;

/// The size of the largest content that is left uncompressed, which gives a token of 4,096
/// characters. Nodes of earlier releases accept neither longer tokens nor compressed ones.
const PLAIN_BYTES_MAX: usize = 4096 / 4 * 3 - (1 + 8 + 12 + 16);

/// The number of random characters in a session's access key, which gives 70 bits.
const KEY_CHARS: usize = 14;

/// The bytes of the HMAC that form the secret key. They encode to 40 characters, as at AWS.
const SECRET_BYTES: usize = 30;

/// The parameters of a new session.
#[derive(Clone, Debug)]
pub struct SessionRequest {
    /// The owner. An access key or another session cannot be the owner.
    pub parent: Parent,
    /// A policy that limits the session. With `None`, it has all of its parent's permissions.
    pub policy: Option<String>,
    /// The names of an OpenID user's policies. Ignored for other parents, whose policies are in the
    /// directory.
    pub policies: Vec<String>,
    /// The identity provider's claims about the user, by condition key.
    pub claims: BTreeMap<String, String>,
    /// The current time.
    pub issued_micros: u64,
    /// When the session expires.
    pub expires_micros: u64,
}

/// The credentials of a session.
#[derive(Clone, Debug)]
pub struct SessionKeys {
    /// Begins with [`limits::SESSION_KEY_PREFIX`].
    pub access_key: String,
    /// The secret key that signs requests.
    pub secret: Secret,
    /// The session token, which is sent with each request.
    pub token: Secret,
}

/// The contents of a session token. [`Directory::session`] checks whether it is still valid.
#[derive(Debug)]
pub struct Session {
    /// The owner.
    pub parent: Parent,
    /// The policy that limits the session.
    pub policy: Option<Policy>,
    /// Names of the policies of a federated user.
    pub policies: Vec<String>,
    /// The identity provider's claims about the user, by condition key.
    pub claims: BTreeMap<String, String>,
    /// When it was issued.
    pub issued_micros: u64,
    /// When it expires.
    pub expires_micros: u64,
    /// When the parent was created, which distinguishes it from a later user with the same name.
    pub(super) parent_created_micros: u64,
    pub(super) secret: Secret,
}

/// Why a session cannot be issued, or its token cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The token was not issued by this cluster, was modified, or belongs to another access key.
    #[error("the session token was not issued by this cluster for this access key")]
    Invalid,
    /// The session has expired.
    #[error("the session token has expired; request new temporary credentials")]
    Expired,
    /// The user does not exist or is disabled.
    #[error("user `{user}` does not exist or is disabled")]
    NoSuchUser {
        /// The name.
        user: String,
    },
    /// A local user could have this federated user's name, and bucket policies would confuse them.
    #[error("`{name}` could be the name of a local user; a federated user's name is PROVIDER/NAME")]
    AmbiguousName {
        /// The name.
        name: String,
    },
    /// The requested duration is too short or too long.
    #[error("a session must last between 15 minutes and 365 days")]
    Duration,
    /// The document is not a valid policy.
    #[error("invalid session policy: {0}")]
    MalformedPolicy(#[from] PolicyError),
    /// The policy and claims exceed the size limits of a token.
    #[error(
        "the session policy and claims do not fit into a session token; keep the policy within \
         2048 characters, or have the identity provider send fewer groups"
    )]
    TooLarge,
}

type Result<T> = std::result::Result<T, SessionError>;

/// Issues a session whose policy follows the rules of `dialect`.
///
/// # Errors
/// [`SessionError`] if the parent, duration or policy is invalid, or the token would be too large.
pub fn issue(
    dialect: Dialect,
    directory: &Directory,
    keys: &SealingKeys,
    request: &SessionRequest,
    random: FillRandom<'_>,
) -> Result<SessionKeys> {
    check(directory, request)?;
    let parse = |text| Policy::parse_as(dialect, text, PolicyKind::Identity);
    let policy = request.policy.as_deref().map(parse).transpose()?;
    let content = write(directory, request, policy.as_ref());
    let (version, content) = match content.len() {
        ..=PLAIN_BYTES_MAX => (PLAIN, content),
        bytes if bytes <= limits::SESSION_BYTES_MAX => (DEFLATED, deflate(&content)),
        _ => return Err(SessionError::TooLarge),
    };
    let access_key = access_key(random);
    let sealed = seal(&keys.current.tokens, &access_key, &content, random);
    let bytes = [&[version], &keys.current.number.to_be_bytes()[..], &sealed].concat();
    let token = URL_SAFE_NO_PAD.encode(&bytes);
    if token.len() > limits::TOKEN_CHARS_MAX {
        return Err(SessionError::TooLarge);
    }
    let secret = secret(&keys.current, &bytes);
    Ok(SessionKeys { access_key, secret, token: Secret::new(token) })
}

/// Reads the token that came with `access_key`.
///
/// # Errors
/// [`SessionError::Invalid`] and [`SessionError::Expired`].
pub fn open(keys: &SealingKeys, token: &str, access_key: &str, now_micros: u64) -> Result<Session> {
    let token = Some(token).filter(|token| token.len() <= limits::TOKEN_CHARS_MAX);
    let bytes = token.and_then(|token| URL_SAFE_NO_PAD.decode(token).ok());
    let bytes = bytes.ok_or(SessionError::Invalid)?;
    let (number, sealed) = head(&bytes).ok_or(SessionError::Invalid)?;
    let key = keys.find(number).ok_or(SessionError::Invalid)?;
    let content = unseal(&key.tokens, access_key, sealed).ok_or(SessionError::Invalid)?;
    let content = if bytes[0] == DEFLATED { inflate(&content)? } else { content };
    let session = read(&content, secret(key, &bytes)).map_err(|_| SessionError::Invalid)?;
    if session.expires_micros <= now_micros {
        return Err(SessionError::Expired);
    }
    Ok(session)
}

fn check(directory: &Directory, request: &SessionRequest) -> Result<()> {
    match &request.parent {
        Parent::User(name) if directory.user(name).is_none_or(|user| !user.is_enabled) => {
            return Err(SessionError::NoSuchUser { user: name.to_string() });
        }
        Parent::Federated(name) if !name.contains(limits::NOT_IN_ACCESS_KEYS) => {
            return Err(SessionError::AmbiguousName { name: name.to_string() });
        }
        _ => {}
    }
    let duration = request.expires_micros.saturating_sub(request.issued_micros);
    if !limits::SESSION_SECONDS.contains(&(duration / 1_000_000)) {
        return Err(SessionError::Duration);
    }
    let Some(policy) = &request.policy else { return Ok(()) };
    if policy.chars().count() > limits::SESSION_POLICY_CHARS_MAX {
        return Err(SessionError::TooLarge);
    }
    Ok(())
}

/// Generates an access key from characters that need no escaping in signatures and URLs.
fn access_key(random: FillRandom<'_>) -> String {
    const CHARS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    let mut bytes = [0; KEY_CHARS];
    random(&mut bytes);
    let chars = bytes.iter().map(|byte| char::from(CHARS[usize::from(byte % 32)]));
    limits::SESSION_KEY_PREFIX.chars().chain(chars).collect()
}

fn secret(key: &SealingKey, token: &[u8]) -> Secret {
    Secret::new(URL_SAFE_NO_PAD.encode(&mac(&key.session_secrets, &[token])[..SECRET_BYTES]))
}

/// Splits a token into the ID of its encryption key and the encrypted part.
fn head(token: &[u8]) -> Option<(u64, &[u8])> {
    let [PLAIN | DEFLATED, rest @ ..] = token else { return None };
    let (number, sealed) = rest.split_first_chunk()?;
    Some((u64::from_be_bytes(*number), sealed))
}

fn deflate(content: &[u8]) -> Vec<u8> {
    let mut deflated = Vec::new();
    let read = DeflateEncoder::new(content, Compression::best()).read_to_end(&mut deflated);
    read.expect("reading from memory does not fail");
    deflated
}

fn inflate(deflated: &[u8]) -> Result<Vec<u8>> {
    let mut content = Vec::new();
    let mut decoder = DeflateDecoder::new(deflated).take(limits::SESSION_BYTES_MAX as u64);
    decoder.read_to_end(&mut content).map_err(|_| SessionError::Invalid)?;
    Ok(content)
}

fn write(directory: &Directory, request: &SessionRequest, policy: Option<&Policy>) -> Vec<u8> {
    // The last revocation may have a time that is ahead of this node's clock, and must not revoke
    // the new session.
    let issued = request.issued_micros.max(directory.sessions_since(&request.parent));
    let mut out = Writer::new();
    write_parent(&mut out, &request.parent);
    out.varint(directory.created(&request.parent));
    out.varint(issued);
    out.varint(request.expires_micros);
    // Any node or gateway may get the token, so it has the form that the last release reads.
    let policy = policy.map(|policy| policy.as_stored().write(ClusterLevel::FLOOR));
    write_text(&mut out, &policy.unwrap_or_default());
    write_all(&mut out, request.policies.iter(), |out, policy| write_text(out, policy));
    write_claims(&mut out, &request.claims);
    out.into_bytes()
}

fn read(content: &[u8], secret: Secret) -> std::result::Result<Session, CodecError> {
    let mut from = Reader::new(content);
    let session = Session {
        parent: read_parent(&mut from)?,
        parent_created_micros: from.varint()?,
        issued_micros: from.varint()?,
        expires_micros: from.varint()?,
        policy: read_policy(&mut from)?,
        policies: read_all(&mut from, |from| Ok(read_text(from)?.to_owned()))?,
        claims: read_claims(&mut from)?,
        secret,
    };
    from.finish()?;
    Ok(session)
}

/// An unreadable policy is an error, because dropping it would remove the session's limit.
fn read_policy(from: &mut Reader<'_>) -> std::result::Result<Option<Policy>, CodecError> {
    let text = read_text(from)?;
    let policy = (!text.is_empty()).then(|| Policy::stored(text));
    policy.transpose().map_err(|_| CodecError::Unknown("policy"))
}
