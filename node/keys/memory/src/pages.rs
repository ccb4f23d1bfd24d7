//! Anonymous mappings of whole pages.
#![allow(unsafe_code, reason = "mapping, locking and unmapping pages has no safe interface")]

use std::alloc::{Layout, handle_alloc_error};
use std::ffi::c_void;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::mm::{MapFlags, ProtFlags};
use zeroize::Zeroize;

static ALLOCATIONS_UNLOCKED: AtomicU64 = AtomicU64::new(0);

/// Single pages that are wiped and still locked. A new mapping takes five system calls, and a
/// request to a namespace whose keys are not cached needs about ten mappings.
static SPARE_PAGES: Mutex<Vec<Pages>> = Mutex::new(Vec::new());
const SPARE_PAGES_MAX: usize = 64;
const PAGE_BYTES_MIN: usize = 4096;

fn spare_pages() -> MutexGuard<'static, Vec<Pages>> {
    SPARE_PAGES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The number of secrets that could not be locked in RAM since the process started.
///
/// It is nonzero if `RLIMIT_MEMLOCK` is too low for the number of keys. Those secrets still work,
/// but may be swapped to disk. Operators should raise the limit or disable swap.
pub fn allocations_unlocked() -> u64 {
    ALLOCATIONS_UNLOCKED.load(Ordering::Relaxed)
}

/// A private mapping that holds `len` zeroed bytes, wiped on drop.
pub(crate) struct Pages {
    start: NonNull<u8>,
    len: usize,
    is_locked: bool,
}

// SAFETY: the mapping belongs to this value alone, and no method hands out interior mutability:
// shared access is by `&[u8]`, exclusive access by `&mut [u8]`.
unsafe impl Send for Pages {}
// SAFETY: as above.
unsafe impl Sync for Pages {}

impl Pages {
    /// Maps at least `len` bytes. Aborts if memory is exhausted, like any other allocation.
    pub(crate) fn new(len: usize) -> Self {
        if len <= PAGE_BYTES_MIN
            && let Some(mut spare) = spare_pages().pop()
        {
            spare.len = len;
            return spare;
        }
        // `mmap` rejects a length of 0, so an empty secret also takes a page.
        let mapped = len.max(1);
        // SAFETY: the address is chosen by the kernel (null), so no existing mapping is touched.
        let mapping = unsafe {
            rustix::mm::mmap_anonymous(
                std::ptr::null_mut(),
                mapped,
                ProtFlags::READ | ProtFlags::WRITE,
                MapFlags::PRIVATE,
            )
        };
        let Some(start) = mapping.ok().and_then(|start| NonNull::new(start.cast::<u8>())) else {
            handle_alloc_error(Layout::array::<u8>(mapped).unwrap_or(Layout::new::<u8>()));
        };
        let mut pages = Self { start, len, is_locked: false };
        pages.lock();
        pages.advise();
        pages
    }

