//! The process's allocator: mimalloc, called through its fast paths and configured to delay
//! returning memory to the system.
//!
//! glibc's allocator returns memory after each erasure-coded stripe and then requests it again.
//! With that allocator, encoding 1 MiB bodies into 12 data and 4 parity shards costs 0.56
//! CPU-seconds per GB. If the memory is kept, the cost is 0.20.
#![allow(unsafe_code)]

use std::{
    alloc::{GlobalAlloc, Layout},
    cell::Cell,
    ffi::{c_int, c_long, c_void},
    fs::File,
    io::Read as _,
    time::{Duration, Instant},
};

use holdfast_node::system::resources;
use holdfast_trace::Counter;
use libmimalloc_sys::{
    mi_free, mi_malloc, mi_malloc_aligned, mi_realloc, mi_realloc_aligned, mi_zalloc,
    mi_zalloc_aligned,
};

use super::thread_cache::{self, SizeClass};

/// mimalloc gives this alignment to every block of at least this many bytes (`MI_MAX_ALIGN_SIZE`).
const NATURAL_ALIGN: usize = 16;

/// mimalloc 3's `mi_option_purge_delay`: the milliseconds until free memory returns to the system.
const OPTION_PURGE_DELAY: c_int = 15;

/// The purge delay, which keeps memory across pauses of a few seconds in the load. With mimalloc's
/// default of one second, a DELETE of many keys takes four page faults for each key, a tenth of its
/// CPU time.
const PURGE_DELAY_MILLIS: c_long = 10_000;

/// How often each worker thread looks for memory that is due to be returned.
const RELEASE_INTERVAL: Duration = Duration::from_secs(2);

/// Huge pages are turned off below this much memory. They save 6 to 15 % of the CPU time under
/// load, but cost 80 to 170 MiB.
const HUGE_PAGES_MEMORY_MIN: u64 = 4 << 30;

/// Huge pages are turned off if they are larger than this. With base pages of 64 KiB they have
/// 512 MiB, and one touched byte would take that much memory.
const HUGE_PAGE_BYTES_MAX: u64 = 2 << 20;

unsafe extern "C" {
    fn mi_collect(force: bool);
    #[cfg(test)]
    fn mi_usable_size(block: *const c_void) -> usize;
    #[cfg(test)]
    fn mi_option_get(option: c_int) -> c_long;
    fn mi_option_set_default(option: c_int, value: c_long);
}

/// mimalloc. Its aligned calls are used only for unusual alignments, because for most sizes they go
/// through a larger block (20 ns instead of 10 for 48 bytes).
pub struct Allocator;

/// The class of a block that threads may keep.
#[inline]
fn class_of(size: usize, align: usize) -> Option<SizeClass> {
    SizeClass::of(size).filter(|_| align <= NATURAL_ALIGN)
}

/// The size to ask mimalloc's plain calls for. That is at least [`NATURAL_ALIGN`].
#[inline]
fn plain_size(size: usize) -> usize {
    SizeClass::of(size).map_or(size, SizeClass::bytes)
}

// SAFETY: mimalloc returns either null or a block that is valid for `size` bytes until it is freed.
// The block has the requested alignment: by the aligned calls, or by mimalloc's default. Any of its
// calls can free or resize any of its blocks. A block with a class always has that class's size, so
// it can serve any later allocation of the class.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        Counter::Allocations.count(1);
        let (size, align) = (layout.size(), layout.align());
        if let Some(block) = class_of(size, align).and_then(SizeClass::take) {
            return block;
        }
        // SAFETY: these calls accept any size, and any alignment that is a power of two.
        let block = unsafe {
            match align <= NATURAL_ALIGN {
                true => mi_malloc(plain_size(size)),
                false => mi_malloc_aligned(size, align),
            }
        };
        block.cast()
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        Counter::Allocations.count(1);
        let (size, align) = (layout.size(), layout.align());
        // SAFETY: as above.
        let block = unsafe {
            match align <= NATURAL_ALIGN {
                true => mi_zalloc(plain_size(size)),
                false => mi_zalloc_aligned(size, align),
            }
        };
        block.cast()
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller guarantees that this allocator returned `block` for `layout`.
        unsafe {
            match class_of(layout.size(), layout.align()) {
                Some(class) => class.keep(block),
                None => mi_free(block.cast::<c_void>()),
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let align = layout.align();
        if let Some(class) = class_of(size, align) {
            if plain_size(layout.size()) == class.bytes() {
                return block;
            }
            if let Some(moved) = class.take() {
                Counter::Allocations.count(1);
                // SAFETY: both blocks have the copied size, and the caller gives up the old one.
                unsafe {
                    moved.copy_from_nonoverlapping(block, size.min(layout.size()));
                    self.dealloc(block, layout);
                }
                return moved;
            }
        }
        Counter::Allocations.count(1);
        // SAFETY: the caller guarantees that this allocator returned `block`. The block either
        // stays in place with its alignment, or moves to one that is aligned like a new one.
        let block = unsafe {
            match align <= NATURAL_ALIGN {
                true => mi_realloc(block.cast(), plain_size(size)),
                false => mi_realloc_aligned(block.cast(), size, align),
            }
        };
        block.cast()
    }
}

