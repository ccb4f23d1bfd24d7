//! `auth/token/tidy` deletes the rows of expired and revoked tokens, and nothing else.

use conclave_core::Core;
use conclave_core::testing::{Bench, code};
use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, Operation};
use serde_json::json;

const TIDY: &str = "auth/token/tidy";

/// More rounds than any sweep in these tests needs.
const STEPS_MAX: usize = 40;

/// Requests a sweep and runs it on `core`.
fn tidy_on(bench: &Bench, core: &Core) {
    bench.write(TIDY, &json!({})).unwrap();
    finish_sweep(bench, core);
}

fn finish_sweep(bench: &Bench, core: &Core) {
    for _ in 0..STEPS_MAX {
        finish(core.maintain()).unwrap();
    }
    let settled = bench.ledger.revision();
    finish(core.maintain()).unwrap();
    assert_eq!(bench.ledger.revision(), settled, "nothing is left to do");
}

fn write_cubbyhole(bench: &Bench, token: &str, name: &str) {
    let path = format!("cubbyhole/{name}");
    bench.post_as(token, &path, &json!({"x": 1})).unwrap();
}

#[test]
fn expired_and_revoked_tokens_leave_no_row_behind() {
    let bench = Bench::new();
    let before = bench.ledger.row_count();
    let top = bench.create_token(&json!({"policies": ["root"], "ttl": "1h"}));
    for number in 0..200 {
        let maker = if number % 2 == 0 { bench.root_token.clone() } else { top.clone() };
        let policies = json!({"policies": ["default"], "ttl": "10s"});
        let child = bench.create_child(&maker, &policies);
        if number % 3 == 0 {
            write_cubbyhole(&bench, &child, "a/b");
        }
    }
    // Revocation deletes this token's row, but leaves its cubbyhole to the sweep.
    let gone = bench.create_token(&json!({"policies": ["default"]}));
    write_cubbyhole(&bench, &gone, "c");
    bench.write("auth/token/revoke", &json!({"token": gone})).unwrap();
    bench.write("auth/token/revoke", &json!({"token": top})).unwrap();
    bench.advance_clock_s(10);
    tidy_on(&bench, &bench.core);
    assert_eq!(bench.ledger.row_count(), before);
}

#[test]
fn valid_tokens_and_their_cubbyholes_are_kept() {
    let bench = Bench::new();
    let mut chain = vec![bench.create_token(&json!({"policies": ["root"]}))];
    for _ in 0..5 {
        let last = chain.last().unwrap().clone();
        chain.push(bench.create_child(&last, &json!({"policies": ["root"]})));
    }
    chain.iter().for_each(|token| write_cubbyhole(&bench, token, "a"));
    let before = bench.ledger.row_count();
    tidy_on(&bench, &bench.core);
    tidy_on(&bench, &bench.core);
    assert_eq!(bench.ledger.row_count(), before);
    for token in &chain {
        let kept = bench.get_as(token, "cubbyhole/a");
        assert!(kept.is_ok());
    }
}

#[test]
fn a_large_cubbyhole_is_deleted_in_batches() {
    let bench = Bench::new();
    let before = bench.ledger.row_count();
    let token = bench.create_token(&json!({"policies": ["default"], "ttl": "10s"}));
    (0..600)
        .for_each(|number| write_cubbyhole(&bench, &token, &format!("d{}/{number}", number % 5)));
    bench.advance_clock_s(10);
    tidy_on(&bench, &bench.core);
    assert_eq!(bench.ledger.row_count(), before);
}

