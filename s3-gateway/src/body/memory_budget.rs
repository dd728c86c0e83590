//! A shared memory budget for request data that must be buffered before it can be processed. This
//! data includes XML bodies, and the received part of HTTP/2 uploads that wait for admission.
//! Without the budget, a thousand requests could each buffer as much as one request may.
//!
//! Bytes are charged as they arrive to a *holder*: one user, or all anonymous clients together.
//! However many requests a holder sends, part of the budget stays free for others.

use std::{collections::HashMap, sync::Arc};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use holdfast_engine_api::StoreError;
use parking_lot::Mutex;

/// The holder that all anonymous clients share.
pub(crate) const ANONYMOUS_CLIENTS: &str = "";

/// A reservation fails if its holder would then have more than this many times the free bytes. A
/// single holder can thus use three quarters of the budget, and two can use three sevenths each.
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

/// One request's share of a budget, which is released on drop.
pub(crate) struct HeldBytes {
    budget: MemoryBudget,
    holder: Arc<str>,
    bytes: usize,
}

impl MemoryBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, taken: Arc::default() }
    }

    /// An empty reservation that is charged to `holder`.
    pub(crate) fn account(&self, holder: Arc<str>) -> HeldBytes {
        HeldBytes { budget: self.clone(), holder, bytes: 0 }
    }
}

impl HeldBytes {
    /// The holder that is charged.
    pub(crate) fn holder(&self) -> &Arc<str> {
        &self.holder
    }

    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// `Overloaded` if too little of the budget would remain for other holders.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), StoreError> {
        let mut taken = self.budget.taken.lock();
        let all = taken.bytes.saturating_add(bytes);
        let own = taken.by.get(&self.holder).copied().unwrap_or_default().saturating_add(bytes);
        if own > self.budget.bytes_max.saturating_sub(all).saturating_mul(SHARE) {
            let message = "too much request data is buffered on this node; retry later";
            return Err(holdfast_engine_api::waits::limit_reached(message.to_owned()));
        }
        taken.bytes = all;
        taken.by.insert(self.holder.clone(), own);
        self.bytes += bytes;
        Ok(())
    }

    /// Like [`Self::grow`], for work that must be possible however small the budget is. The
    /// reservation is capped at the limit for one holder, so larger work succeeds if it runs alone.
    ///
    /// # Errors
    /// As [`Self::grow`].
    pub(crate) fn grow_capped(&mut self, bytes: usize) -> Result<(), StoreError> {
        let most = self.budget.bytes_max / (SHARE + 1) * SHARE;
        self.grow(bytes.min(most.saturating_sub(self.bytes)))
    }

    /// Reads a whole body, and reserves `copies` times its length. Returns `None` if the body is
    /// longer than `bytes_max`.
    ///
    /// # Errors
    /// An error of the body, or of [`Self::grow`].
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

    /// No holder gets the whole budget, even over many requests, and released bytes can be reserved
    /// again.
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
        assert!(alone.grow_capped(1 << 30).is_ok() && greedy().bytes == 0);
    }
}
