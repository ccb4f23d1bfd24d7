//! Runs a list of checks, and remembers when each finding began.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use conclave_core::internal::problems::problem_of;
use conclave_routes::problems::{Kind, Problem, Problems, Unchecked};

use super::causes::grace;
use super::checks::{Check, Services};

pub(super) struct Tracker {
    checks: &'static [Check],
    /// The node's name in the list; empty for the checks of the cluster.
    node: String,
    first_seen: Mutex<BTreeMap<(Kind, String), Moment>>,
}

/// A time on the monotonic clock, and in Unix milliseconds.
type Moment = (Duration, u64);

impl Tracker {
    pub(super) fn new(checks: &'static [Check], node: &str) -> Self {
        Self { checks, node: node.to_owned(), first_seen: Mutex::default() }
    }

    /// Runs the checks, and returns the problems that have outlasted their grace period. Of several
    /// findings with one kind and subject, the first counts.
    pub(super) fn run(&self, services: &Services) -> Problems {
        let (mut list, mut findings) = (Problems::default(), Vec::new());
        for check in self.checks {
            match catch_unwind(AssertUnwindSafe(|| check(services))) {
                Ok(found) => findings.extend(found),
                Err(_) => list.unchecked.push(unchecked(&self.node, "a check has panicked")),
            }
        }
        let clock = &services.base.ports.clock;
        let now = (clock.monotonic(), clock.wall_ms());
        let mut first_seen = self.first_seen.lock().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::take(&mut *first_seen);
        for finding in findings {
            let key = (finding.kind, finding.subject.clone());
            let began = before.get(&key).copied().unwrap_or(now);
            let is_first = first_seen.insert(key, began).is_none();
            if is_first && now.0.saturating_sub(began.0) >= grace(services, finding.kind) {
                let problem = problem_of(finding, String::new(), began.1);
                list.problems.push(Problem { node: self.node.clone(), ..problem });
            }
        }
        list
    }
}

/// The entry for a node whose checks did not run.
pub(super) fn unchecked(node: &str, reason: &str) -> Unchecked {
    let [check, node, reason] = ["the node's own checks", node, reason].map(str::to_owned);
    Unchecked { check, node, reason, ..Unchecked::default() }
}
