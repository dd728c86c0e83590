//! The bytes of an upload, in order: first those that are replayed, then the rest from the client.

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_engine_api::{StoreError, api::ByteStream};

use super::intake::Intake;

/// The bytes that an upload has not taken yet.
pub(super) struct UploadSource<'s, 'a> {
    /// Bytes that were received earlier: from memory, or read back from the drives.
    replay: Option<ByteStream>,
    /// Whether `replay` reads from the drives, and so needs memory.
    reads_back: bool,
    client: Option<&'s mut Intake<'a>>,
    has_client_ended: bool,
}

impl<'s, 'a> UploadSource<'s, 'a> {
    /// `replay`, followed by what `client` still sends.
    pub(super) fn new(replay: ByteStream, client: Option<&'s mut Intake<'a>>) -> Self {
        Self { replay: Some(replay), reads_back: false, has_client_ended: client.is_none(), client }
    }

    /// The next bytes, or `None` at the end. Safe to cancel.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        if let Some(replay) = &mut self.replay {
            let mut charged = self.client.as_mut().filter(|_| self.reads_back);
            if let Some(client) = &mut charged {
                client.cover_stripe().await?;
            }
            if let Some(chunk) = replay.next().await.transpose()? {
                if let Some(client) = charged {
                    client.note_read_back(chunk.len());
                }
                return Ok(Some(chunk));
            }
            self.replay = None;
        }
        let (Some(client), false) = (&mut self.client, self.has_client_ended) else {
            return Ok(None);
        };
        let chunk = client.next().await?;
        self.has_client_ended = chunk.is_none();
        Ok(chunk)
    }

    /// Whether all bytes were taken.
    pub(super) const fn has_ended(&self) -> bool {
        self.replay.is_none() && self.has_client_ended
    }

    /// Releases the memory that was reserved for `bytes` bytes, once they are encoded.
    pub(super) fn release(&mut self, bytes: usize) {
        if let Some(client) = &mut self.client {
            client.release(bytes);
        }
    }

    /// Restarts at the first byte if all that the client sent is still in memory.
    pub(super) fn rewind_from_memory(&mut self) -> bool {
        let Some(kept) = self.client.as_ref().and_then(|client| client.kept()) else {
            return false;
        };
        self.replay = Some(stream_of(kept.pieces.clone()));
        true
    }

    /// Restarts at the first byte. `taken` yields the bytes that were taken so far.
    pub(super) fn rewind(&mut self, taken: ByteStream) {
        self.reads_back = true;
        self.replay = Some(match self.replay.take() {
            Some(rest) => taken.chain(rest).boxed(),
            None => taken,
        });
    }
}

/// Bytes in memory as a stream.
pub(super) fn stream_of(pieces: Vec<Bytes>) -> ByteStream {
    stream::iter(pieces).map(Ok).boxed()
}
