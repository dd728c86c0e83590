//! Keeps a worker thread's most recently freed blocks for its next allocations.
//!
//! mimalloc hands out all free blocks of a page before it reuses one that was just freed. A small
//! request then waits for memory in many of its allocations, because those blocks have left the
//! processor's cache. Here the last block in is the first out.
//!
//! Sizes are rounded up to a *class*: multiples of 16 up to 128, and then four classes for each
//! doubling. mimalloc rounds in the same way, so only blocks of 8 bytes grow.
#![allow(unsafe_code)]

use std::{cell::Cell, ptr};

use libmimalloc_sys::mi_free;

/// Larger blocks are not kept.
const BLOCK_BYTES_MAX: usize = 16 << 10;

/// What a thread keeps of one class, so about 1 MiB of all.
const CLASS_BYTES_MAX: usize = 32 << 10;

const CLASSES: usize = 36;

/// The free blocks of one class. Each begins with the address of the next.
struct FreeList {
    first: Cell<*mut u8>,
    /// How many more blocks it takes. This is 0 while the thread's cache is closed.
    room: Cell<usize>,
}

thread_local! {
    static LISTS: [FreeList; CLASSES] = const {
        [const { FreeList { first: Cell::new(ptr::null_mut()), room: Cell::new(0) } }; CLASSES]
    };
}

/// A class of block sizes.
#[derive(Clone, Copy)]
pub(super) struct SizeClass(usize);

impl SizeClass {
    /// `None` if such blocks are not kept.
    #[inline]
    pub(super) fn of(size: usize) -> Option<Self> {
        let units = size.wrapping_sub(1) / 16;
        let shift = (units | 4).ilog2() - 2;
        (units < BLOCK_BYTES_MAX / 16).then(|| Self(4 * shift as usize + (units >> shift)))
    }

    /// The size that every block of this class must have.
    #[inline]
    pub(super) const fn bytes(self) -> usize {
        let shift = (self.0 / 4).saturating_sub(1);
        (16 * (self.0 - 4 * shift + 1)) << shift
    }

    /// The block that this thread has kept last.
    #[inline]
    pub(super) fn take(self) -> Option<*mut u8> {
        LISTS.with(|lists| {
            let list = lists.get(self.0)?;
            let block = Some(list.first.get()).filter(|block| !block.is_null())?;
            // SAFETY: `keep` has written this address, and nobody has used the block since.
            list.first.set(unsafe { block.cast::<*mut u8>().read_unaligned() });
            list.room.set(list.room.get() + 1);
            Some(block)
        })
    }

    /// Keeps a block if there is room, and otherwise frees it.
    ///
    /// # Safety
    /// mimalloc must have returned `block` for [`Self::bytes`], and the caller must give it up.
    #[inline]
    pub(super) unsafe fn keep(self, block: *mut u8) {
        LISTS.with(|lists| match lists.get(self.0).filter(|list| list.room.get() > 0) {
            Some(list) => {
                // SAFETY: the block is ours, and has at least 16 bytes.
                unsafe { block.cast::<*mut u8>().write_unaligned(list.first.replace(block)) };
                list.room.set(list.room.get() - 1);
            }
            // SAFETY: the caller's promise.
            None => unsafe { mi_free(block.cast()) },
        });
    }
}

/// Frees the blocks that this thread has kept, and lets it keep new ones. The thread must call
/// [`close`] before it ends.
pub(super) fn reopen() {
    drain(|class| CLASS_BYTES_MAX / class.bytes());
}

/// Frees the blocks that this thread has kept. It keeps no more.
pub(super) fn close() {
    drain(|_| 0);
}

fn drain(room: impl Fn(SizeClass) -> usize) {
    for class in (0..CLASSES).map(SizeClass) {
        while let Some(block) = class.take() {
            // SAFETY: only blocks of mimalloc are kept, and this one has left its list.
            unsafe { mi_free(block.cast()) };
        }
        LISTS.with(|lists| lists[class.0].room.set(room(class)));
    }
}

#[cfg(test)]
mod tests {
    use libmimalloc_sys::mi_malloc;

    use super::*;

    #[test]
    fn each_size_has_the_smallest_class_that_fits() {
        for size in 1..=BLOCK_BYTES_MAX {
            let smallest = (0..CLASSES).find(|class| SizeClass(*class).bytes() >= size);
            assert_eq!(SizeClass::of(size).map(|class| class.0), smallest, "{size}");
        }
        assert_eq!(SizeClass(CLASSES - 1).bytes(), BLOCK_BYTES_MAX);
        assert!(SizeClass::of(BLOCK_BYTES_MAX + 1).is_none());
    }

    #[test]
    fn an_open_cache_returns_its_newest_blocks_up_to_its_limit() {
        let class = SizeClass::of(BLOCK_BYTES_MAX).unwrap();
        let keep_three = || {
            // SAFETY: the blocks have the class's size, and are given up.
            let blocks = [(); 3].map(|()| unsafe { mi_malloc(class.bytes()) }.cast::<u8>());
            // SAFETY: as above.
            blocks.iter().for_each(|block| unsafe { class.keep(*block) });
            blocks
        };
        reopen();
        let blocks = keep_three();
        assert_eq!([(); 3].map(|()| class.take()), [Some(blocks[1]), Some(blocks[0]), None]);
        keep_three();
        close();
        keep_three();
        assert_eq!(class.take(), None);
    }
}
