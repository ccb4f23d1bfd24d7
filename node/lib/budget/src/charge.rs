//! The memory that a report keeps.

use std::sync::{Arc, Mutex};

use conclave_base::{EngineError, ErrorCode};

use crate::{Account, Budget, lock};

/// A part of one report's memory. Store it beside the data that it counts: dropping it returns
/// that part.
pub struct Charge {
    report: Arc<Mutex<Report>>,
    bytes: usize,
}

struct Report {
    account: Account,
    bytes: usize,
    bytes_max: usize,
}

impl Charge {
    /// The first charge of a new report, which may keep 128 MiB.
    pub fn for_report() -> Self {
        Self::against(Budget::global())
    }

    fn against(budget: &'static Budget) -> Self {
        // An evicted report fails at its next charge.
        let report =
            Report { account: budget.open("report", || {}), bytes: 0, bytes_max: BYTES_MAX };
        Self { report: Arc::new(Mutex::new(report)), bytes: 0 }
    }

    /// Lets the report keep at least `bytes_max`, if the budget has room.
    pub fn allow(&self, bytes_max: usize) {
        let mut report = lock(&self.report);
        report.bytes_max = report.bytes_max.max(bytes_max);
    }

    /// Another charge of the same report, for data with another lifetime.
    ///
    /// # Errors
    /// As [`Self::add`].
    pub fn part(&self, bytes: usize) -> Result<Self, EngineError> {
        let mut part = Self { report: self.report.clone(), bytes: 0 };
        part.add(bytes).map(|()| part)
    }

    /// Counts more bytes.
    ///
    /// # Errors
    /// `TooLarge`, which names the limit, if the report exceeds its own or was evicted.
    pub fn add(&mut self, bytes: usize) -> Result<(), EngineError> {
        self.set(self.bytes + bytes)
    }

    /// Replaces the size of this part.
    ///
    /// # Errors
    /// As [`Self::add`].
    pub fn set(&mut self, bytes: usize) -> Result<(), EngineError> {
        let mut report = lock(&self.report);
        let total = report.bytes - self.bytes + bytes;
        if total > report.bytes_max {
            let message = format!(
                "the report needs more than its limit of {} MiB of memory; narrow the request or \
                 split the namespace",
                report.bytes_max >> 20
            );
            return Err(EngineError::new(ErrorCode::TooLarge, message));
        }
        self.bytes = bytes;
        report.resize(total);
        let Some(budget) = report.account.eviction() else { return Ok(()) };
        let message = format!(
            "the report was stopped because the node's memory_budget of {} MiB is used up; try \
             again later or raise it",
            budget >> 20
        );
        Err(EngineError::new(ErrorCode::TooLarge, message))
    }

    /// Ends this part and returns its size, for the charge that takes over its data.
    pub fn into_bytes(self) -> usize {
        self.bytes
    }

    /// The size of this part.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut report = lock(&self.report);
        let rest = report.bytes - self.bytes;
        report.resize(rest);
    }
}

impl Report {
    fn resize(&mut self, bytes: usize) {
        self.bytes = bytes;
        self.account.set(bytes.next_multiple_of(STEP_BYTES) as u64);
    }
}

const BYTES_MAX: usize = 128 << 20;
/// The account changes in these steps, so that most charges update no metric.
const STEP_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_parts_count_until_they_are_dropped() {
        let mut charge = Charge::for_report();
        let part = charge.part(BYTES_MAX).unwrap();
        assert!(charge.add(1).unwrap_err().message.contains("limit of 128 MiB"));
        drop(part);
        charge.add(BYTES_MAX).unwrap();
    }

    #[test]
    fn reports_and_children_share_the_budget() {
        static BUDGET: Budget = Budget::new(10 << 20);
        let (mut report, child) = (Charge::against(&BUDGET), BUDGET.open("plugin", || {}));
        report.add(6 << 20).unwrap();
        child.set(5 << 20);
        assert!(report.add(0).unwrap_err().message.contains("memory_budget of 10 MiB"));
        child.set(10 << 20);
        assert_eq!(child.eviction(), None);
        Charge::against(&BUDGET).add(1).unwrap();
        assert_eq!((child.eviction(), BUDGET.free_bytes()), (Some(10 << 20), 10 << 20));
    }
}
