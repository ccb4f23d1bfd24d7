use std::sync::atomic::Ordering;

use futures::FutureExt;
use proptest::prelude::*;

use super::*;
use crate::test_clocks::ManualClock;

fn time_with_floor(stamped_ms: u64) -> (Arc<ManualClock>, ClusterTime) {
    let clock = Arc::new(ManualClock::default());
    (clock.clone(), ClusterTime::new(clock, stamped_ms))
}

#[test]
fn replayed_entries_do_not_establish_the_time() {
    let (clock, time) = time_with_floor(5_000);
    time.observe_applied(6_000);
    assert_eq!(time.now(), None);
    assert!(time.known().now_or_never().is_none());
    clock.monotonic_ms.store(100, Ordering::Relaxed);
    time.observe(90_000);
    assert_eq!(time.now(), Some(90_000));
    assert!(time.known().now_or_never().is_some());
}

#[test]
fn applied_timestamps_are_a_lower_bound() {
    let (clock, time) = time_with_floor(5_000);
    time.observe(4_000);
    assert_eq!(time.now(), Some(5_000));
    clock.monotonic_ms.store(250, Ordering::Relaxed);
    assert_eq!(time.now(), Some(5_250));
    time.observe_applied(7_000);
    assert_eq!(time.now(), Some(7_000));
}

#[test]
fn a_delayed_message_does_not_move_the_time_back() {
    let (clock, time) = time_with_floor(0);
    time.observe(1_000);
    clock.monotonic_ms.store(500, Ordering::Relaxed);
    time.observe(1_200);
    assert_eq!(time.now(), Some(1_500));
}

#[test]
fn out_of_range_times_are_ignored() {
    let (_clock, time) = time_with_floor(0);
    time.observe(0);
    time.observe(u64::MAX);
    assert_eq!(time.now(), None);
}

/// An event that may affect a node's cluster time.
#[derive(Debug, Clone)]
enum Event {
    WallJumps(u64),
    Passes(u64),
    Receives(u64),
    Applies(u64),
}

fn any_event() -> impl Strategy<Value = Event> {
    prop_oneof![
        (0..TIME_MS_MAX).prop_map(Event::WallJumps),
        (0..10_000_u64).prop_map(Event::Passes),
        (1..200_000_u64).prop_map(Event::Receives),
        (0..200_000_u64).prop_map(Event::Applies),
    ]
}

proptest! {
    /// The cluster time follows the monotonic clock exactly, unless a later time is received.
    #[test]
    fn wall_clock_jumps_never_move_the_cluster_time(
        floor_ms in 0..200_000_u64,
        events in prop::collection::vec(any_event(), 0..60),
    ) {
        let (clock, time) = time_with_floor(floor_ms);
        let mut lowest = floor_ms;
        let mut before = None;
        for event in events {
            let mut allowed = before;
            match event {
                Event::WallJumps(to) => clock.wall_ms.store(to, Ordering::Relaxed),
                Event::Passes(ms) => {
                    clock.monotonic_ms.fetch_add(ms, Ordering::Relaxed);
                    allowed = before.map(|now: u64| now + ms);
                }
                Event::Receives(ms) => {
                    time.observe(ms);
                    lowest = lowest.max(ms);
                    allowed = Some(before.unwrap_or(0).max(lowest));
                }
                Event::Applies(ms) => {
                    time.observe_applied(ms);
                    lowest = lowest.max(ms);
                    allowed = before.map(|now| now.max(ms));
                }
            }
            let now = time.now();
            prop_assert_eq!(now, allowed);
            prop_assert!(now >= before, "it went back from {:?} to {:?}", before, now);
            prop_assert!(now.is_none_or(|now| now >= lowest));
            before = now;
        }
    }
}
