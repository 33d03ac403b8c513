//! The program's allocator: mimalloc, tuned for an agent.

use libmimalloc_sys::{mi_collect, mi_malloc, mi_option_purge_delay, mi_option_set_default, mi_zalloc};
use mimalloc::MiMalloc;
use std::{
    alloc::{GlobalAlloc, Layout},
    cell::Cell,
    ffi::c_long,
    time::Duration,
};
use tokio::time::Instant;

/// mimalloc, through its plain functions where their alignment suffices.
///
/// [`MiMalloc`] always calls the aligned ones. Unless the size is a power of two, they take a slow path and a block of the next size class.
pub struct Allocator;

/// Whether every block of mimalloc has the alignment of `layout`.
fn is_plain(layout: Layout) -> bool {
    layout.align() <= align_of::<usize>()
}

// SAFETY: mimalloc aligns every block to at least a word, and frees or resizes a block whichever of its functions returned it.
#[expect(unsafe_code, reason = "the trait is unsafe")]
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract is passed on.
        unsafe { if is_plain(layout) { mi_malloc(layout.size()).cast() } else { MiMalloc.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract is passed on.
        unsafe {
            if is_plain(layout) { mi_zalloc(layout.size()).cast() } else { MiMalloc.alloc_zeroed(layout) }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller's contract is passed on.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller's contract is passed on.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}

/// With the default of 1 s, a flood of large requests keeps more freed memory than the budget for bodies allows them.
const PURGE_DELAY_MS: c_long = 100;

/// Returns freed memory to the system sooner, unless `MIMALLOC_PURGE_DELAY` is set. Call it before any thread starts.
#[expect(unsafe_code, reason = "the option has no safe setter")]
pub fn purge_sooner() {
    // SAFETY: it writes one integer of mimalloc's table of options, and checks the index itself.
    unsafe { mi_option_set_default(mi_option_purge_delay, PURGE_DELAY_MS) }
}

/// How often a worker returns its free memory, at most.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the free memory of a thread that is about to sleep.
///
/// mimalloc itself does so only after thousands of further allocations, so a quiet agent would keep what a flood has made it use.
#[expect(unsafe_code, reason = "the function has no safe wrapper")]
pub(crate) fn collect_before_sleep() {
    thread_local! {
        static COLLECTED_AT: Cell<Instant> = Cell::new(Instant::now());
    }
    let now = Instant::now();
    if now - COLLECTED_AT.get() >= COLLECT_INTERVAL {
        COLLECTED_AT.set(now);
        // SAFETY: it releases only pages without a live block.
        unsafe { mi_collect(false) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(unsafe_code, reason = "the trait is unsafe")]
    fn every_block_is_aligned_and_keeps_its_bytes() {
        for (size, align) in (1..=2100).flat_map(|size| [1, 8, 16, 64].map(|align| (size, align))) {
            let [layout, grown] = [size, size * 3].map(|size| Layout::from_size_align(size, align).unwrap());
            // SAFETY: each block is used within its size, and freed once with its layout.
            unsafe {
                let (plain, zeroed) = (Allocator.alloc(layout), Allocator.alloc_zeroed(layout));
                assert!(std::slice::from_raw_parts(zeroed, size).iter().all(|byte| *byte == 0));
                plain.write_bytes(7, size);
                let moved = Allocator.realloc(plain, layout, grown.size());
                assert!(std::slice::from_raw_parts(moved, size).iter().all(|byte| *byte == 7));
                assert_eq!([plain, zeroed, moved].map(|block| block.addr() % align), [0; 3], "{layout:?}");
                Allocator.dealloc(zeroed, layout);
                Allocator.dealloc(moved, grown);
            }
        }
    }

    #[test]
    #[expect(unsafe_code, reason = "the option has no safe getter")]
    fn the_default_delay_is_a_second() {
        // SAFETY: it only reads the table of options.
        assert_eq!(unsafe { libmimalloc_sys::mi_option_get(mi_option_purge_delay) }, 1000);
    }
}
