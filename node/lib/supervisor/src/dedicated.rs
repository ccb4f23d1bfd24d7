//! A child that serves only the clients that were placed in it.

use std::ffi::OsString;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::watchdog::HUNG_STATUS;

/// Names a child for [`Client::dedicated_to`](crate::Client::dedicated_to). It runs one thing that
/// all of its clients need, so a crash separates none of them, and the next call restarts it.
#[derive(Clone)]
pub struct DedicatedChild {
    pub(crate) id: u64,
    pub(crate) environment: Arc<[(OsString, OsString)]>,
}

impl DedicatedChild {
    /// Starts no process yet. The child gets `environment`, besides the variables of every child.
    pub fn new(environment: Arc<[(OsString, OsString)]>) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), environment }
    }
}

/// Ends the calling child, whose calls then fail with [`Exit::Hung`](crate::Exit::Hung). It runs no
/// exit handlers, because those of a library that hangs may hang too.
pub fn exit_as_hung() -> ! {
    exit(HUNG_STATUS)
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "`_exit` has no safe interface")]
pub(crate) fn exit(status: i32) -> ! {
    // SAFETY: it has no preconditions.
    unsafe { libc::_exit(status) }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn exit(status: i32) -> ! {
    std::process::exit(status)
}
