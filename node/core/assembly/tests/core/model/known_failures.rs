//! The faults that the model finds in the product today.
//!
//! The exploration tolerates a violation that has the property and the cause of an entry, and
//! continues its case. A test replays each entry and fails once the fault is fixed, so that the fix
//! must remove the entry, and with it the cause from its check.

use super::case::Case;
use super::world::Violation;

struct KnownFailure {
    /// What the product does wrong.
    fault: &'static str,
    property: &'static str,
    /// The circumstance that the check has determined. It tells this fault from others that violate
    /// the same property.
    cause: &'static str,
    /// The shrunk sequence: the name and seed of each action.
    steps: &'static [(&'static str, u64)],
}

const KNOWN_FAILURES: &[KnownFailure] = &[];

impl KnownFailure {
    fn explains(&self, violation: &Violation) -> bool {
        (self.property, Some(self.cause)) == (violation.property, violation.cause)
    }
}

pub(super) fn is_known(violation: &Violation) -> bool {
    KNOWN_FAILURES.iter().any(|known| known.explains(violation))
}

#[test]
fn each_known_failure_still_fails() {
    for known in KNOWN_FAILURES {
        let is_another = |violation: &Violation| is_known(violation) && !known.explains(violation);
        match Case::from_steps(known.steps).run(&is_another) {
            Ok(_) => panic!("this no longer fails; if it is fixed, remove it: {}", known.fault),
            Err(failure) => assert!(known.explains(&failure.violation), "{failure}"),
        }
    }
}
