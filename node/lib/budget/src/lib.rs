//! One memory budget for the work whose size tenants control: child processes and reports.
//!
//! The kernel's out-of-memory killer may end a whole container, so the node must act first.
//!
//! - Each consumer has an [`Account`]. When their sum exceeds the [`Budget`], the largest is evicted,
//!   so no consumer is ended for the sake of a larger one.
//! - A report waits in [`ReportSlots`], adds what it keeps to a [`Charge`], and returns a [`Page`].
//!
//! The crate does not know how a process is measured or killed, nor what a report contains.

mod budget;
mod memory_limit;

mod charge;
mod page;
mod report_slots;

pub use budget::{Account, Budget};
pub use charge::Charge;
pub use memory_limit::memory_limit;
pub use page::Page;
pub use report_slots::ReportSlots;

/// Locks a mutex whose data stays valid if a holder panics.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
