//! The cost of a decision is nearly independent of the number of rules.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Instant;

use crate::{AccessRequest, Acl, Capability, Policy};

const SHAPES: [&str; 5] =
    ["team/data/app-N", "team/data/app-N/*", "team/data/app-N*", "team/+/app-N", "team/+/app-N/*"];

/// Policies of one caller, and ten paths that they allow.
struct Subject {
    acl: Acl,
    paths: Vec<String>,
}

impl Subject {
    /// `N` in `shape` is replaced by the rule's index.
    fn new(shape: &str, rules: usize) -> Self {
        let mut text = String::new();
        for number in 0..rules {
            let path = shape.replace('N', &number.to_string());
            writeln!(text, "path {path:?} {{ capabilities = [\"read\"] }}").unwrap();
        }
        let acl = Acl::compile(&[Arc::new(Policy::parse("p", &text).unwrap())], None, 0);
        // Of 10,000 rules, this picks 0, 1111, 2222 and so on, so that no digit is favored.
        let sampled = (0..rules).step_by((rules - 1) / 9);
        let path = |number: usize| shape.replace('N', &number.to_string());
        let paths =
            sampled.map(|number| path(number).replace('+', "x").replace('*', "y")).collect();
        Self { acl, paths }
    }

    #[expect(clippy::disallowed_methods, reason = "it measures this machine")]
    fn time_ns(&self) -> u128 {
        let start = Instant::now();
        for path in self.paths.iter().cycle().take(50) {
            assert!(self.acl.decide(&AccessRequest::new(path, Capability::Read)).allowed);
        }
        start.elapsed().as_nanos()
    }
}

/// The measurements alternate, so that background load affects both alike.
fn medians_ns(subjects: &[Subject; 2]) -> [u128; 2] {
    let times: Vec<_> = (0..1001).map(|_| subjects.each_ref().map(Subject::time_ns)).collect();
    [0, 1].map(|subject| {
        let mut times: Vec<_> = times.iter().map(|both| both[subject]).collect();
        times.sort_unstable();
        times[times.len() / 2]
    })
}

/// The median decision with 10,000 rules takes at most 1.5 times as long as with 10. A failed
/// measurement is repeated.
#[test]
#[ignore = "faults: wall-clock threshold"]
fn ten_thousand_rules_cost_little_more_than_ten() {
    for shape in SHAPES {
        let subjects = [10, 10_000].map(|rules| Subject::new(shape, rules));
        let mut measured = Vec::new();
        let holds = (0..5).any(|_| {
            let [few, many] = medians_ns(&subjects);
            measured.push((few, many));
            many * 2 <= few * 3
        });
        assert!(holds, "{shape}: nanoseconds with 10 and with 10000 rules: {measured:?}");
    }
}
