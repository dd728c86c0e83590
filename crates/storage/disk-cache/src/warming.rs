//! Warms the cache at an operator's request: pins files, and verifies and stores their blocks.
//!
//! A *pin* is a named group of files that are safe from eviction and expiry.
//!
//! [`DiskCache::verify`] and [`DiskCache::store`] wait for the disk, and are not dropped when the
//! write queue is full. They run on the writer threads, so the reader threads stay free for
//! clients. Each call runs after the writes that are already queued for its file.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use holdfast_types::amount::show_bytes;
use tokio::sync::oneshot;

use crate::{
    DiskCache,
    index::PinnedFiles,
    layout::{CachedBody, StripeBlocks},
    state::{ChangeReply, DiskCacheState, Evictable, FileAction},
};

/// While a call waits, it checks this often whether the cache can work at all.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// A call gives up after two minutes, in which even a slow disk has worked off a full queue.
const CHECKS_MAX: u32 = 600;

impl DiskCache {
    /// Makes `bodies` the content of the pin `name`. Their files, present or not, are then safe
    /// from eviction and expiry, unless other programs leave the disk no space for them.
    ///
    /// # Errors
    /// If the files do not fit beside the other pins. The pin then keeps only the files that are in
    /// both its old and its new content.
    pub fn pin(&self, name: &str, bodies: &[CachedBody]) -> Result<(), String> {
        let files = files_of(bodies);
        // Pins are only in memory. Pinned files are marked as recently read, which protects them if
        // a restart loses the pins.
        let recent_micros = {
            let state = self.state.lock();
            state.expiry_cutoff_micros().midpoint(state.clock.wall_micros())
        };
        self.touch_older(&files, recent_micros);
        let mut state = self.state.lock();
        state.index.set_pin(name, files).map_err(|bytes| shortage(bytes, &state))
    }

    /// Releases the pins whose names are not wanted.
    pub fn retain_pins(&self, is_wanted: impl Fn(&str) -> bool) {
        self.state.lock().index.retain_pins(is_wanted);
    }

    /// Allows eviction. It is paused when the cache starts, because the pins are not known yet.
    pub fn resume_eviction(&self) {
        self.state.lock().evictions_resume_at = 0;
    }

    /// Makes the files of `bodies` the last to be evicted, so that storing the missing parts of
    /// `bodies` does not evict the parts that are cached already.
    ///
    /// # Errors
    /// If they do not fit beside the pins.
    pub fn prepare_for(&self, bodies: &[CachedBody]) -> Result<(), String> {
        let files = files_of(bodies);
        {
            let state = self.state.lock();
            state.index.check_fit(&files).map_err(|bytes| shortage(bytes, &state))?;
        }
        self.touch_older(&files, u64::MAX);
        Ok(())
    }