/// Sets mimalloc's purge delay, unless `MIMALLOC_PURGE_DELAY` is set, and turns oversized huge
/// pages off. Call it first in `main`, because the first allocation may already get a huge page.
pub fn start() {
    // SAFETY: the option exists, and options may be set at any time.
    unsafe { mi_option_set_default(OPTION_PURGE_DELAY, PURGE_DELAY_MILLIS) };
    if huge_page_bytes().is_some_and(|bytes| bytes > HUGE_PAGE_BYTES_MAX) {
        disable_huge_pages();
    }
}

/// Turns huge pages off on a node with little memory.
pub fn adapt_to_memory(configured_bytes: Option<u64>) {
    let bytes = resources::memory().bytes.min(configured_bytes.unwrap_or(u64::MAX));
    if bytes < HUGE_PAGES_MEMORY_MIN {
        disable_huge_pages();
    }
}

/// The size of the kernel's transparent huge pages, if it has them. This allocates no memory.
fn huge_page_bytes() -> Option<u64> {
    let mut file = File::open("/sys/kernel/mm/transparent_hugepage/hpage_pmd_size").ok()?;
    let mut text = [0; 32];
    let length = file.read(&mut text).ok()?;
    str::from_utf8(&text[..length]).ok()?.trim().parse().ok()
}

/// Turns huge pages off for this process, unless `MIMALLOC_ALLOW_THP` is set. This also overrides
/// mimalloc's `madvise` calls.
fn disable_huge_pages() {
    if std::env::var_os("MIMALLOC_ALLOW_THP").is_none() {
        // The call fails only if the kernel has no huge pages.
        let _ = rustix::thread::disable_transparent_huge_pages(true);
    }
}

/// Returns memory that has been free for the purge delay. mimalloc checks for that only while it
/// allocates, so an idle node would keep the memory of its last load. Cheap to call often. It also
/// opens the thread's cache, which the thread must close before it ends.
pub(crate) fn release_free_memory() {
    thread_local! {
        static RELEASED: Cell<Option<Instant>> = const { Cell::new(None) };
    }
    if RELEASED.get().is_none_or(|at| at.elapsed() >= RELEASE_INTERVAL) {
        RELEASED.set(Some(Instant::now()));
        thread_cache::reopen();
        // SAFETY: any thread may call this at any time.
        unsafe { mi_collect(false) };
    }
}

/// After how many milliseconds free memory returns to the system.
#[cfg(test)]
pub(crate) fn purge_delay_millis() -> i64 {
    // SAFETY: the option exists.
    unsafe { mi_option_get(OPTION_PURGE_DELAY) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For all alignments up to a page's, every block is aligned, and keeps its bytes when it grows
    /// or shrinks.
    #[test]
    fn blocks_are_aligned_and_keep_their_bytes() {
        thread_cache::reopen();
        for align in (0..=12).map(|bits| 1_usize << bits) {
            for size in
                (1..=260).chain([1_000, 1_024, 1_025, 1_500, 4_097, 16_385, 70_001, 1 << 20])
            {
                let layout = Layout::from_size_align(size, align).expect("a power of two");
                for grown in [size * 3, size.div_ceil(2), 16] {
                    // SAFETY: sizes are not 0, blocks are used within them and freed once.
                    unsafe {
                        let blocks = [(); 3].map(|()| Allocator.alloc(layout));
                        let zeroed = Allocator.alloc_zeroed(layout);
                        assert!(aligned(zeroed, align) && *zeroed.add(size - 1) == 0);
                        Allocator.dealloc(zeroed, layout);
                        for block in blocks {
                            assert!(aligned(block, align), "{size} bytes to {align}");
                            block.write_bytes(7, size);
                            let moved = Allocator.realloc(block, layout, grown);
                            assert!(aligned(moved, align), "{grown} bytes to {align}");
                            assert_eq!(*moved.add(size.min(grown) - 1), 7);
                            let least = class_of(grown, align).map_or(grown, SizeClass::bytes);
                            assert!(mi_usable_size(moved.cast()) >= least, "{size} to {grown}");
                            let layout = Layout::from_size_align(grown, align).expect("as before");
                            Allocator.dealloc(moved, layout);
                        }
                    }
                }
            }
        }
    }

    fn aligned(block: *mut u8, align: usize) -> bool {
        !block.is_null() && block.addr().is_multiple_of(align)
    }

    /// `OPTION_PURGE_DELAY` is the right option: it has mimalloc's default before `start`, and our
    /// value afterwards.
    #[test]
    fn memory_is_released_after_a_while() {
        assert_eq!(purge_delay_millis(), 1_000, "mimalloc's own");
        start();
        assert_eq!(purge_delay_millis(), i64::from(PURGE_DELAY_MILLIS as i32));
    }
}
