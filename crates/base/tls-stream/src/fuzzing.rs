//! The entry point for `testbed/fuzz`.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, Waker},
};

use rustls::{ConnectionTrafficSecrets, Error, ExtractedSecrets, ProtocolVersion};
use tokio::io::{AsyncRead as _, ReadBuf};

use crate::{
    record::TrafficKey,
    session::{KeySchedule, TlsSession},
    stream::TlsStream,
};

/// In place of a type: the content goes on the wire as it is.
const RAW: u8 = 0xff;

/// In place of a type: the sender changes to its next key.
const NEXT_KEY: u8 = 0xfe;

/// Encrypts `records`, each a type, a length of one byte and the content, and reads them from a
/// stream. Returns whether the stream ended with `close_notify`.
///
/// # Panics
/// If the outcome depends on the size of the reader's buffer.
#[must_use]
pub fn parse_records(is_tls13: bool, mut records: &[u8]) -> bool {
    let version = if is_tls13 { ProtocolVersion::TLSv1_3 } else { ProtocolVersion::TLSv1_2 };
    let new_key = || TrafficKey::new(version, fixed_secrets()).expect("ring has the cipher");
    let mut key = new_key();
    let mut wire = Vec::new();
    while let &[kind, length, ref rest @ ..] = records {
        let (content, after) = rest.split_at(rest.len().min(length.into()));
        match kind {
            RAW => wire.extend(content),
            NEXT_KEY => key = new_key(),
            _ => key.seal(kind.into(), &mut wire, |wire| wire.extend(content)),
        }
        records = after;
    }
    let in_place = read_to_end(version, &wire, 32 << 10);
    assert_eq!(in_place, read_to_end(version, &wire, 7));
    in_place.1.is_none()
}

fn read_to_end(
    version: ProtocolVersion,
    wire: &[u8],
    room: usize,
) -> (Vec<u8>, Option<io::ErrorKind>) {
    let secrets = ExtractedSecrets { tx: fixed_secrets(), rx: fixed_secrets() };
    let session = TlsSession::new(version, secrets, Box::new(FixedKeys), u64::MAX);
    let socket = tokio::io::join(wire, Vec::new());
    let mut stream = TlsStream::new(socket, session.expect("ring has the cipher"), &[], room);
    let mut data = Vec::new();
    let mut bytes = vec![0; room];
    loop {
        let mut buffer = ReadBuf::new(&mut bytes);
        let context = &mut Context::from_waker(Waker::noop());
        match Pin::new(&mut stream).poll_read(context, &mut buffer) {
            Poll::Ready(Ok(())) if buffer.filled().is_empty() => return (data, None),
            Poll::Ready(Ok(())) => data.extend(buffer.filled()),
            Poll::Ready(Err(error)) => return (data, Some(error.kind())),
            Poll::Pending => unreachable!("a slice is always ready"),
        }
    }
}

fn fixed_secrets() -> (u64, ConnectionTrafficSecrets) {
    (0, ConnectionTrafficSecrets::Aes256Gcm { key: [1; 32].into(), iv: [2; 12].into() })
}

struct FixedKeys;

impl KeySchedule for FixedKeys {
    fn next_sending(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error> {
        Ok(fixed_secrets())
    }

    fn next_receiving(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error> {
        Ok(fixed_secrets())
    }

    fn store_ticket(&mut self, _: &[u8]) -> Result<(), Error> {
        Ok(())
    }
}