#[test]
fn children_survive_the_sweep_after_revoke_orphan() {
    let bench = Bench::new();
    let before = bench.ledger.row_count();
    let top = bench.create_token(&json!({"policies": ["root"], "ttl": "1h"}));
    let child = bench.create_child(&top, &json!({"policies": ["root"], "ttl": "1h"}));
    let grandchild = bench.create_child(&child, &json!({"ttl": "1h"}));
    let batch = json!({"type": "batch", "policies": ["default"], "ttl": "1h"});
    let batch = bench.create_child(&top, &batch);
    assert!(bench.is_valid_token(&batch));
    bench.write("auth/token/revoke-orphan", &json!({"token": top})).unwrap();
    assert!(!bench.is_valid_token(&batch), "a batch token cannot become an orphan");
    // Two tokens, their accessors, and the revoked parent's row.
    assert_eq!(bench.ledger.row_count(), before + 5);
    tidy_on(&bench, &bench.core);
    assert_eq!(bench.ledger.row_count(), before + 5, "the sweep may have missed a child");
    tidy_on(&bench, &bench.core);
    assert_eq!(bench.ledger.row_count(), before + 4);
    assert!(
        bench.is_valid_token(&child)
            && bench.is_valid_token(&grandchild)
            && !bench.is_valid_token(&top)
    );
    let shown = bench.write("auth/token/lookup", &json!({"token": child})).unwrap();
    assert_eq!(shown["orphan"], true);
    bench.write("auth/token/revoke", &json!({"token": child})).unwrap();
    assert!(!bench.is_valid_token(&grandchild));
}

/// The request is stored, so the next leader restarts the sweep.
#[test]
fn the_next_leader_finishes_the_sweep() {
    let bench = Bench::new();
    let before = bench.ledger.row_count();
    for _ in 0..300 {
        bench.create_token(&json!({"policies": ["default"], "ttl": "10s"}));
    }
    bench.advance_clock_s(10);
    bench.write(TIDY, &json!({})).unwrap();
    bench.maintain(1);
    assert!(bench.ledger.row_count() > before, "one round is not enough");
    finish_sweep(&bench, &bench.peer());
    assert_eq!(bench.ledger.row_count(), before);
    // The old leader returns, and its stale progress does no harm.
    finish_sweep(&bench, &bench.core);
    assert_eq!(bench.ledger.row_count(), before);
}

#[test]
fn no_sweep_runs_before_it_is_requested_or_due() {
    let bench = Bench::new();
    bench.create_token(&json!({"policies": ["default"], "ttl": "10s"}));
    bench.advance_clock_s(10);
    let before = bench.ledger.row_count();
    finish_sweep(&bench, &bench.core);
    assert_eq!(bench.ledger.row_count(), before);
}

#[test]
fn tidy_requires_permission_and_runs_in_the_background() {
    let bench = Bench::new();
    let few = bench.create_token(&json!({"policies": ["default"]}));
    let refused = bench.post_as(&few, TIDY, &json!({}));
    assert_eq!(code(refused), ErrorCode::PermissionDenied);
    let response = bench.send(&bench.request(Operation::Write, TIDY, b"{}")).unwrap();
    assert!(response.data.is_none());
    assert!(response.warnings[0].starts_with("Tidy operation successfully started."));
}

#[test]
fn a_token_with_a_reused_id_inherits_nothing() {
    let bench = Bench::new();
    let body = json!({"id": "chosen", "policies": ["root"]});
    bench.write("auth/token/create", &body).unwrap();
    write_cubbyhole(&bench, "chosen", "a");
    let child = bench.create_child("chosen", &json!({"policies": ["root"]}));
    let batch = json!({"type": "batch", "policies": ["default"]});
    let batch = bench.create_child("chosen", &batch);
    assert!(bench.is_valid_token(&child) && bench.is_valid_token(&batch));
    bench.write("auth/token/revoke", &json!({"token": "chosen"})).unwrap();
    bench.advance_clock_s(1);
    bench.write("auth/token/create", &body).unwrap();
    assert!(bench.is_valid_token("chosen"));
    assert!(
        !bench.is_valid_token(&child) && !bench.is_valid_token(&batch),
        "their parent was the old token"
    );
    let kept = bench.get_as("chosen", "cubbyhole/a");
    assert_eq!(code(kept), ErrorCode::NotFound);
    assert!(bench.is_valid_token(&bench.create_child("chosen", &json!({"policies": ["root"]}))));
}
