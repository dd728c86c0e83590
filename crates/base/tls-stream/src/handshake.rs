//! Runs rustls's handshake on a socket, and takes over its keys.

use std::{io, sync::Arc};

use bytes::BytesMut;
use rustls::{
    ClientConfig, CommonState, ConnectionTrafficSecrets, ContentType, Error, ExtractedSecrets,
    InvalidMessage, ServerConfig, SupportedCipherSuite,
    client::{ClientConnectionData, UnbufferedClientConnection},
    kernel::KernelConnection,
    pki_types::ServerName,
    server::{ServerConnectionData, UnbufferedServerConnection},
    unbuffered::{ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus},
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::{
    record::{record_bytes, unexpected},
    session::{KeySchedule, TlsSession},
    stream::{TlsStream, invalid_data},
};

/// The room for one read, which is enough for the usual flight of messages.
const READ_BYTES: usize = 4 << 10;

/// The most bytes of records that rustls may need at once: twice its longest message.
const OFFERED_BYTES_MAX: usize = 128 << 10;

/// The server's end of handshakes.
#[derive(Clone)]
pub struct TlsAcceptor(Arc<ServerConfig>);

impl From<Arc<ServerConfig>> for TlsAcceptor {
    fn from(mut config: Arc<ServerConfig>) -> Self {
        Arc::make_mut(&mut config).enable_secret_extraction = true;
        Self(config)
    }
}

impl TlsAcceptor {
    /// Accepts a client. The stream encrypts about `write_bytes` for each write to the socket.
    ///
    /// # Errors
    /// Those of the socket, and those of TLS as [`TlsStream`] returns them.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        socket: S,
        write_bytes: usize,
    ) -> io::Result<TlsStream<S>> {
        let end = UnbufferedServerConnection::new(self.0.clone()).map_err(invalid_data)?;
        shake_hands(Box::new(end), socket, write_bytes).await
    }
}

/// Connects to the server `name`. The stream encrypts about `write_bytes` for each write to the
/// socket.
///
/// # Errors
/// Those of the socket, and those of TLS as [`TlsStream`] returns them.
pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    mut config: Arc<ClientConfig>,
    name: ServerName<'static>,
    socket: S,
    write_bytes: usize,
) -> io::Result<TlsStream<S>> {
    Arc::make_mut(&mut config).enable_secret_extraction = true;
    let end = UnbufferedClientConnection::new(config, name).map_err(invalid_data)?;
    shake_hands(Box::new(end), socket, write_bytes).await
}

/// rustls gets one record at a time, so it never sees the data that follows the last message.
async fn shake_hands<S: AsyncRead + AsyncWrite + Unpin>(
    mut end: Box<dyn Handshaker>,
    mut socket: S,
    write_bytes: usize,
) -> io::Result<TlsStream<S>> {
    assert!(write_bytes > 0, "a write must make progress");
    let mut received = BytesMut::new();
    let mut offered = Vec::new();
    let mut outgoing = Vec::new();
    loop {
        let advanced = advance(&mut *end, &mut offered, &mut outgoing);
        let sent = send(&mut socket, &mut outgoing).await;
        advanced.map_err(invalid_data)?;
        sent?;
        if !end.state().is_handshaking() {
            break;
        }
        offered.extend_from_slice(&read_record(&mut socket, &mut received).await?);
        if offered.len() > OFFERED_BYTES_MAX {
            return Err(invalid_data(InvalidMessage::HandshakePayloadTooLarge.into()));
        }
    }
    if !offered.is_empty() {
        return Err(invalid_data(unexpected(ContentType::Handshake)));
    }
    let session = end.into_session().map_err(invalid_data)?;
    Ok(TlsStream::new(socket, session, &received, write_bytes))
}

/// Lets rustls process what was offered. After an error, `outgoing` has its alert.
fn advance(
    end: &mut dyn Handshaker,
    offered: &mut Vec<u8>,
    outgoing: &mut Vec<u8>,
) -> Result<(), Error> {
    loop {
        match end.step(offered, outgoing) {
            Ok(HandshakeStep::Continue) => {}
            Ok(HandshakeStep::Wait) => return Ok(()),
            Err(error) => {
                while end.state().wants_write() && end.step(offered, outgoing).is_ok() {}
                return Err(error);
            }
        }
    }
}

