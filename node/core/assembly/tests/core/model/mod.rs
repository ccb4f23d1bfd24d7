//! A seeded, model-based test of the whole product: access, leaks, the trash, sync and recovery.
//!
//! A case is a random sequence of [`actions`] on a new cluster. The [`record`] holds what each
//! credential obtained and what the cluster acknowledged, from the responses alone. The
//! [`properties`] compare the cluster's reports with that record and with real requests. Those that
//! fail today are in [`known_failures`]. `docs/develop/testing.md` explains how to add an action.

mod actions;
mod case;
mod cluster;
mod destination;
mod dice;
mod known_failures;
mod properties;
mod record;
mod setup;
mod timeline;
mod world;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use case::Case;
use known_failures::is_known;

const ACCESS_CASES: u64 = 150;
const PRODUCT_CASES: u64 = 90;
const DEPARTURE_CASES: u64 = 40;

/// Which actions a case draws from.
#[derive(Clone, Copy, PartialEq)]
enum Scope {
    /// Those on one cluster whose history is never replaced. After a restore or promotion, few leak
    /// reports are complete, so their checks need cases of their own.
    Access,
    /// All of them.
    Product,
    /// Those of a person and of applications, which end with the person's removal.
    Departure,
}

#[test]
fn a_finished_departure_leaves_no_access_and_stops_nothing_unlisted() {
    explore(Scope::Departure, 0..DEPARTURE_CASES);
}

#[test]
fn a_restore_after_a_set_back_gives_no_all_clear_for_an_entity() {
    let case = Case::from_steps(&[
        ("back up", 4_066_571_587_543_007_802),
        ("step the clock", 15_460_072_862_918_858_451),
        ("check who can lift another's restriction", 7_021_473_134_731_219_184),
        ("set the time back", 12_138_489_808_123_502_031),
        ("restore a backup", 9_470_773_956_000_060_902),
        ("revoke a leak", 225_989_822_829_951_364),
    ]);
    let events = case.run(&is_known).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(events.contains(&"revoke a leak") && !events.contains(&"an all-clear"), "{events:?}");
}

#[test]
fn a_leak_report_lists_a_synced_copy_that_only_a_lost_write_has_made() {
    let case = Case::from_steps(&[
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
    ]);
    let events = case.run(&is_known).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(events.contains(&"a leaked value that only a destination has"), "{events:?}");
}

#[test]
fn reports_and_restores_agree_with_real_requests() {
    explore(Scope::Access, 0..ACCESS_CASES);
}

#[test]
fn all_features_keep_their_promises_together() {
    explore(Scope::Product, 0..PRODUCT_CASES);
}

#[test]
#[ignore = "faults: takes ten minutes"]
fn reports_and_restores_agree_in_many_more_cases() {
    explore(Scope::Access, ACCESS_CASES..11 * ACCESS_CASES);
}

#[test]
#[ignore = "faults: takes six minutes"]
fn all_features_keep_their_promises_in_many_more_cases() {
    explore(Scope::Product, PRODUCT_CASES..11 * PRODUCT_CASES);
}

fn explore(scope: Scope, cases: Range<u64>) {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (next, counts) = (AtomicU64::new(cases.start), Mutex::new(BTreeMap::<_, u64>::new()));
    let run_cases = || {
        while let number = next.fetch_add(1, Relaxed)
            && cases.contains(&number)
        {
            let case = Case::generate(scope, seed, number);
            let events = case.run(&is_known).unwrap_or_else(|failure| {
                next.store(cases.end, Relaxed);
                panic!(
                    "PROPTEST_RNG_SEED={seed}, case {number}: {}",
                    Case::shrink(failure, &is_known)
                )
            });
            let mut counts = counts.lock().unwrap();
            events.into_iter().for_each(|it| *counts.entry(it).or_default() += 1);
        }
    };
    // The cases are independent, and on one thread they would outlast all other tests.
    std::thread::scope(|threads| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            threads.spawn(run_cases);
        }
    });
    let counts = counts.into_inner().unwrap();
    println!("{counts:#?}");
    // A cluster that refuses everything, or never gives an all-clear, violates no property.
    let own = match scope {
        Scope::Access => actions::ACCESS,
        Scope::Product => actions::PRODUCT,
        Scope::Departure => actions::DEPARTURE,
    };
    let events = properties::REQUIRED_EVENTS.iter().filter(|it| it.0 == scope);
    let actions = own.iter().map(|action| (action.name, 1));
    for (event, per_100_cases) in actions.chain(events.map(|it| (it.1, it.2))) {
        let count = counts.get(event).copied().unwrap_or(0);
        let minimum = (per_100_cases * (cases.end - cases.start) / 100).max(1);
        assert!(count >= minimum, "the run is vacuous: {count} of {minimum} times {event:?}");
    }
}
