//! One memory budget for what is held of requests before anything can be done with it: XML and the bodies of calls until
//! they are read, and what came of HTTP/2 uploads that wait for their turn. Without a common budget, a thousand requests
//! could each take their own bound.
//!
//! Bytes count when they come, and on whose account they are held. However many requests somebody sends, he leaves room
//! for others.

use std::{collections::HashMap, sync::Arc};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use holdfast_engine_api::StoreError;
use parking_lot::Mutex;

/// The account of all who have no key.
pub(crate) const STRANGERS: &str = "";

/// Nobody holds more than this many times what is left free: one alone has three quarters of the budget, of two each has
/// three sevenths.
const SHARE: usize = 3;

/// The budget, in bytes. Clones share it.
#[derive(Clone)]
pub(crate) struct MemoryBudget {
    bytes_max: usize,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Default)]
struct Taken {
    bytes: usize,
    by: HashMap<Arc<str>, usize>,
}

/// What a request holds of a budget, given back when dropped.
pub(crate) struct HeldBytes {
    budget: MemoryBudget,
    holder: Arc<str>,
    bytes: usize,
}

impl MemoryBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, taken: Arc::default() }
    }

    /// Nothing yet, on the account of `holder`.
    pub(crate) fn account(&self, holder: Arc<str>) -> HeldBytes {
        HeldBytes { budget: self.clone(), holder, bytes: 0 }
    }
}

impl HeldBytes {
    /// On whose account it is.
    pub(crate) fn holder(&self) -> &Arc<str> {
        &self.holder
    }

    /// Holds `bytes` more.
    ///
    /// # Errors
    /// When others would have too little room.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), StoreError> {
        let mut taken = self.budget.taken.lock();
        let all = taken.bytes.saturating_add(bytes);
        let own = taken.by.get(&self.holder).copied().unwrap_or_default().saturating_add(bytes);
        if own > self.budget.bytes_max.saturating_sub(all).saturating_mul(SHARE) {
            return Err(StoreError::Overloaded {
                message: "too much request data is buffered on this node; retry later".to_owned(),
            });
        }
        taken.bytes = all;
        taken.by.insert(self.holder.clone(), own);
        self.bytes += bytes;
        Ok(())
    }

    /// The same for what has to be possible on every node: what needs more than anybody may have goes alone.
    ///
    /// # Errors
    /// As [`Self::grow`].
    pub(crate) fn grow_if_alone(&mut self, bytes: usize) -> Result<(), StoreError> {
        let most = self.budget.bytes_max / (SHARE + 1) * SHARE;
        self.grow(bytes.min(most.saturating_sub(self.bytes)))
    }

    /// Reads a body whole, and holds `copies` times each of its bytes. `None` when it has more than `bytes_max`.
    ///
    /// # Errors
    /// What is wrong with it, or as [`Self::grow`].
    pub(crate) async fn collect(
        &mut self,
        mut body: impl Stream<Item = Result<Bytes, StoreError>> + Unpin,
        bytes_max: usize,
        copies: usize,
    ) -> Result<Option<Bytes>, StoreError> {
        let mut whole = BytesMut::new();
        while let Some(piece) = body.next().await {
            let piece = piece?;
            if whole.len() + piece.len() > bytes_max {
                return Ok(None);
            }
            self.grow(copies * piece.len())?;
            whole.extend_from_slice(&piece);
        }
        Ok(Some(whole.freeze()))
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        let mut taken = self.budget.taken.lock();
        taken.bytes -= self.bytes;
        if let Some(own) = taken.by.get_mut(&self.holder) {
            *own -= self.bytes;
            if *own == 0 {
                taken.by.remove(&self.holder);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: nobody takes all, and what is given back is there again. Method: one who takes what he can get in small
    /// pieces, by many requests; then another.
    #[test]
    fn whoever_holds_much_leaves_room() {
        let budget = MemoryBudget::new(1_000);
        let greedy = || {
            let mut held = budget.account("ann".into());
            while held.bytes < 100 && held.grow(10).is_ok() {}
            held
        };
        let held: Vec<HeldBytes> = (0..100).map(|_| greedy()).collect();
        assert_eq!(budget.taken.lock().bytes, 750);
        let mut other = budget.account("bob".into());
        assert!(other.grow(180).is_ok() && other.grow(10).is_err());
        assert!(budget.account("ann".into()).grow(1).is_err(), "less is free now");
        drop(held);
        assert!(other.grow(500).is_ok());
        drop(other);
        let left = std::mem::take(&mut *budget.taken.lock());
        assert!(left.by.is_empty() && left.bytes == 0);
        let mut alone = budget.account("ann".into());
        assert!(alone.grow_if_alone(1 << 30).is_ok() && greedy().bytes == 0);
    }
}
