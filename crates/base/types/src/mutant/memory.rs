//! What a piece of code takes of memory, for tests of whatever reads bytes.
#![expect(unsafe_code, reason = "an allocator counts what is taken")]

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
};

thread_local! {
    static TAKEN: Cell<usize> = const { Cell::new(0) };
    static MOST: Cell<usize> = const { Cell::new(0) };
}

/// The system's allocator, which counts what each thread takes. A test has it as its own:
/// `#[global_allocator] static ALLOCATOR: Counting = Counting;`
#[derive(Debug)]
pub struct Counting;

/// The most bytes that this thread has at a time while `run` runs, beside those that it had before.
///
/// # Panics
/// When [`Counting`] is not the allocator.
pub fn most_taken(run: impl FnOnce()) -> usize {
    TAKEN.set(0);
    MOST.set(0);
    drop(std::hint::black_box(Box::new(1_u8)));
    assert!(MOST.get() > 0, "nobody counts: the test is to have `Counting` as its allocator");
    run();
    MOST.get()
}

fn came(bytes: usize) {
    // A thread that ends may have no count any more.
    let _ = TAKEN.try_with(|taken| {
        taken.set(taken.get().saturating_add(bytes));
        MOST.with(|most| most.set(most.get().max(taken.get())));
    });
}

fn went(bytes: usize) {
    let _ = TAKEN.try_with(|taken| taken.set(taken.get().saturating_sub(bytes)));
}

// SAFETY: all is handed on to the system's allocator as it came.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        came(layout.size());
        // SAFETY: the caller's promise.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        came(layout.size());
        // SAFETY: the caller's promise.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, piece: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // For a moment there may be both.
        came(size);
        went(layout.size());
        // SAFETY: the caller's promise.
        unsafe { System.realloc(piece, layout, size) }
    }

    unsafe fn dealloc(&self, piece: *mut u8, layout: Layout) {
        went(layout.size());
        // SAFETY: the caller's promise.
        unsafe { System.dealloc(piece, layout) }
    }
}
