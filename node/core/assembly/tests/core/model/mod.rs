//! A seeded, model-based test of leak revocation, who-can and the trash.
//!
//! A case is a random sequence of [`actions`] on a new cluster. The [`record`] holds what
//! each credential obtained, from the responses alone. The [`properties`] compare the cluster's
//! reports with that record and with real requests. `docs/develop/testing.md` explains how to add an action.

mod actions;
mod case;
mod cluster;
mod dice;
mod properties;
mod record;
mod setup;
mod world;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use case::Case;

const CASES: u64 = 150;

#[test]
fn reports_and_restores_agree_with_real_requests() {
    explore(0..CASES);
}

#[test]
#[ignore = "faults: takes ten minutes"]
fn reports_and_restores_agree_in_many_more_cases() {
    explore(CASES..11 * CASES);
}

fn explore(cases: Range<u64>) {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (next, counts) = (AtomicU64::new(cases.start), Mutex::new(BTreeMap::<_, u64>::new()));
    let run_cases = || {
        while let number = next.fetch_add(1, Relaxed)
            && cases.contains(&number)
        {
            let case = Case::generate(seed, number);
            let events = case.run().unwrap_or_else(|failure| {
                next.store(cases.end, Relaxed);
                panic!("PROPTEST_RNG_SEED={seed}, case {number}: {}", case.shrink(failure))
            });
            let mut counts = counts.lock().unwrap();
            events.into_iter().for_each(|it| *counts.entry(it).or_default() += 1);
        }
    };
    // The cases are independent, and on one thread they would outlast all other tests.
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            scope.spawn(run_cases);
        }
    });
    let counts = counts.into_inner().unwrap();
    println!("{counts:#?}");
    // A cluster that refuses everything, or never gives an all-clear, violates no property.
    let actions = actions::ALL.iter().map(|action| (action.name, 1));
    for (event, per_100_cases) in actions.chain(properties::REQUIRED_EVENTS) {
        let count = counts.get(event).copied().unwrap_or(0);
        let minimum = per_100_cases * (cases.end - cases.start) / 100;
        assert!(count >= minimum, "the run is vacuous: {count} of {minimum} times {event:?}");
    }
}
