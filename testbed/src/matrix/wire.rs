//! What a coordinator and a load machine say to each other: JSON messages, each after its length.

use std::io::ErrorKind;

use anyhow::{Context as _, Result, bail};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf,
};

use super::job::{Job, Outcome};

/// Both sides must speak the same one: raise it with every change of a message.
pub const VERSION: u32 = 2;

/// Bytes of a message at most. The largest are a job with a bundle of authorities (1 MiB) and an outcome: two
/// histograms of 23,000 pairs, some 20 bytes each.
const MESSAGE_BYTES_MAX: u32 = 4 << 20;

/// What a coordinator wants.
#[derive(Serialize, Deserialize)]
pub enum Order {
    /// Tell the time of your clock.
    Clock,
    /// Get ready for this work.
    Prepare(Box<Job>),
    /// Begin it when your clock says so.
    Begin {
        /// Microseconds of the load machine's clock.
        at_micros: u64,
    },
}

/// What a load machine answers.
#[derive(Serialize, Deserialize)]
pub enum Reply {
    /// The first message.
    Hello {
        /// [`VERSION`].
        version: u32,
        /// The machine's name for itself.
        host: String,
        /// Its processors.
        cores: usize,
    },
    /// Instead of the first message: another coordinator has this machine.
    Busy,
    /// Microseconds of its clock.
    Clock(u64),
    /// The work can begin.
    Ready,
    /// How far the work is.
    Progress {
        /// Objects done.
        objects: u64,
        /// Requests that failed.
        errors: u64,
    },
    /// The work is done.
    Done(Box<Outcome>),
    /// It could not be done.
    Failed(String),
}

/// A connection of any kind.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The sending half of a connection.
pub struct Sender(WriteHalf<Box<dyn Stream>>);

/// The receiving half of a connection.
pub struct Receiver(ReadHalf<Box<dyn Stream>>);

/// Both halves of a connection.
pub fn halves(stream: Box<dyn Stream>) -> (Sender, Receiver) {
    let (reader, writer) = tokio::io::split(stream);
    (Sender(writer), Receiver(reader))
}

impl Sender {
    /// Sends a message.
    pub async fn send<M: Serialize>(&mut self, message: &M) -> Result<()> {
        let bytes = serde_json::to_vec(message)?;
        let length = u32::try_from(bytes.len()).ok().filter(|length| *length <= MESSAGE_BYTES_MAX);
        let length = length.with_context(|| format!("a message of {} bytes", bytes.len()))?;
        self.0.write_all(&length.to_be_bytes()).await?;
        self.0.write_all(&bytes).await?;
        Ok(self.0.flush().await?)
    }
}

impl Receiver {
    /// Waits for a message; `None` when the other side closed the connection between two of them.
    pub async fn receive<M: DeserializeOwned>(&mut self) -> Result<Option<M>> {
        let mut length = [0; 4];
        match self.0.read_exact(&mut length).await {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        };
        let length = u32::from_be_bytes(length);
        if length > MESSAGE_BYTES_MAX {
            bail!("a message of {length} bytes: this is no testbed");
        }
        let mut bytes = vec![0; length as usize];
        self.0.read_exact(&mut bytes).await?;
        let message = serde_json::from_slice(&bytes);
        Ok(Some(message.context("a message of another version of testbed")?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: messages arrive whole, and whoever speaks something else is told apart. Method: two messages and the
    /// end of a connection; then the beginning of an HTTP request, and half a message.
    #[tokio::test]
    async fn messages_arrive_whole() {
        let (near, far) = tokio::io::duplex(7);
        let ((mut sender, _reader), (_writer, mut receiver)) =
            (halves(Box::new(near)), halves(Box::new(far)));
        let sent = tokio::spawn(async move {
            sender.send(&Order::Clock).await.expect("sent");
            sender.send(&Order::Begin { at_micros: 7 }).await.expect("sent");
            sender.0.shutdown().await.expect("closed");
        });
        assert!(matches!(receiver.receive().await, Ok(Some(Order::Clock))));
        assert!(matches!(receiver.receive().await, Ok(Some(Order::Begin { at_micros: 7 }))));
        assert!(matches!(receiver.receive::<Order>().await, Ok(None)));
        sent.await.expect("no panic");

        for odd in [&b"GET / HTTP/1.1\r\n"[..], b"\0\0\0\x09\"Clo", b"\0\0\0\x04\"No\""] {
            let (_, mut receiver) = halves(Box::new(tokio::io::join(odd, tokio::io::sink())));
            assert!(receiver.receive::<Order>().await.is_err(), "{odd:?}");
        }
    }
}