    /// Waits until the whole files leave space for `bodies` and the pins. Their owner evicts them
    /// in its own time, so writes would otherwise fail, or evict each other, until then.
    ///
    /// # Errors
    /// If too many of the whole files are in use.
    pub async fn make_way_for(&self, bodies: &[CachedBody]) -> Result<(), String> {
        let files = files_of(bodies);
        for check in 0..CHECKS_MAX {
            {
                let index = &mut self.state.lock().index;
                if index.whole.bytes == 0 {
                    return Ok(());
                }
                let is_added = |id| !index.is_pinned(id) && !index.whole.ids.contains(&id);
                let added = files.iter().filter(|(id, _)| is_added(**id));
                let added_bytes: u64 = added.map(|(_, bytes)| bytes).sum();
                let block_bytes = added_bytes + index.pinned_block_bytes(&BTreeSet::new());
                if block_bytes == 0 || index.whole.bytes + block_bytes <= index.limit_bytes {
                    return Ok(());
                }
                if check == 0 {
                    index.whole.wanted_bytes = index.whole.wanted_bytes.max(Some(added_bytes));
                } else if index.whole.wanted_bytes.is_none() {
                    break;
                }
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
        Err("it does not fit beside the directories that are in use, or were handed out in the \
             last ten minutes; stop another model, or raise HOLDFAST_CACHE_SIZE"
            .to_owned())
    }

    /// Unread data is deleted after this time.
    #[must_use]
    pub fn expiry(&self) -> Duration {
        self.state.lock().config.expiry
    }

    /// Waits until blocks can be stored. Returns a number that changes whenever the directory is
    /// scanned again. After a scan, [`Self::has_body`] may return `true` for an incomplete body.
    ///
    /// # Errors
    /// If the directory cannot be used, or the disk does not respond.
    pub async fn wait_until_open(&self) -> Result<u64, String> {
        loop {
            {
                let state = self.state.lock();
                state.check_queue()?;
                if state.is_scanned && !state.awaits_pins() {
                    return Ok(state.scans);
                }
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Whether the index has all blocks of a body. A scan assumes that files are complete, so this
    /// is exact only once each stripe was verified or stored.
    #[must_use]
    pub fn has_body(&self, body: CachedBody) -> bool {
        body.files().all(|file| {
            let state = self.state.lock();
            state.index.whole.ids.contains(&file.id) || state.has_written(file.id, file.full_blocks)
        })
    }

    /// Reads blocks from the disk, and returns whether they are intact.
    ///
    /// # Errors
    /// If the directory cannot be used, or the disk does not respond. A failed read gives
    /// `Ok(false)`.
    pub async fn verify(&self, blocks: &StripeBlocks) -> Result<bool, String> {
        let id = blocks.file().id;
        let (reply, replied) = oneshot::channel();
        {
            let mut state = self.state.lock();
            if state.index.whole.ids.contains(&id) {
                return Ok(true);
            }
            if state.index.get(id).is_none_or(|file| file.blocks & blocks.mask() != blocks.mask()) {
                return Ok(false);
            }
            state.check_queue()?;
            state.enqueue(id, FileAction::Verify { blocks: blocks.clone() }, Some(reply));
        }
        Ok(self.wait_for(replied).await?.is_ok())
    }

    /// Writes verified payloads, and evicts unpinned files for them if necessary.
    ///
    /// # Errors
    /// If the cache is not usable or has no space, or if the write fails or times out.
    pub async fn store(&self, blocks: &StripeBlocks, payloads: &[Bytes]) -> Result<(), String> {
        assert_eq!(payloads.len(), blocks.blocks.len(), "each block has a payload");
        let (reply, replied) = oneshot::channel::<Result<(), String>>();
        self.queue_write(blocks, payloads, reply)?;
        self.wait_for(replied).await?.map_err(|error| self.state.lock().describe(&error))
    }

    fn queue_write(
        &self,
        blocks: &StripeBlocks,
        payloads: &[Bytes],
        reply: ChangeReply,
    ) -> Result<(), String> {
        let mut state = self.state.lock();
        state.check_queue()?;
        // A scan assumes that files are complete, so blocks in the index may still need space.
        state.index.forget_blocks(blocks.file().id, blocks.mask());
        if state.is_scanned && state.write(blocks, payloads, Evictable::Any, Some(reply)) {
            return Ok(());
        }
        Err(state.describe("there is no space beside the pinned data"))
    }

    async fn wait_for<T>(&self, mut replied: oneshot::Receiver<T>) -> Result<T, String> {
        for _ in 0..CHECKS_MAX {
            match tokio::time::timeout(CHECK_EVERY, &mut replied).await {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(_)) => break,
                Err(_) => self.state.lock().check_queue()?,
            }
        }
        Err(self.state.lock().describe("the disk does not respond; check it"))
    }

    /// Marks the files that were last read before `than_micros` as read now. The lock is taken
    /// separately for each file, so that clients do not wait for the whole loop.
    fn touch_older(&self, files: &PinnedFiles, than_micros: u64) {
        for id in files.keys() {
            let mut state = self.state.lock();
            if state.index.get(*id).is_some_and(|file| file.read_at_micros < than_micros) {
                state.touch(*id);
            }
        }
    }
}

fn files_of(bodies: &[CachedBody]) -> PinnedFiles {
    bodies.iter().flat_map(|body| body.files()).map(|file| (file.id, file.full_bytes)).collect()
}

fn shortage(needed_bytes: u64, state: &DiskCacheState) -> String {
    let limit_bytes = state.index.limit_bytes;
    if needed_bytes <= limit_bytes {
        return "it does not fit, because it has too many small objects or parts".to_owned();
    }
    let cause = match limit_bytes < state.config.capacity_bytes {
        true => format!(", because {} % of its disk must stay free", state.free_percent),
        false => String::new(),
    };
    format!(
        "it does not fit: it needs {} together with the other pins, and the cache has {}{cause}",
        show_bytes(needed_bytes),
        show_bytes(limit_bytes)
    )
}
