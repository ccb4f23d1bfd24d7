//! Closes the file descriptors that a child process inherited.
#![allow(unsafe_code, reason = "a descriptor that nothing owns has no safe interface")]

use std::io;
use std::os::fd::{BorrowedFd, RawFd};

use rustix::io::{FdFlags, close, fcntl_getfd};

/// Closes every descriptor that survived `exec`, apart from the standard streams. The parent may have
/// inherited them itself, or a PKCS#11 library may have opened them.
///
/// **Call it at the start of `main`**, before anything adopts a descriptor or starts a thread.
///
/// # Errors
/// `/proc/self/fd` cannot be read.
pub fn close_inherited_descriptors() -> io::Result<()> {
    for entry in std::fs::read_dir("/proc/self/fd")? {
        let number = entry?.file_name().to_str().and_then(|name| name.parse::<RawFd>().ok());
        let Some(number) = number.filter(|number| *number > 2) else { continue };
        // SAFETY: the descriptor is open. Whatever Rust opened, including this listing, has
        // `CLOEXEC`, so no value owns a descriptor without it.
        unsafe {
            if !fcntl_getfd(BorrowedFd::borrow_raw(number))?.contains(FdFlags::CLOEXEC) {
                close(number);
            }
        }
    }
    Ok(())
}
