//! The layout and encryption of one record.
//!
//! ```text
//! header             type (1) | version (2) | length of the rest (2)
//! TLS 1.3            header | encrypted: content, its type (1), zeros | tag (16)
//! TLS 1.2, AES-GCM   header | end of the nonce (8) | encrypted: content | tag (16)
//! TLS 1.2, ChaCha20  header | encrypted: content | tag (16)
//! ```
//!
//! The sources are RFC 8446, section 5; RFC 5246, section 6.2.3.3; RFC 5288 and RFC 7905.

use ring::aead::{self, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use rustls::{
    ConnectionTrafficSecrets, ContentType, Error, InvalidMessage, PeerMisbehaved, ProtocolVersion,
};

/// The most content in one record.
pub(crate) const CONTENT_BYTES_MAX: usize = 1 << 14;

const HEADER_BYTES: usize = 5;
const TAG_BYTES: usize = 16;
const EXPLICIT_NONCE_BYTES: usize = 8;

/// The most bytes that a record without padding adds to its content.
pub(crate) const OVERHEAD_BYTES_MAX: usize = HEADER_BYTES + EXPLICIT_NONCE_BYTES + TAG_BYTES;

/// The most bytes after a header that any version allows.
const BODY_BYTES_MAX: usize = CONTENT_BYTES_MAX + 2048;

/// The version in the headers of both TLS 1.2 and 1.3.
const HEADER_VERSION: [u8; 2] = [3, 3];

/// The length, with its header, of the record at the start of `bytes`. `None` if the header is
/// incomplete.
///
/// # Errors
/// When the header is not that of a TLS record.
pub(crate) fn record_bytes(bytes: &[u8]) -> Result<Option<usize>, Error> {
    let &[kind, major, _, high, low, ..] = bytes else { return Ok(None) };
    let body_bytes = usize::from(u16::from_be_bytes([high, low]));
    if matches!(ContentType::from(kind), ContentType::Unknown(_)) {
        return Err(InvalidMessage::InvalidContentType.into());
    }
    if major != HEADER_VERSION[0] {
        return Err(InvalidMessage::UnknownProtocolVersion.into());
    }
    if body_bytes > BODY_BYTES_MAX {
        return Err(Error::PeerSentOversizedRecord);
    }
    Ok(Some(HEADER_BYTES + body_bytes))
}

/// The key for one direction of a connection, and the number of its next record.
pub(crate) struct TrafficKey {
    key: LessSafeKey,
    iv: [u8; NONCE_LEN],
    sequence: u64,
    is_tls13: bool,
    /// How much of the nonce each record carries.
    explicit_bytes: usize,
}

impl TrafficKey {
    /// Takes a sequence number and secrets as rustls returns them.
    ///
    /// # Errors
    /// When the cipher is not one of ring's.
    pub(crate) fn new(
        version: ProtocolVersion,
        (sequence, secrets): (u64, ConnectionTrafficSecrets),
    ) -> Result<Self, Error> {
        use ConnectionTrafficSecrets::{Aes128Gcm, Aes256Gcm, Chacha20Poly1305};
        let unsupported = || Error::General("the cipher is not supported".into());
        let (algorithm, key, iv, explicit_bytes) = match secrets {
            Aes128Gcm { key, iv } => (&aead::AES_128_GCM, key, iv, EXPLICIT_NONCE_BYTES),
            Aes256Gcm { key, iv } => (&aead::AES_256_GCM, key, iv, EXPLICIT_NONCE_BYTES),
            Chacha20Poly1305 { key, iv } => (&aead::CHACHA20_POLY1305, key, iv, 0),
            _ => return Err(unsupported()),
        };
        let key = UnboundKey::new(algorithm, key.as_ref()).map_err(|_| unsupported())?;
        let iv = iv.as_ref().try_into().map_err(|_| unsupported())?;
        let is_tls13 = version == ProtocolVersion::TLSv1_3;
        let explicit_bytes = if is_tls13 { 0 } else { explicit_bytes };
        Ok(Self { key: LessSafeKey::new(key), iv, sequence, is_tls13, explicit_bytes })
    }

    /// The number of records that this key has protected.
    pub(crate) const fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Appends a record to `out`. `append_content` appends at most [`CONTENT_BYTES_MAX`] bytes.
    pub(crate) fn seal(
        &mut self,
        kind: ContentType,
        out: &mut Vec<u8>,
        append_content: impl FnOnce(&mut Vec<u8>),
    ) {
        let (sequence, nonce) = self.next_nonce();
        let start = out.len();
        out.extend_from_slice(&[0; HEADER_BYTES]);
        out.extend_from_slice(&nonce[NONCE_LEN - self.explicit_bytes..]);
        let content_start = out.len();
        append_content(out);
        let content_bytes = out.len() - content_start;
        let mut outer_kind = kind;
        if self.is_tls13 {
            out.push(kind.into());
            outer_kind = ContentType::ApplicationData;
        }
        let header = header(outer_kind.into(), out.len() + TAG_BYTES - start - HEADER_BYTES);
        out[start..start + HEADER_BYTES].copy_from_slice(&header);
        let (aad, aad_start) = self.additional_data(sequence, header, content_bytes);
        let aad = Aad::from(&aad[aad_start..]);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.key.seal_in_place_separate_tag(nonce, aad, &mut out[content_start..]);
        out.extend_from_slice(tag.expect("a record is short enough for any cipher").as_ref());
    }

    /// Decrypts the record `bytes[start..]`, whose length [`record_bytes`] gave, to the start of
    /// `bytes`. Returns the type and the length of its content.
    ///
    /// # Errors
    /// When the record is not authentic, or is malformed.
    pub(crate) fn open(
        &mut self,
        bytes: &mut [u8],
        start: usize,
    ) -> Result<(ContentType, usize), Error> {
        let (sequence, mut nonce) = self.next_nonce();
        let (&header, body) = bytes[start..].split_first_chunk().ok_or(Error::DecryptError)?;
        let plain_bytes =
            body.len().checked_sub(self.explicit_bytes + TAG_BYTES).ok_or(Error::DecryptError)?;
        if plain_bytes > CONTENT_BYTES_MAX + usize::from(self.is_tls13) {
            return Err(Error::PeerSentOversizedRecord);
        }
        let kind = ContentType::from(header[0]);
        if self.is_tls13 && kind != ContentType::ApplicationData {
            return Err(unexpected(kind));
        }
        nonce[NONCE_LEN - self.explicit_bytes..].copy_from_slice(&body[..self.explicit_bytes]);
        let (aad, aad_start) = self.additional_data(sequence, header, plain_bytes);
        let aad = Aad::from(&aad[aad_start..]);
        let nonce = Nonce::assume_unique_for_key(nonce);
        let encrypted = start + HEADER_BYTES + self.explicit_bytes..;
        let opened = self.key.open_within(nonce, aad, bytes, encrypted);
        let plain = opened.map_err(|_| Error::DecryptError)?;
        if !self.is_tls13 {
            return Ok((kind, plain_bytes));
        }
        let content_bytes = plain.iter().rposition(|&byte| byte != 0);
        let content_bytes = content_bytes.ok_or(PeerMisbehaved::IllegalTlsInnerPlaintext)?;
        Ok((plain[content_bytes].into(), content_bytes))
    }

    /// Uses up a sequence number, so that no nonce is returned twice.
    fn next_nonce(&mut self) -> (u64, [u8; NONCE_LEN]) {
        let sequence = self.sequence;
        self.sequence = sequence.checked_add(1).expect("2^64 records take millennia");
        let mut nonce = self.iv;
        for (byte, mask) in nonce[NONCE_LEN - 8..].iter_mut().zip(sequence.to_be_bytes()) {
            *byte ^= mask;
        }
        (sequence, nonce)
    }

    /// What the tag covers besides the content: the returned bytes from the returned index on.
    fn additional_data(
        &self,
        sequence: u64,
        header: [u8; HEADER_BYTES],
        content_bytes: usize,
    ) -> ([u8; 13], usize) {
        let mut data = [0; 13];
        data[8..].copy_from_slice(&header);
        if self.is_tls13 {
            return (data, 8);
        }
        data[..8].copy_from_slice(&sequence.to_be_bytes());
        data[11..].copy_from_slice(&length_field(content_bytes));
        (data, 0)
    }
}

/// The error for a record of a type that is not allowed at this point.
pub(crate) fn unexpected(got_type: ContentType) -> Error {
    Error::InappropriateMessage { expect_types: vec![ContentType::ApplicationData], got_type }
}

fn header(kind: u8, body_bytes: usize) -> [u8; HEADER_BYTES] {
    let [high, low] = length_field(body_bytes);
    [kind, HEADER_VERSION[0], HEADER_VERSION[1], high, low]
}

fn length_field(bytes: usize) -> [u8; 2] {
    u16::try_from(bytes).expect("a record is shorter than 64 KiB").to_be_bytes()
}
