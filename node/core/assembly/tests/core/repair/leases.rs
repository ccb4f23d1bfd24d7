//! Leases of an external system that both halves use.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use conclave_core::testing::Bench;
use conclave_mount::testing::LeasingEngine;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::finding;
use crate::kernel::leases::external_system::{FakeSystem, external_bench};

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn every_external_key_has_a_lease_and_every_lease_a_key(
        steps in prop::collection::vec((0..3_u8, 0..8_u8, 0..64_usize), 20),
        short_log in 0..20_usize,
    ) {
        let (east, external) = external_bench();
        let mut tokens = vec![east.create_token(&json!({})), east.create_token(&json!({}))];
        let mut leases = Vec::from_iter(tokens.iter().map(|token| east.issue_lease_as(token, KEY)));
        let (west, mut short) = (fork(&east, &external), east.freeze());
        for (index, (half, action, choice)) in steps.into_iter().enumerate() {
            let half = if half == 0 { &west } else { &east };
            let (token, lease) = (&tokens[choice % tokens.len()], &leases[choice % leases.len()]);
            let has_token = half.write("auth/token/lookup", &json!({"token": token})).is_ok();
            match action {
                0 => tokens.push(half.create_token(&json!({}))),
                1 => drop(half.post("auth/token/revoke", &json!({"token": token}))),
                2 => drop(half.post("sys/leases/revoke", &json!({"lease_id": lease}))),
                3 => drop(half.post("sys/leases/renew", &json!({"lease_id": lease}))),
                5.. if has_token => leases.push(half.issue_lease_as(token, KEY)),
                _ => half.tend_after(200),
            }
            if index == short_log {
                short = east.freeze();
            }
        }
        for old in [&short, &east, &short] {
            west.repair_from(old);
            west.tend_after(2);
        }
        west.tend_after(2);
        prop_assert_eq!(external.count(), leases.iter().filter(|id| west.has_lease(id)).count());
        west.tend_after(601);
        prop_assert_eq!(external.count(), 0);
    }
}

#[test]
fn a_lease_is_repaired_only_after_its_revocation() {
    let (east, external) = external_bench();
    let (parent, prefixed) = (east.create_token(&json!({})), east.issue_lease("secret/keys/900"));
    let west = fork(&east, &external);
    let [orphaned, adopted] =
        [&parent, &east.create_token(&json!({}))].map(|it| east.issue_lease_as(it, KEY));
    east.issue_lease("secret/keys/900");
    east.post("sys/leases/revoke-prefix/secret/keys/900", &json!({"sync": false})).unwrap();
    west.post("auth/token/revoke", &json!({"token": parent})).unwrap();

    external.is_down.store(true, Relaxed);
    west.repair_from(&east);
    west.tend_after(5);
    assert_eq!(finding(&west.lost_writes(), &orphaned)["status"], "repairing");
    external.is_down.store(false, Relaxed);
    west.tend_after(100);
    assert_eq!(finding(&west.lost_writes(), &orphaned)["status"], "repaired");
    assert!(external.count() == 1 && west.has_lease(&adopted) && !west.has_lease(&prefixed));
    assert!(
        west.post("sys/leases/renew", &json!({"lease_id": adopted})).is_err(),
        "its token is lost"
    );
}

fn fork(east: &Bench, external: &Arc<FakeSystem>) -> Bench {
    let mut west = east.fork();
    west.core =
        west.core_with(Arc::new(LeasingEngine { kind: "kv", outside: Some(external.clone()) }));
    west
}

const KEY: &str = "secret/keys/600";
