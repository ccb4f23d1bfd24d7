//! The faults that the model finds in the product today.
//!
//! The exploration tolerates a violation that has the property and the cause of an entry, and
//! continues its case. A test replays each entry and fails once the fault is fixed, so that the fix
//! must remove the entry, and with it the cause from its check.

use super::case::Case;
use super::properties::copies;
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

const KNOWN_FAILURES: &[KnownFailure] = &[KnownFailure {
    fault: "a leak report omits a synced copy that only a lost write has made",
    property: copies::LISTED,
    cause: copies::LOST_COPY,
    steps: &[
        ("connect the destinations", 2_115_875_968_885_756_571),
        ("issue an unrelated token", 7_192_851_930_122_810_635),
        ("revoke a token", 1_561_734_827_969_669_954),
        ("copy or move a secret", 8_532_377_140_336_486_329),
        ("back up", 2_524_302_481_675_720_745),
        ("copy or move a secret", 9_265_272_464_890_637_771),
        ("add a sync source", 15_741_533_684_414_546_691),
        ("report a leak", 16_356_237_537_533_876_841),
        ("restore a backup", 5_228_461_140_772_139_782),
        ("revoke a token", 11_568_852_739_176_047_120),
        ("delete and restore", 979_290_759_903_630_280),
        ("read a secret", 13_301_180_580_465_707_468),
        ("report a leak", 12_988_846_531_871_829_549),
    ],
}];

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
