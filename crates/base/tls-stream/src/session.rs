//! The state of a connection after its handshake: the rules for alerts, key updates and tickets.
//!
//! ```text
//! open ---- the peer's close_notify ----> closed (sending goes on)
//!   \------ any error or fatal alert ---> failed (nothing is sent but one alert)
//! ```

use std::io::IoSlice;

use rustls::{
    AlertDescription, ConnectionTrafficSecrets, ContentType, Error, ExtractedSecrets,
    HandshakeType, InvalidMessage, PeerMisbehaved, ProtocolVersion,
};

use crate::record::{CONTENT_BYTES_MAX, OVERHEAD_BYTES_MAX, TrafficKey, record_bytes, unexpected};

/// The most records in a row that carry no data. Without a limit, a peer could keep a reader busy
/// with empty records, key updates, tickets or warnings.
pub(crate) const RECORDS_WITHOUT_DATA_MAX: u32 = 32;

/// The longest handshake message, as in rustls.
const MESSAGE_BYTES_MAX: usize = 0xffff;

/// The levels of alerts.
const WARNING: u8 = 1;
const FATAL: u8 = 2;

/// The part of a TLS 1.3 connection that stays with rustls.
pub(crate) trait KeySchedule: Send {
    /// The first sequence number and the secrets of the next key for sending.
    fn next_sending(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error>;

    /// The same for receiving.
    fn next_receiving(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error>;

    /// Stores the body of a `NewSessionTicket` message.
    ///
    /// # Errors
    /// When it is malformed, or this end is the server.
    fn store_ticket(&mut self, ticket: &[u8]) -> Result<(), Error>;
}

/// Why nothing more will be received.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum SessionEnd {
    /// The peer has sent all its data.
    Closed,
    /// The connection must not be used any more.
    Failed(Error),
}

/// The result of [`TlsSession::open`].
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct OpenedRecords {
    /// The length of the data that is now at the start of the buffer.
    pub data_bytes: usize,
    /// Where the bytes start that must be offered again, together with those that follow them.
    pub consumed_bytes: usize,
}

/// Both directions of a connection.
pub(crate) struct TlsSession {
    version: ProtocolVersion,
    schedule: Box<dyn KeySchedule>,
    sending: TrafficKey,
    receiving: TrafficKey,
    /// The most records that one key may encrypt: the cipher's confidentiality limit.
    pub(crate) records_per_key_max: u64,
    /// Whether the peer has asked for a key update. One answers any number of requests.
    owes_key_update: bool,
    /// The start of a handshake message that continues in the next record.
    message: Vec<u8>,
    records_without_data: u32,
    end: Option<SessionEnd>,
}

impl TlsSession {
    /// Continues where a handshake has ended.
    ///
    /// # Errors
    /// When the cipher is not supported.
    pub(crate) fn new(
        version: ProtocolVersion,
        secrets: ExtractedSecrets,
        schedule: Box<dyn KeySchedule>,
        records_per_key_max: u64,
    ) -> Result<Self, Error> {
        Ok(Self {
            version,
            schedule,
            sending: TrafficKey::new(version, secrets.tx)?,
            receiving: TrafficKey::new(version, secrets.rx)?,
            records_per_key_max,
            owes_key_update: false,
            message: Vec::new(),
            records_without_data: 0,
            end: None,
        })
    }

    /// `None` while more can be received.
    #[must_use]
    pub(crate) const fn end(&self) -> Option<&SessionEnd> {
        self.end.as_ref()
    }

    /// Decrypts the complete records in `bytes`, and leaves their data at its start without gaps.
    /// If one of them ends the session, the data before it is still returned, and the rest is
    /// consumed.
    pub(crate) fn open(&mut self, bytes: &mut [u8]) -> OpenedRecords {
        let mut opened = OpenedRecords::default();
        while self.end.is_none() {
            match self.open_next(bytes, opened) {
                Ok(Some(further)) => opened = further,
                Ok(None) => return opened,
                Err(error) => self.end = Some(SessionEnd::Failed(error)),
            }
        }
        OpenedRecords { consumed_bytes: bytes.len(), ..opened }
    }

