//! Receives a piece: a xorb, or a part of Git LFS.

use bytes::{Bytes, BytesMut};
use holdfast_hub_xet::{
    chunk::{self, CHUNK_BYTES_MAX, XetChunk},
    xorb,
};
use holdfast_macros::dyn_async;
use hyper::body::{Body as _, Incoming};
use tokio::sync::mpsc;

use super::{
    body::next_bytes,
    limits::PIECE_BYTES_MAX,
    memory::MemoryLease,
    request::{PushResult, RepoPush},
    space::{self, CountedPushes},
    staging::{BROKEN, StagedWriter, json_of},
};
use crate::response::{HubError, HubResult};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PieceFormat {
    Xorb,
    Plain,
}

/// A piece that is about to arrive.
pub(super) struct NewPiece {
    pub(super) session: String,
    pub(super) name: String,
    pub(super) format: PieceFormat,
}

/// The frames of a request's body, and `None` at its end.
type BodyFrames = mpsc::Receiver<HubResult<Option<Bytes>>>;

/// Stages the body. A task of its own stores it, because a request ends at once if its client
/// leaves, and the chunks that have arrived are worth keeping.
#[dyn_async]
pub(super) async fn receive(
    push: &RepoPush,
    piece: NewPiece,
    body: &mut Incoming,
    memory: MemoryLease,
) -> PushResult<()> {
    let (sender, frames) = mpsc::channel(1);
    let announced = body.size_hint().lower().min(PIECE_BYTES_MAX);
    let push = push.clone();
    let task = tokio::spawn(async move {
        let mut writer = StagedWriter::create(&push, &piece.session, &piece.name).await?;
        let storing = async {
            space::check_quota(&push, announced, CountedPushes::All).await?;
            store(&mut writer, piece.format, frames, memory).await
        };
        let error = match storing.await {
            Ok(None) => return Ok(()),
            Ok(Some(broken)) => broken.into(),
            Err(error) => {
                writer.abort().await;
                error
            }
        };
        if piece.format == PieceFormat::Xorb {
            let _ = StagedWriter::create(&push, &piece.session, BROKEN).await;
        }
        Err(error)
    });
    while let Ok(slot) = sender.reserve().await {
        let frame = next_bytes(body).await;
        let is_last = !matches!(frame, Ok(Some(_)));
        slot.send(frame);
        if is_last {
            break;
        }
    }
    task.await.map_err(HubError::unavailable)?
}

/// Returns why the body has broken off, if the chunks before that were kept.
async fn store(
    writer: &mut StagedWriter<'_>,
    format: PieceFormat,
    mut frames: BodyFrames,
    mut memory: MemoryLease,
) -> PushResult<Option<HubError>> {
    let invalid = |why| HubError::bad_request(format!("the xorb is not valid: {why}"));
    let mut received = BytesMut::new();
    let mut chunks = Vec::new();
    loop {
        let frame = frames.recv().await;
        match frame.unwrap_or_else(|| Err(HubError::unavailable("the client has left"))) {
            Ok(Some(bytes)) => received.extend_from_slice(&bytes),
            Ok(None) => break,
            Err(error) if chunks.is_empty() => return Err(error.into()),
            Err(error) => return writer.finish(&chunks, None).await.map(|()| Some(error)),
        }
        while let Some(content) = take_content(format, &mut received).map_err(invalid)? {
            if format == PieceFormat::Xorb {
                if chunks.len() == xorb::CHUNKS_MAX {
                    return Err(invalid("it has more than 8,192 chunks").into());
                }
                chunks.push(XetChunk::of(&content));
            }
            let needed = writer.pending_bytes() + content.len();
            memory.grow_to(needed).await;
            writer.write(content).await?;
            if writer.pending_bytes() < needed {
                memory.clear();
            }
        }
    }
    let ends = if format == PieceFormat::Plain {
        writer.write(received.freeze()).await?;
        vec![writer.written_bytes as u32]
    } else if chunks.is_empty() || !(received.is_empty() || xorb::is_footer(&received)) {
        return Err(invalid("it ends within a chunk").into());
    } else {
        chunk::ends(&chunks)
    };
    writer.finish(&chunks, Some(json_of(&ends))).await.map(|()| None)
}

/// Takes the next chunk off `received`; `None` if more bytes are needed.
fn take_content(
    format: PieceFormat,
    received: &mut BytesMut,
) -> Result<Option<Bytes>, &'static str> {
    match format {
        PieceFormat::Xorb => Ok(xorb::take_chunk(received)?.map(Bytes::from)),
        PieceFormat::Plain if received.len() < CHUNK_BYTES_MAX => Ok(None),
        PieceFormat::Plain => Ok(Some(received.split_to(CHUNK_BYTES_MAX).freeze())),
    }
}
