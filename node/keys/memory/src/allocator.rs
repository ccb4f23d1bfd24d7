//! An allocator wrapper that overwrites memory before it is freed.
#![allow(unsafe_code, reason = "an allocator has no safe interface")]

use std::alloc::{GlobalAlloc, Layout};

/// Wraps an allocator and fills every block with zeros before freeing it.
///
/// As the global allocator it keeps secrets that passed through request buffers, parsers and
/// libraries out of freed memory. It does not cover blocks that are still allocated, stacks, or
/// memory that C code allocates.
pub struct WipeOnFree<A>(pub A);

// `realloc` is the trait's default on purpose: it allocates, copies and calls `dealloc` below. The
// inner allocator's own would free the old block, or a shrunken block's tail, without wiping it.
//
// SAFETY: all blocks come from the inner allocator and return to it with their layouts unchanged.
unsafe impl<A: GlobalAlloc> GlobalAlloc for WipeOnFree<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are those that the inner allocator needs.
        unsafe { self.0.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as for `alloc`.
        unsafe { self.0.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller owns `layout.size()` bytes at `block`, allocated by the inner allocator.
        unsafe {
            block.write_bytes(0, layout.size());
            // Keeps the compiler from removing the writes as dead stores.
            zeroize::optimization_barrier(std::slice::from_raw_parts(block, layout.size()));
            self.0.dealloc(block, layout);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::alloc::System;
    use std::sync::Mutex;

    use super::*;

    /// Records the contents of every block that is freed.
    #[derive(Default)]
    struct Recording(Mutex<Vec<Vec<u8>>>);

    // SAFETY: it forwards to the system allocator.
    unsafe impl GlobalAlloc for Recording {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            // SAFETY: forwarded unchanged.
            unsafe { System.alloc_zeroed(layout) }
        }

        unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
            // SAFETY: the block is initialized and still allocated.
            unsafe {
                let contents = std::slice::from_raw_parts(block, layout.size()).to_vec();
                self.0.lock().unwrap().push(contents);
                System.dealloc(block, layout);
            }
        }
    }

    #[test]
    fn blocks_are_wiped_when_they_grow_shrink_or_are_freed() {
        let allocator = WipeOnFree(Recording::default());
        let layout = |bytes| Layout::array::<u8>(bytes).unwrap();
        // SAFETY: each block is used within its size, and is passed on with its layout.
        unsafe {
            let block = allocator.alloc(layout(100));
            block.write_bytes(7, 100);
            let grown = allocator.realloc(block, layout(100), 5000);
            let shrunk = allocator.realloc(grown, layout(5000), 10);
            assert_eq!(std::slice::from_raw_parts(shrunk, 10), [7; 10]);
            allocator.dealloc(shrunk, layout(10));
        }
        assert_eq!(*allocator.0.0.lock().unwrap(), [vec![0; 100], vec![0; 5000], vec![0; 10]]);
    }
}
