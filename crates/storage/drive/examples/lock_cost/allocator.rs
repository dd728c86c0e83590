//! mimalloc, called as the daemon calls it, so that an allocation costs the same instructions.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};

use libmimalloc_sys::{mi_free, mi_malloc, mi_malloc_aligned};

struct PlainMimalloc;

#[global_allocator]
static ALLOCATOR: PlainMimalloc = PlainMimalloc;

// SAFETY: mimalloc returns either null or a block that is valid until it is freed. Its plain call
// aligns a block to 8 bytes, and one of at least 16 bytes to 16.
unsafe impl GlobalAlloc for PlainMimalloc {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let (size, align) = (layout.size(), layout.align());
        let is_natural = align <= 8 || (align <= 16 && size >= 16);
        // SAFETY: these calls accept any size, and any alignment that is a power of two.
        unsafe { if is_natural { mi_malloc(size) } else { mi_malloc_aligned(size, align) } }.cast()
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: the caller guarantees that this allocator returned `block`.
        unsafe { mi_free(block.cast()) }
    }
}