    /// Appends records with the first `length` bytes of `pieces` to `out`.
    ///
    /// # Errors
    /// When the session has failed, or its key is used up and cannot be replaced, as in TLS 1.2.
    pub(crate) fn seal(
        &mut self,
        pieces: &[IoSlice<'_>],
        length: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        if let Some(SessionEnd::Failed(error)) = &self.end {
            return Err(error.clone());
        }
        let records = length.div_ceil(CONTENT_BYTES_MAX);
        // There is also room for a key update.
        out.reserve_exact(length + (records + 2) * OVERHEAD_BYTES_MAX);
        // The last record of a key is kept for the key update or an alert.
        let is_used_up = self.sending.sequence() + records as u64 >= self.records_per_key_max;
        if self.owes_key_update || is_used_up {
            self.update_sending_key(out)?;
        }
        let mut pieces = pieces.iter();
        let mut piece: &[u8] = &[];
        for start in (0..length).step_by(CONTENT_BYTES_MAX) {
            let mut missing = CONTENT_BYTES_MAX.min(length - start);
            self.sending.seal(ContentType::ApplicationData, out, |out| {
                while missing > 0 {
                    if piece.is_empty() {
                        piece = pieces.next().expect("the pieces have `length` bytes");
                    }
                    let (taken, rest) = piece.split_at(missing.min(piece.len()));
                    out.extend_from_slice(taken);
                    piece = rest;
                    missing -= taken.len();
                }
            });
        }
        Ok(())
    }

    /// Appends the last record to `out`: `close_notify`, or the alert that tells why the session
    /// has failed. A peer's fatal alert gets no answer.
    pub(crate) fn seal_last(&mut self, out: &mut Vec<u8>) {
        let alert = match &self.end {
            Some(SessionEnd::Failed(Error::AlertReceived(_))) => return,
            Some(SessionEnd::Failed(error)) => [FATAL, alert_for(error).into()],
            _ => [WARNING, AlertDescription::CloseNotify.into()],
        };
        self.sending.seal(ContentType::Alert, out, |out| out.extend(alert));
    }

    /// Returns `None` if the next record is incomplete.
    fn open_next(
        &mut self,
        bytes: &mut [u8],
        OpenedRecords { data_bytes, consumed_bytes: start }: OpenedRecords,
    ) -> Result<Option<OpenedRecords>, Error> {
        let end = record_bytes(&bytes[start..])?.map(|length| start + length);
        let Some(end) = end.filter(|&end| end <= bytes.len()) else { return Ok(None) };
        let free = &mut bytes[data_bytes..end];
        let (kind, length) = self.receiving.open(free, start - data_bytes)?;
        if kind != ContentType::Handshake && !self.message.is_empty() {
            return Err(PeerMisbehaved::MessageInterleavedWithHandshakeMessage.into());
        }
        if kind == ContentType::ApplicationData && length > 0 {
            self.records_without_data = 0;
            return Ok(Some(OpenedRecords {
                data_bytes: data_bytes + length,
                consumed_bytes: end,
            }));
        }
        self.records_without_data += 1;
        if self.records_without_data > RECORDS_WITHOUT_DATA_MAX {
            return Err(PeerMisbehaved::TooManyEmptyFragments.into());
        }
        match kind {
            ContentType::ApplicationData => {}
            ContentType::Alert => self.receive_alert(&free[..length])?,
            // In TLS 1.2 it would start a renegotiation.
            ContentType::Handshake if self.is_tls13() && length > 0 => {
                self.receive_handshake(&free[..length])?;
            }
            other => return Err(unexpected(other)),
        }
        Ok(Some(OpenedRecords { data_bytes, consumed_bytes: end }))
    }

    /// RFC 8446, section 6: TLS 1.3 has no warnings but `user_canceled`.
    fn receive_alert(&mut self, alert: &[u8]) -> Result<(), Error> {
        let &[level, description] = alert else {
            return Err(InvalidMessage::UnexpectedMessage("alert").into());
        };
        match AlertDescription::from(description) {
            AlertDescription::CloseNotify => self.end = Some(SessionEnd::Closed),
            AlertDescription::UserCanceled if level == WARNING => {}
            _ if level == WARNING && !self.is_tls13() => {}
            fatal => return Err(Error::AlertReceived(fatal)),
        }
        Ok(())
    }

    /// A record may have several messages, and a message may span several records.
    fn receive_handshake(&mut self, fragment: &[u8]) -> Result<(), Error> {
        let mut joined = std::mem::take(&mut self.message);
        joined.extend_from_slice(fragment);
        let mut rest = joined.as_slice();
        while let &[kind, high, middle, low, ref after @ ..] = rest {
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            if length > MESSAGE_BYTES_MAX {
                return Err(InvalidMessage::HandshakePayloadTooLarge.into());
            }
            let Some((body, after)) = after.split_at_checked(length) else { break };
            match HandshakeType::from(kind) {
                HandshakeType::NewSessionTicket => self.schedule.store_ticket(body)?,
                // RFC 8446, section 5.1: a change of keys ends its record.
                HandshakeType::KeyUpdate if after.is_empty() => self.receive_key_update(body)?,
                HandshakeType::KeyUpdate => {
                    return Err(PeerMisbehaved::KeyEpochWithPendingFragment.into());
                }
                _ => return Err(unexpected(ContentType::Handshake)),
            }
            rest = after;
        }
        self.message = rest.to_vec();
        Ok(())
    }

    /// RFC 8446, section 4.6.3. A requested update is due before the next data.
    fn receive_key_update(&mut self, body: &[u8]) -> Result<(), Error> {
        let &[is_requested @ (0 | 1)] = body else {
            return Err(InvalidMessage::InvalidKeyUpdate.into());
        };
        self.owes_key_update |= is_requested == 1;
        self.receiving = TrafficKey::new(self.version, self.schedule.next_receiving()?)?;
        Ok(())
    }

    fn update_sending_key(&mut self, out: &mut Vec<u8>) -> Result<(), Error> {
        if !self.is_tls13() {
            return Err(Error::EncryptError);
        }
        let next = TrafficKey::new(self.version, self.schedule.next_sending()?)?;
        let not_requesting = [u8::from(HandshakeType::KeyUpdate), 0, 0, 1, 0];
        self.sending.seal(ContentType::Handshake, out, |out| out.extend(not_requesting));
        self.sending = next;
        self.owes_key_update = false;
        Ok(())
    }

    fn is_tls13(&self) -> bool {
        self.version == ProtocolVersion::TLSv1_3
    }

    /// Appends any record, for tests of the other end.
    #[cfg(test)]
    pub(crate) fn seal_any(&mut self, kind: ContentType, content: &[u8], out: &mut Vec<u8>) {
        self.sending.seal(kind, out, |out| out.extend_from_slice(content));
    }
}

const fn alert_for(error: &Error) -> AlertDescription {
    match error {
        Error::DecryptError => AlertDescription::BadRecordMac,
        Error::PeerSentOversizedRecord => AlertDescription::RecordOverflow,
        Error::InvalidMessage(InvalidMessage::InvalidKeyUpdate) => {
            AlertDescription::IllegalParameter
        }
        Error::InvalidMessage(_) => AlertDescription::DecodeError,
        _ => AlertDescription::UnexpectedMessage,
    }
}