async fn send(socket: &mut (impl AsyncWrite + Unpin), outgoing: &mut Vec<u8>) -> io::Result<()> {
    socket.write_all(&std::mem::take(outgoing)).await?;
    socket.flush().await
}

async fn read_record(
    socket: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
) -> io::Result<BytesMut> {
    loop {
        let length = record_bytes(received).map_err(invalid_data)?;
        if let Some(length) = length.filter(|&length| length <= received.len()) {
            return Ok(received.split_to(length));
        }
        received.reserve(READ_BYTES);
        if socket.read_buf(received).await? == 0 {
            let message = "the peer closed the connection during the TLS handshake";
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, message));
        }
    }
}

enum HandshakeStep {
    Continue,
    /// The handshake is complete, or needs another record.
    Wait,
}

/// A client or a server during its handshake. rustls has no common trait for them.
trait Handshaker: Send {
    fn state(&self) -> &CommonState;

    /// Removes the bytes that rustls has finished with from `offered`.
    fn step(&mut self, offered: &mut Vec<u8>, out: &mut Vec<u8>) -> Result<HandshakeStep, Error>;

    fn into_session(self: Box<Self>) -> Result<TlsSession, Error>;
}

macro_rules! implement_end {
    ($connection:ty, $data:ty, $store_ticket:expr) => {
        impl Handshaker for $connection {
            fn state(&self) -> &CommonState {
                self
            }

            fn step(
                &mut self,
                offered: &mut Vec<u8>,
                out: &mut Vec<u8>,
            ) -> Result<HandshakeStep, Error> {
                let UnbufferedStatus { discard, state } = self.process_tls_records(offered);
                let step = state.and_then(|state| handle(state, out));
                offered.drain(..discard);
                step
            }

            fn into_session(self: Box<Self>) -> Result<TlsSession, Error> {
                let (secrets, schedule) = self.dangerous_into_kernel_connection()?;
                new_session(secrets, schedule)
            }
        }

        impl KeySchedule for KernelConnection<$data> {
            fn next_sending(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error> {
                self.update_tx_secret()
            }

            fn next_receiving(&mut self) -> Result<(u64, ConnectionTrafficSecrets), Error> {
                self.update_rx_secret()
            }

            fn store_ticket(&mut self, ticket: &[u8]) -> Result<(), Error> {
                $store_ticket(self, ticket)
            }
        }
    };
}

implement_end!(UnbufferedClientConnection, ClientConnectionData, Self::handle_new_session_ticket);
implement_end!(UnbufferedServerConnection, ServerConnectionData, refuse_ticket);

fn refuse_ticket(_: &KernelConnection<ServerConnectionData>, _: &[u8]) -> Result<(), Error> {
    Err(unexpected(ContentType::Handshake))
}

fn handle<D>(state: ConnectionState<'_, '_, D>, out: &mut Vec<u8>) -> Result<HandshakeStep, Error> {
    match state {
        ConnectionState::EncodeTlsData(data) => encode(data, out)?,
        ConnectionState::TransmitTlsData(data) => data.done(),
        ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) => {
            return Ok(HandshakeStep::Wait);
        }
        _ => return Err(Error::HandshakeNotComplete),
    }
    Ok(HandshakeStep::Continue)
}

/// rustls tells a record's length only when it is given too little room.
fn encode<D>(mut data: EncodeTlsData<'_, D>, out: &mut Vec<u8>) -> Result<(), Error> {
    let start = out.len();
    if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
        out.resize(start + size.required_size, 0);
        data.encode(&mut out[start..]).map_err(|error| Error::General(error.to_string()))?;
    }
    Ok(())
}

fn new_session<D: 'static>(
    secrets: ExtractedSecrets,
    schedule: KernelConnection<D>,
) -> Result<TlsSession, Error>
where
    KernelConnection<D>: KeySchedule,
{
    let records_per_key_max = match schedule.negotiated_cipher_suite() {
        SupportedCipherSuite::Tls12(suite) => suite.common.confidentiality_limit,
        SupportedCipherSuite::Tls13(suite) => suite.common.confidentiality_limit,
    };
    TlsSession::new(schedule.protocol_version(), secrets, Box::new(schedule), records_per_key_max)
}
