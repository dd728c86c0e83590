//! Limits the memory of requests whose senders are not authenticated yet (INV-FAB-4). A signature
//! covers the first message, so that message has to be read before the sender is known.
//!
//! ```text
//! headers checked --> waiting, bytes counted here --> signature valid --> under the peers' limits
//!                        | evicted by newer messages, or timed out
//!                        v
//!                     refused
//! ```
//!
//! A peer sends its message at once, while an attacker may hold one back. When a limit is exceeded,
//! the message that has waited longest is evicted. A peer's message is therefore evicted only if
//! newer messages use up the limit on bytes or on messages while it is in transit.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_types::ErrorClass;
use http_body::Body;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::Status;

use crate::{
    settings,
    wire::{fault::refusal, frame::MessageReader},
};

/// The limits on a method's first message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FirstMessageLimits {
    /// The most bytes, without the header.
    pub bytes_max: usize,
    /// The longest time to wait for the whole message.
    pub time_max: Duration,
}

/// The first messages that are being read, under common limits.
#[derive(Debug, Clone, Default)]
pub(crate) struct FirstMessages(Arc<Mutex<WaitingMessages>>);

#[derive(Debug, Default)]
struct WaitingMessages {
    /// The messages in the order of their arrival.
    messages: BTreeMap<u64, HeldMessage>,
    bytes: usize,
    next: u64,
}

#[derive(Debug)]
struct HeldMessage {
    bytes: usize,
    /// Notified when the message is evicted.
    leave: Arc<Notify>,
}

impl WaitingMessages {
    fn enter(&mut self) -> (u64, Arc<Notify>) {
        let (number, leave) = (self.next, Arc::new(Notify::new()));
        self.next += 1;
        self.messages.insert(number, HeldMessage { bytes: 0, leave: leave.clone() });
        self.make_room();
        (number, leave)
    }

    /// Reserves `bytes` more for a message. Returns false if the message was evicted.
    fn hold(&mut self, number: u64, bytes: usize) -> bool {
        let Some(held) = self.messages.get_mut(&number) else { return false };
        held.bytes += bytes;
        self.bytes += bytes;
        self.make_room();
        self.messages.contains_key(&number)
    }

    fn leave(&mut self, number: u64) {
        self.bytes -= self.messages.remove(&number).map_or(0, |held| held.bytes);
    }

    fn make_room(&mut self) {
        while self.messages.len() > settings::FIRST_MESSAGES_MAX
            || self.bytes > settings::FIRST_MESSAGE_BYTES_MAX
        {
            let Some((_, longest)) = self.messages.pop_first() else { return };
            self.bytes -= longest.bytes;
            longest.leave.notify_one();
        }
    }
}

/// A guard whose drop removes a message from the waiting messages.
struct MessageSlot<'a>(&'a FirstMessages, u64);

impl Drop for MessageSlot<'_> {
    fn drop(&mut self) {
        self.0.0.lock().leave(self.1);
    }
}

impl FirstMessages {
    /// Reads the first message of a call or stream, with its header.
    ///
    /// # Errors
    /// When the stream fails, or the message is malformed, too long, too slow or evicted.
    pub async fn read<B>(
        &self,
        messages: &mut MessageReader<B>,
        allowed: FirstMessageLimits,
    ) -> Result<Bytes, Status>
    where
        B: Body<Data = Bytes> + Unpin,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (number, leave) = self.0.lock().enter();
        let _place = MessageSlot(self, number);
        let crowded = || {
            let why = "too many calls are waiting for authentication; this one had waited longest";
            refusal(ErrorClass::Overloaded, why)
        };
        let hold = |bytes| match self.0.lock().hold(number, bytes) {
            true => Ok(()),
            false => Err(crowded()),
        };
        tokio::select! {
            message = messages.opening(allowed.bytes_max, hold) => message,
            () = leave.notified() => Err(crowded()),
            () = tokio::time::sleep(allowed.time_max) => {
                let why = format!("the first message did not arrive within {:?}", allowed.time_max);
                Err(refusal(ErrorClass::TimedOut, why))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Waiting messages are limited in number and in bytes, and the newest one is always admitted.
    #[test]
    fn who_waits_longest_makes_room() {
        let mut waiting = WaitingMessages::default();
        let (first, _) = waiting.enter();
        assert!(waiting.hold(first, 5));
        for _ in 0..settings::FIRST_MESSAGES_MAX {
            let (next, _) = waiting.enter();
            assert!(waiting.hold(next, 1));
        }
        assert!(!waiting.hold(first, 1), "it had to go");
        assert_eq!(waiting.messages.len(), settings::FIRST_MESSAGES_MAX);
        assert_eq!(waiting.bytes, settings::FIRST_MESSAGES_MAX);
        let (large, _) = waiting.enter();
        assert!(waiting.hold(large, settings::FIRST_MESSAGE_BYTES_MAX));
        assert_eq!(waiting.messages.len(), 1);
        let (small, _) = waiting.enter();
        assert!(waiting.hold(small, 1) && !waiting.hold(large, 1));
        waiting.leave(large);
        waiting.leave(small);
        assert_eq!((waiting.messages.len(), waiting.bytes), (0, 0));
    }
}
