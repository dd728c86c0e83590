//! A *call*: a batch of requests to the drives of another node. A large batch is sent as several
//! messages, one after the other, and the reply to each message may arrive in parts.

use std::time::Duration;

use holdfast_drive_api::{DriveRequest, node::AnswerPart};
use holdfast_proto::v1;
use holdfast_types::DriveId;

use crate::wire::{self, fault::CallFault};

use super::{
    RemoteNode,
    exchange::{PartialReply, RemainingReply},
    fitting,
};

/// A call in progress.
pub(crate) struct CallInProgress {
    node: RemoteNode,
    deadline: Duration,
    /// The monotonic time at which the call began.
    begun: Option<u64>,
    batch: Vec<(DriveId, DriveRequest)>,
    /// Requests before this index have their results.
    done: usize,
    /// The message in flight, with the requests from `done` on.
    message: Option<MessageInProgress>,
}

/// A message whose reply is incomplete.
struct MessageInProgress {
    /// For each request, whether its result is still missing.
    waiting: Vec<bool>,
    more: RemainingReply,
}

impl CallInProgress {
    /// Creates the call, but sends nothing yet.
    pub const fn new(
        node: RemoteNode,
        deadline: Duration,
        batch: Vec<(DriveId, DriveRequest)>,
    ) -> Self {
        Self { node, deadline, begun: None, batch, done: 0, message: None }
    }

    /// The next results; `None` once every request has one.
    pub async fn next(mut self) -> Option<(AnswerPart, Self)> {
        while self.done < self.batch.len() {
            let part = self.receive_part().await;
            if !part.is_empty() {
                return Some((part, self));
            }
        }
        None
    }

    /// Sends the next message, or receives the next part of the reply to the last one.
    async fn receive_part(&mut self) -> AnswerPart {
        let left = self.left();
        let (waiting, said) = match self.message.take() {
            Some(MessageInProgress { waiting, more }) => {
                (waiting, tokio::time::timeout(left, more.next()).await)
            }
            None => {
                let piece = &self.batch[self.done..];
                let piece = &piece[..fitting(piece)];
                let said = tokio::time::timeout(left, self.node.exchange(left, piece)).await;
                (vec![true; piece.len()], said)
            }
        };
        let late = || CallFault::Lost(format!("no response within {:?}", self.deadline));
        self.take(waiting, said.unwrap_or_else(|_| Err(late())))
    }

    /// The time that is left until the deadline.
    fn left(&mut self) -> Duration {
        let now = self.node.config.clock.monotonic_micros();
        let spent = now.saturating_sub(*self.begun.get_or_insert(now));
        self.deadline.saturating_sub(Duration::from_micros(spent))
    }

    /// Extracts the results from a part of a reply. After the last part, requests that still have
    /// no result get an error.
    fn take(
        &mut self,
        mut waiting: Vec<bool>,
        said: Result<PartialReply, CallFault>,
    ) -> AnswerPart {
        let first = self.done;
        let mut part = Vec::new();
        let (more, mut fault) = match said {
            Ok(PartialReply { reply, more }) => match read(reply, &mut waiting, first, &mut part) {
                Ok(()) => (more, None),
                Err(fault) => (None, Some(fault)),
            },
            Err(fault) => (None, Some(fault)),
        };
        if let Some(more) = more {
            self.message = Some(MessageInProgress { waiting, more });
            return part;
        }
        self.done += waiting.len();
        for (at, _) in waiting.into_iter().enumerate().filter(|(_, waits)| *waits) {
            let fault = fault
                .get_or_insert_with(|| CallFault::Lost("it left requests unanswered".to_owned()));
            let drive = self.batch[first + at].0;
            part.push((first + at, Err(fault.error(&self.node.config.url, drive))));
        }
        part
    }
}

/// Decodes the results of a reply into `part`. A result for a request that is not `waiting` is an
/// error.
fn read(
    reply: v1::CallReply,
    waiting: &mut [bool],
    first: usize,
    part: &mut AnswerPart,
) -> Result<(), CallFault> {
    let v1::CallReply { results, places, packed, shards, .. } = reply;
    let packed = wire::packed_reply::read_replies(&packed, shards);
    let packed = packed.map_err(|e| CallFault::Lost(format!("decode results: {e}")))?;
    let count = results.len() + packed.len();
    let expected = if places.is_empty() { waiting.len() } else { places.len() };
    if count != expected {
        let what = format!("{count} results for {expected} requests");
        return Err(CallFault::Lost(what));
    }
    part.reserve(count);
    let packed = packed.into_iter().map(|reply| Ok(Ok(reply)));
    for (at, result) in results.into_iter().map(wire::read_result).chain(packed).enumerate() {
        let at = places.get(at).map_or(at, |place| *place as usize);
        let result = result.map_err(|e| CallFault::Lost(e.to_string()))?;
        let is_awaited = waiting.get_mut(at).is_some_and(std::mem::take);
        if !is_awaited {
            return Err(CallFault::Lost("unexpected result".to_owned()));
        }
        part.push((first + at, result));
    }
    Ok(())
}
