//! Runs a table of cases: causes each problem, finds it in the list, repairs it and sees it clear.

use conclave_testkit::{Cluster, Node};

use super::{Doctor, Problem};

/// One kind of problem on a fixture of type `F`.
pub(crate) struct Case<F = Cluster> {
    /// The problem's ID.
    pub(crate) id: &'static str,
    /// Causes the problem for real.
    pub(crate) cause: fn(&mut F),
    /// Follows the remedy. [`run_remedy`] suffices if its command needs no input.
    pub(crate) repair: fn(&mut F, &Problem),
}

/// What the cases of a table share, such as a cluster.
pub(crate) trait Fixture {
    /// The CLI, set up for a node that stays reachable.
    fn doctor(&self) -> Doctor;
}

impl Fixture for Cluster {
    fn doctor(&self) -> Doctor {
        Doctor::new(&self.api())
    }
}

impl Fixture for Node {
    fn doctor(&self) -> Doctor {
        Doctor::new(&self.api)
    }
}

/// Runs the cases in order. Each must leave the fixture fit for the next.
pub(crate) fn check<F: Fixture>(fixture: &mut F, cases: &[Case<F>]) {
    for Case { id, cause, repair } in cases {
        println!("case {id}");
        cause(fixture);
        let problem = fixture.doctor().wait_for(id);
        repair(fixture, &problem);
        fixture.doctor().wait_until_clear(id);
    }
}

/// Runs the problem's command as printed.
pub(crate) fn run_remedy<F: Fixture>(fixture: &mut F, problem: &Problem) {
    fixture.doctor().run_remedy(problem, "");
}
