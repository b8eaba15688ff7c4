//! mimalloc, with a count of the bytes that each thread allocates. The count costs one addition to a thread-local.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

use mimalloc::MiMalloc;

thread_local! {
    // Constant and without a destructor, so that an access never allocates, and works while the thread exits.
    static BYTES: Cell<isize> = const { Cell::new(0) };
}

/// Returns the bytes that this thread has allocated since the last call, less those that it has freed. That is always 0
/// unless [`CountingAllocator`] is the global allocator.
#[must_use]
pub fn take_thread_bytes() -> isize {
    BYTES.replace(0)
}

fn count(allocated_bytes: usize, freed_bytes: usize) {
    let change = allocated_bytes.wrapping_sub(freed_bytes).cast_signed();
    BYTES.set(BYTES.get().wrapping_add(change));
}

/// The allocator behind [`take_thread_bytes`].
#[derive(Debug)]
pub struct CountingAllocator;

// SAFETY: each method passes its arguments and its result on unchanged, and `count` neither allocates nor panics.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        count(new_size, layout.size());
        unsafe { MiMalloc.realloc(block, layout, new_size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(0, layout.size());
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}
