//! A client's bytes on their way in, and the room in memory that is taken for them.
//!
//! ```text
//!         silent for a moment, and others wait for room
//!  Among all ------------------------------------------> Apart
//!      ^-------------- a stripe is whole -----------------'
//! ```
//!
//! A client that pauses can give nothing back, for its bytes are nowhere else. So it makes way: what came of its next
//! stripe is counted apart, where only such clients take each other's room.
//!
//! Short bodies are kept while there is room for them: one that other writes of its key overtook can be sent once more.

use bytes::Bytes;
use futures::StreamExt;

use crate::{api::BoxBody, error::StoreError};

use super::{
    Bodies,
    admission::{Admission, Length, Permit},
    data::KeptBody,
};

/// What a body needs of the engine's memory.
#[derive(Clone, Copy)]
pub(super) struct BodyRoom {
    pub(super) length: Length,
    /// Bytes that may be in memory while all goes on,
    pub(super) bytes: usize,
    /// and of what is coming in alone: what the client has yet to send of one stripe.
    pub(super) coming: usize,
}

/// A body and its room.
pub(super) struct Intake<'a> {
    body: &'a mut BoxBody,
    bodies: &'a Bodies,
    needs: BodyRoom,
    room: Permit,
    is_apart: bool,
    kept: Option<KeptBody>,
}

impl<'a> Intake<'a> {
    /// Waits for the room that a body needs.
    ///
    /// # Errors
    /// [`StoreError::Overloaded`] when there is none in time.
    pub(super) async fn open(
        bodies: &'a Bodies,
        body: &'a mut BoxBody,
        needs: BodyRoom,
        length: Option<u64>,
    ) -> Result<Self, StoreError> {
        assert!(needs.coming <= needs.bytes, "what comes in is a part of what is in memory");
        let admission = &bodies.admission;
        let room = admission.bytes(needs.length, needs.bytes).await?;
        let streamed = length.filter(|_| needs.length == Length::Long);
        let kept = streamed.and_then(|length| KeptBody::begin(admission, length));
        Ok(Self { body, bodies, needs, room, is_apart: false, kept })
    }

    /// The next bytes, `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        loop {
            let next =
                tokio::time::timeout(self.bodies.drives.knobs.client_pause, self.body.next());
            match next.await {
                Ok(chunk) => {
                    if let (Some(kept), Some(Ok(chunk))) = (&mut self.kept, &chunk) {
                        kept.pieces.push(chunk.clone());
                    }
                    return chunk.transpose();
                }
                Err(_) if !self.is_apart && self.admission().is_contested(&self.room) => {
                    self.kept = None;
                    self.room = self.admission().apart(self.needs.coming)?;
                    self.is_apart = true;
                }
                Err(_) => {}
            }
        }
    }

    /// All that came so far, if it is kept.
    pub(super) const fn kept(&self) -> Option<&KeptBody> {
        self.kept.as_ref()
    }

    /// All that came, if it was kept.
    pub(super) fn take_kept(&mut self) -> Option<KeptBody> {
        self.kept.take()
    }

    /// Takes the whole room again, for bytes that are worked on now. Nothing is held that others in the line wait for.
    pub(super) async fn resume(&mut self) {
        if self.is_apart {
            self.room = self.admission().bytes_in_turn(self.needs.length, self.needs.bytes).await;
            self.is_apart = false;
        }
    }

    /// The room, for what goes on when all bytes have come.
    pub(super) async fn into_room(mut self) -> Permit {
        self.resume().await;
        self.room
    }

    fn admission(&self) -> &Admission {
        &self.bodies.admission
    }
}
