//! Measures the peak memory use of a piece of code, for the tests of parsers.
#![expect(unsafe_code, reason = "an allocator counts what is taken")]

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
};

thread_local! {
    static TAKEN: Cell<usize> = const { Cell::new(0) };
    static MOST: Cell<usize> = const { Cell::new(0) };
}

/// The system allocator, with a count of the bytes that each thread allocates. A test installs it
/// with `#[global_allocator] static ALLOCATOR: CountingAllocator = CountingAllocator;`.
#[derive(Debug)]
pub struct CountingAllocator;

/// The peak of this thread's allocated bytes during `run`, not counting earlier allocations.
///
/// # Panics
/// When [`CountingAllocator`] is not the allocator.
pub fn peak_allocated_bytes(run: impl FnOnce()) -> usize {
    TAKEN.set(0);
    MOST.set(0);
    drop(std::hint::black_box(Box::new(1_u8)));
    assert!(MOST.get() > 0, "the test needs `CountingAllocator` as its global allocator");
    run();
    MOST.get()
}

fn came(bytes: usize) {
    // The thread-local counters may already be destroyed while a thread exits.
    let _ = TAKEN.try_with(|taken| {
        taken.set(taken.get().saturating_add(bytes));
        MOST.with(|most| most.set(most.get().max(taken.get())));
    });
}

fn went(bytes: usize) {
    let _ = TAKEN.try_with(|taken| taken.set(taken.get().saturating_sub(bytes)));
}

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        came(layout.size());
        // SAFETY: the caller upholds this method's contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        came(layout.size());
        // SAFETY: the caller upholds this method's contract.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, piece: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // The old and the new block may exist at the same time.
        came(size);
        went(layout.size());
        // SAFETY: the caller upholds this method's contract.
        unsafe { System.realloc(piece, layout, size) }
    }

    unsafe fn dealloc(&self, piece: *mut u8, layout: Layout) {
        went(layout.size());
        // SAFETY: the caller upholds this method's contract.
        unsafe { System.dealloc(piece, layout) }
    }
}
