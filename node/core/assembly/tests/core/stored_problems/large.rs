//! A state that is too large for the time of one request.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_core::HygieneGauges;
use conclave_core::testing::Bench;
use conclave_kernel::testing::{World, finish};
use conclave_ports::Clock;
use futures::future::BoxFuture;
use serde_json::json;

use super::{Listed, NONE, add_old_secrets, bench, listed};

/// A clock that advances by a millisecond with each reading, so that all work takes time.
struct Ticking(Arc<World>);

impl Clock for Ticking {
    fn wall_ms(&self) -> u64 {
        self.0.wall_ms()
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic_ms.fetch_add(1, Ordering::Relaxed);
        self.0.monotonic()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.0.sleep(duration)
    }
}

fn slow_down(bench: &mut Bench) {
    bench.ports.clock = Arc::new(Ticking(bench.world.clone()));
    bench.fail_over();
}

/// Runs the periodic scan, whose rests end at once.
fn scan(bench: &Bench) {
    bench.world.out_of_time.store(true, Ordering::Relaxed);
    finish(bench.core.refresh_hygiene(&mut HygieneGauges::default())).unwrap();
    bench.world.out_of_time.store(false, Ordering::Relaxed);
}

#[test]
fn a_large_namespace_is_left_to_the_periodic_scan_and_hides_no_small_one() {
    let mut bench = bench();
    add_old_secrets(&bench, "", "kv", 300);
    add_old_secrets(&bench, "team/", "kv", 1);
    let backup = bench.back_up();
    slow_down(&mut bench);
    assert!(Listed::of(&bench, "").unchecked.contains(&": the ages of secrets".into()));
    let second = Listed::of(&bench, "");
    assert_eq!(second.unchecked, [": the ages of secrets"]);
    assert_eq!(second.lines(), ["old_secret team/:kv/"]);

    scan(&bench);
    bench.write("team/kv/data/0", &json!({"data": {"password": "new"}})).unwrap();
    assert_eq!(listed(&bench, ""), ["old_secret :kv/"]);
    let detail = Listed::of(&bench, "").get("old_secret").detail.clone();
    assert!(detail.contains(": 300 (as of "), "{detail}");

    // The result is of no use in a later term, or for another state.
    bench.core.stop_sync();
    assert_eq!(Listed::of(&bench, "").lines(), NONE);
    scan(&bench);
    bench.restore(backup);
    assert!(Listed::of(&bench, "").unchecked.contains(&": the ages of secrets".into()));
}

#[test]
fn successive_requests_cover_many_namespaces() {
    let mut bench = bench();
    for number in 0..60 {
        bench.write(&format!("team/sys/namespaces/n{number}"), &json!({})).unwrap();
        add_old_secrets(&bench, &format!("team/n{number}/"), "kv", usize::from(number == 9));
    }
    slow_down(&mut bench);
    let first = Listed::of(&bench, "").unchecked;
    assert!((1..=22).contains(&first.len()), "{first:?}");
    (0..10).for_each(|_| drop(Listed::of(&bench, "")));
    assert_eq!(listed(&bench, ""), ["old_secret team/n9/:kv/"]);
}

#[test]
fn a_revoked_token_clears_at_once_although_the_tokens_are_not_scanned_again() {
    let mut bench = bench();
    (0..300).for_each(|_| drop(bench.create_token(&json!({"policies": "default"}))));
    let spare = bench.create_token(&json!({}));
    slow_down(&mut bench);
    assert_eq!(Listed::of(&bench, "").unchecked, [": tokens"]);
    scan(&bench);
    let count = || Listed::of(&bench, "").setup().iter().filter(|id| **id == "root_token").count();
    assert_eq!(count(), 2);
    bench.write("auth/token/revoke", &json!({"token": spare})).unwrap();
    assert_eq!(count(), 1);
}
