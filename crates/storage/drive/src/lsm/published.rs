//! [`PublishedBase`]: the base and its generation, for threads that do not hold the drive's lock.
//!
//! The *base* is the layer below the memtables: the sorted runs and the index. Its *generation* is
//! a number that rises when a flushed memtable becomes part of it, or the corrupt ranges change.

use std::sync::Arc;

use parking_lot::RwLock;

use crate::lsm::base::Base;

/// The base of a drive. It is absent while the base is empty, and after the drive is closed.
#[derive(Clone, Default)]
pub(crate) struct PublishedBase(Arc<RwLock<Option<(Arc<dyn Base>, u64)>>>);

impl PublishedBase {
    /// Calls `search` with the base and its generation, without waiting. Returns `None` if the base
    /// is absent or is being replaced.
    pub(crate) fn with<T>(&self, search: impl FnOnce(&dyn Base, u64) -> T) -> Option<T> {
        let published = self.0.try_read()?;
        let (base, generation) = published.as_ref()?;
        Some(search(&**base, *generation))
    }
}

/// The drive's end of a [`PublishedBase`]. Dropping it withdraws the base, so that readers never
/// keep the files of a closed drive open.
#[derive(Default)]
pub(crate) struct BasePublisher(PublishedBase);

impl BasePublisher {
    /// Starts a generation. `base` must already have the content of that generation.
    pub(crate) fn publish(&self, base: &Arc<dyn Base>, generation: u64) {
        let published = (!base.is_empty()).then(|| (base.clone(), generation));
        *self.0.0.write() = published;
    }

    pub(crate) fn subscribe(&self) -> PublishedBase {
        self.0.clone()
    }
}

impl Drop for BasePublisher {
    fn drop(&mut self) {
        *self.0.0.write() = None;
    }
}