    /// Keeps the pages out of swap. A failure is counted rather than fatal, so a node with a low
    /// `RLIMIT_MEMLOCK` starts and reports it.
    fn lock(&mut self) {
        // SAFETY: the range is the mapping made in `new`, which lives as long as `self`; locking
        // changes no byte of it.
        self.is_locked = unsafe { rustix::mm::mlock(self.address(), self.mapped()) }.is_ok();
        if !self.is_locked {
            ALLOCATIONS_UNLOCKED.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Excludes the pages from core dumps and wipes them in forked children. On a kernel without
    /// these flags (`WIPEONFORK` needs Linux 4.14), only [`crate::harden_process`] protects them.
    #[cfg(target_os = "linux")]
    fn advise(&self) {
        use rustix::mm::Advice;
        for advice in [Advice::LinuxDontDump, Advice::LinuxWipeOnFork] {
            // SAFETY: both flags affect only core dumps and children; this process's bytes do not
            // change.
            let _ = unsafe { rustix::mm::madvise(self.address(), self.mapped(), advice) };
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn advise(&self) {}

    pub(crate) fn as_slice(&self) -> &[u8] {
        // SAFETY: `start` is valid for reads of `len` initialised bytes (the kernel zeroes them)
        // until drop, and a writer needs `&mut self`.
        unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.len) }
    }

    pub(crate) fn as_mut_slice(&mut self) -> &mut [u8] {
        // SAFETY: as for `as_slice`; `&mut self` makes this the only reference.
        unsafe { std::slice::from_raw_parts_mut(self.start.as_ptr(), self.len) }
    }

    fn address(&self) -> *mut c_void {
        self.start.as_ptr().cast()
    }

    fn mapped(&self) -> usize {
        self.len.max(1)
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        self.as_mut_slice().zeroize();
        if self.is_locked && self.len <= PAGE_BYTES_MIN {
            let mut spare = spare_pages();
            if spare.len() < SPARE_PAGES_MAX {
                // The mapping passes to the new value. No byte beyond `len` was written.
                spare.push(Self { start: self.start, len: 0, is_locked: true });
                return;
            }
        }
        // SAFETY: this value owns the mapping, and every reference into it borrows from `self`, so
        // none is live. Unmapping also unlocks.
        let unmapped = unsafe { rustix::mm::munmap(self.address(), self.mapped()) };
        debug_assert!(unmapped.is_ok(), "a mapping made here can be unmapped");
    }
}

/// Like `Box<T>`, but the `T` is stored in its own [`Pages`].
pub(crate) struct PageBox<T> {
    pages: Pages,
    // Makes `Send`, `Sync` and the drop check depend on `T`.
    owns: std::marker::PhantomData<T>,
}

impl<T> PageBox<T> {
    /// Moves `value` into new pages.
    pub(crate) fn new(value: T) -> Self {
        const { assert!(align_of::<T>() <= 4096, "a page is aligned to at least 4 KiB") };
        let pages = Pages::new(size_of::<T>());
        // SAFETY: the pages are large enough and aligned for a `T`, and hold no value to drop.
        unsafe { pages.start.cast::<T>().write(value) };
        Self { pages, owns: std::marker::PhantomData }
    }

    pub(crate) fn get(&self) -> &T {
        // SAFETY: `new` wrote a valid `T`, only `drop` destroys it, and there is no mutable access.
        unsafe { self.pages.start.cast::<T>().as_ref() }
    }
}

impl<T> Drop for PageBox<T> {
    fn drop(&mut self) {
        // SAFETY: the `T` that `new` wrote is dropped exactly once, here. Afterwards `pages` only
        // zeroes and unmaps the bytes.
        unsafe { self.pages.start.cast::<T>().drop_in_place() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_begin_zeroed_and_hold_what_is_written() {
        let mut pages = Pages::new(5000);
        assert!(pages.as_slice().iter().all(|byte| *byte == 0));
        pages.as_mut_slice().fill(0xa5);
        assert_eq!(pages.as_slice(), [0xa5; 5000]);
    }

    #[test]
    fn reused_pages_are_zeroed_and_distinct() {
        for len in [PAGE_BYTES_MIN, 32, PAGE_BYTES_MIN] {
            let mut all = Vec::from_iter((0..2 * SPARE_PAGES_MAX).map(|_| Pages::new(len)));
            for pages in &mut all {
                assert_eq!(pages.as_slice(), vec![0; len]);
                pages.as_mut_slice().fill(0xa5);
            }
        }
    }

    #[test]
    fn an_empty_mapping_is_allowed() {
        assert!(Pages::new(0).as_slice().is_empty());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn pages_are_excluded_from_core_dumps_and_wiped_on_fork() {
        let pages = Pages::new(64);
        let flags = vm_flags(pages.start.as_ptr() as usize);
        assert!(flags.contains(&"dd".to_owned()), "not left out of core dumps: {flags:?}");
        assert!(flags.contains(&"wf".to_owned()), "not wiped on fork: {flags:?}");
        if allocations_unlocked() == 0 {
            assert!(flags.contains(&"lo".to_owned()), "not locked: {flags:?}");
        }
    }

    /// The `VmFlags` of the mapping that contains `address`.
    #[cfg(target_os = "linux")]
    fn vm_flags(address: usize) -> Vec<String> {
        let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let mut inside = false;
        for line in maps.lines() {
            let range = line.split_once(' ').and_then(|(range, _)| range.split_once('-'));
            if let Some((from, to)) = range
                && let Ok(from) = usize::from_str_radix(from, 16)
                && let Ok(to) = usize::from_str_radix(to, 16)
            {
                inside = (from..to).contains(&address);
            }
            if inside && let Some(flags) = line.strip_prefix("VmFlags:") {
                return flags.split_whitespace().map(str::to_owned).collect();
            }
        }
        panic!("no mapping holds {address:x}");
    }

    #[test]
    fn a_page_box_drops_its_value_once() {
        let shared = std::sync::Arc::new(7);
        let boxed = PageBox::new(std::sync::Arc::clone(&shared));
        assert_eq!((**boxed.get(), std::sync::Arc::strong_count(&shared)), (7, 2));
        drop(boxed);
        assert_eq!(std::sync::Arc::strong_count(&shared), 1);
    }
}
