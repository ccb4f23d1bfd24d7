//! Whole runs. These are integration tests, because unit tests would compile the simulated nodes
//! again.

use conclave_sim::{InjectedBug, Outcome, Run};

fn run(seed: u64, keep_lines: bool) -> Outcome {
    Run { seed, plant: None, keep_lines }.run()
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let (first, second) = (run(7, true), run(7, true));
    let differs = first.lines.iter().zip(&second.lines).position(|(one, two)| one != two);
    assert_eq!(differs, None, "the first line that differs");
    assert_eq!(first, second);
    assert_eq!(run(7, false).trace_hash, first.trace_hash);
}

#[test]
fn different_seeds_give_different_runs() {
    assert_ne!(run(1, false).trace_hash, run(2, false).trace_hash);
}

#[test]
fn a_run_without_a_bug_makes_progress_and_has_no_violation() {
    let outcome = run(3, true);
    assert_eq!(outcome.violation, None);
    assert!(outcome.coverage.writes > 20, "{}", outcome.coverage);
    assert!(outcome.coverage.reads > 20, "{}", outcome.coverage);
    for event in ["the loss of a region", "a switchover", "a promotion", "the old region's return"]
    {
        let expected = format!("the cluster serves after {event}");
        assert!(outcome.lines.iter().any(|line| line.ends_with(&expected)), "{event}");
    }
}

#[test]
fn a_member_that_joins_after_a_recovery_and_loses_power_is_not_fenced() {
    let outcome = run(6, true);
    assert_eq!(outcome.violation, None);
    let mut lines = outcome.lines.iter();
    for event in ["serves after a recovery", "node-1 is admitted", "node-1 ends: PowerCut"] {
        assert!(lines.any(|line| line.contains(event)), "choose a seed with: {event}");
    }
}

#[test]
fn a_violation_is_reproducible() {
    let run = Run { seed: 1, plant: Some(InjectedBug::StaleFollowerRead), keep_lines: true };
    let (first, second) = (run.run(), run.run());
    assert!(first.violation.is_some());
    assert_eq!(first, second);
}
