use proptest::prelude::*;

use super::*;

fn readings(clocks: &[(u64, u64)]) -> Vec<Reading> {
    let reading = |(wall_ms, cluster_ms): &(u64, u64)| Reading {
        node_id: *wall_ms % 97,
        wall_ms: *wall_ms,
        cluster_ms: *cluster_ms,
        at: Duration::ZERO,
    };
    clocks.iter().map(reading).collect()
}

fn wall_clocks(clocks: &[u64]) -> Vec<Reading> {
    readings(&clocks.iter().map(|wall_ms| (*wall_ms, 0)).collect::<Vec<_>>())
}

#[test]
fn a_single_voter_uses_its_own_clock() {
    assert_eq!(agree(&wall_clocks(&[123_456]), 1), Ok(123_456));
}

#[test]
fn a_known_cluster_time_overrides_wall_clocks() {
    assert_eq!(agree(&readings(&[(900_000, 0), (900_000, 0), (1, 50_000)]), 2), Ok(50_000));
    assert_eq!(agree(&readings(&[(1, 40_000), (2, 50_000)]), 3), Ok(50_000));
}

#[test]
fn an_outlier_clock_is_ignored() {
    assert_eq!(agree(&wall_clocks(&[100_000, 9_999_999, 101_000]), 2), Ok(100_000));
    assert_eq!(agree(&wall_clocks(&[100_000, 102_000, 104_000]), 2), Ok(102_000));
}

#[test]
fn a_majority_of_clocks_must_agree() {
    let disagreement = agree(&wall_clocks(&[100_000, 105_001]), 2).unwrap_err();
    assert_eq!(disagreement.needed, 2);
    let description = disagreement.describe();
    assert!(
        description.contains("100000 (+0 ms)") && description.contains("105001 (+5001 ms)"),
        "{description}"
    );
    assert_eq!(agree(&wall_clocks(&[100_000, 105_000]), 2), Ok(100_000));
    assert!(agree(&wall_clocks(&[100_000]), 2).is_err(), "too few voters responded");
    assert!(agree(&[], 1).is_err());
}

#[test]
fn wall_clocks_are_not_used_while_a_voter_is_pending() {
    assert!(should_wait(&wall_clocks(&[100_000, 100_000]), 3));
    assert!(!should_wait(&wall_clocks(&[100_000, 100_000, 100_000]), 3));
    assert!(
        !should_wait(&readings(&[(100_000, 0), (100_000, 7)]), 3),
        "one voter knows the cluster time"
    );
}

#[test]
fn a_reading_advances_with_the_monotonic_clock() {
    let mut reading =
        Reading { at: Duration::from_millis(40), ..readings(&[(1_000, 7)])[0].clone() };
    reading.advance_to(Duration::from_millis(100));
    assert_eq!((reading.wall_ms, reading.cluster_ms), (1_060, 67));
    let mut unknown = wall_clocks(&[1_000])[0].clone();
    unknown.advance_to(Duration::from_millis(100));
    assert_eq!(unknown.cluster_ms, 0, "an unknown cluster time stays unknown");
}

proptest! {
    /// Whatever a minority of clocks shows, the agreed time stays close to the majority's clocks.
    #[test]
    fn a_minority_of_faulty_clocks_cannot_set_the_time(
        correct in prop::collection::vec(1_000_000..1_005_000_u64, 3),
        faulty in prop::collection::vec(1..u64::MAX / 2, 2),
    ) {
        let all: Vec<u64> = correct.iter().chain(&faulty).copied().collect();
        let agreed = agree(&wall_clocks(&all), 3).expect("three of five agree");
        let (first, last) = (correct.iter().min().unwrap(), correct.iter().max().unwrap());
        // A faulty clock can shift the result by the allowed spread at most.
        prop_assert!(agreed + CLOCK_SPREAD_MS_MAX >= *first);
        prop_assert!(agreed <= *last + CLOCK_SPREAD_MS_MAX);
    }

    #[test]
    fn reading_order_does_not_matter(clocks in prop::collection::vec(1..30_000_u64, 1..7)) {
        let quorum = clocks.len() / 2 + 1;
        let mut backwards = clocks.clone();
        backwards.reverse();
        prop_assert_eq!(agree(&wall_clocks(&clocks), quorum), agree(&wall_clocks(&backwards), quorum));
    }
}
