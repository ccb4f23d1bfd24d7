//! `auth/token/tidy` deletes the rows of expired and revoked tokens, and nothing else.

use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, Operation};
use serde_json::json;

use super::tokens::text;
use crate::core::Core;
use crate::testing::{Bench, code};

const TIDY: &str = "auth/token/tidy";

/// More rounds than any sweep in these tests needs.
const STEPS_MAX: usize = 40;

impl Bench {
    /// Requests a sweep and runs it on `core`.
    fn tidy_on(&self, core: &Core) {
        self.write(TIDY, &json!({})).unwrap();
        self.work_on(core);
    }

    fn work_on(&self, core: &Core) {
        for _ in 0..STEPS_MAX {
            finish(core.maintain()).unwrap();
        }
        let settled = self.ledger.revision();
        finish(core.maintain()).unwrap();
        assert_eq!(self.ledger.revision(), settled, "nothing is left to do");
    }

    fn keep(&self, token: &str, name: &str) {
        let path = format!("cubbyhole/{name}");
        self.as_token(token, Operation::Write, &path, &json!({"x": 1})).unwrap();
    }
}

#[test]
fn expired_and_revoked_tokens_leave_no_row_behind() {
    let bench = Bench::new();
    let before = bench.ledger.row_count();
    let top = text(&bench.make(&bench.root(), &json!({"policies": ["root"], "ttl": "1h"})));
    for number in 0..200 {
        let maker = if number % 2 == 0 { bench.root() } else { top.clone() };
        let policies = json!({"policies": ["default"], "ttl": "10s"});
        let child = text(&bench.make(&maker, &policies));
        if number % 3 == 0 {
            bench.keep(&child, "a/b");
        }
    }
    // Revocation deletes this token's row, but leaves its cubbyhole to the sweep.
    let gone = text(&bench.make(&bench.root(), &json!({"policies": ["default"]})));
    bench.keep(&gone, "c");
    bench.write("auth/token/revoke", &json!({"token": gone})).unwrap();
    bench.write("auth/token/revoke", &json!({"token": top})).unwrap();
    bench.pass(10);
    bench.tidy_on(&bench.core);
    assert_eq!(bench.ledger.row_count(), before);
}

#[test]
fn valid_tokens_and_their_cubbyholes_are_kept() {
    let bench = Bench::new();
    let mut chain = vec![text(&bench.make(&bench.root(), &json!({"policies": ["root"]})))];
    for _ in 0..5 {
        let last = chain.last().unwrap().clone();
        chain.push(text(&bench.make(&last, &json!({"policies": ["root"]}))));
    }
    chain.iter().for_each(|token| bench.keep(token, "a"));
    let before = bench.ledger.row_count();
    bench.tidy_on(&bench.core);
    bench.tidy_on(&bench.core);
    assert_eq!(bench.ledger.row_count(), before);
    for token in &chain {
        let kept = bench.as_token(token, Operation::Read, "cubbyhole/a", &json!({}));
        assert!(kept.is_ok());
    }
}

#[test]
fn a_large_cubbyhole_is_deleted_in_batches() {
    let bench = Bench::new();
    let before = bench.ledger.row_count();
    let token = text(&bench.make(&bench.root(), &json!({"policies": ["default"], "ttl": "10s"})));
    (0..600).for_each(|number| bench.keep(&token, &format!("d{}/{number}", number % 5)));
    bench.pass(10);
    bench.tidy_on(&bench.core);
    assert_eq!(bench.ledger.row_count(), before);
}

#[test]
fn children_survive_the_sweep_after_revoke_orphan() {
    let bench = Bench::new();
    let before = bench.ledger.row_count();
    let top = text(&bench.make(&bench.root(), &json!({"policies": ["root"], "ttl": "1h"})));
    let child = text(&bench.make(&top, &json!({"policies": ["root"], "ttl": "1h"})));
    let grandchild = text(&bench.make(&child, &json!({"ttl": "1h"})));
    let batch = json!({"type": "batch", "policies": ["default"], "ttl": "1h"});
    let batch = text(&bench.make(&top, &batch));
    assert!(bench.lives(&batch));
    bench.write("auth/token/revoke-orphan", &json!({"token": top})).unwrap();
    assert!(!bench.lives(&batch), "a batch token cannot become an orphan");
    // Two tokens, their accessors, and the revoked parent's row.
    assert_eq!(bench.ledger.row_count(), before + 5);
    bench.tidy_on(&bench.core);
    assert_eq!(bench.ledger.row_count(), before + 5, "the sweep may have missed a child");
    bench.tidy_on(&bench.core);
    assert_eq!(bench.ledger.row_count(), before + 4);
    assert!(bench.lives(&child) && bench.lives(&grandchild) && !bench.lives(&top));
    let shown = bench.write("auth/token/lookup", &json!({"token": child})).unwrap();
    assert_eq!(shown["orphan"], true);
    bench.write("auth/token/revoke", &json!({"token": child})).unwrap();
    assert!(!bench.lives(&grandchild));
}

/// The request is stored, so the next leader restarts the sweep.
#[test]
fn the_next_leader_finishes_the_sweep() {
    let bench = Bench::new();
    let before = bench.ledger.row_count();
    for _ in 0..300 {
        bench.make(&bench.root(), &json!({"policies": ["default"], "ttl": "10s"}));
    }
    bench.pass(10);
    bench.write(TIDY, &json!({})).unwrap();
    finish(bench.core.maintain()).unwrap();
    assert!(bench.ledger.row_count() > before, "one round is not enough");
    bench.work_on(&bench.rival());
    assert_eq!(bench.ledger.row_count(), before);
    // The old leader returns, and its stale progress does no harm.
    bench.work_on(&bench.core);
    assert_eq!(bench.ledger.row_count(), before);
}

#[test]
fn no_sweep_runs_before_it_is_requested_or_due() {
    let bench = Bench::new();
    bench.make(&bench.root(), &json!({"policies": ["default"], "ttl": "10s"}));
    bench.pass(10);
    let before = bench.ledger.row_count();
    bench.work_on(&bench.core);
    assert_eq!(bench.ledger.row_count(), before);
}

#[test]
fn tidy_requires_permission_and_runs_in_the_background() {
    let bench = Bench::new();
    let few = text(&bench.make(&bench.root(), &json!({"policies": ["default"]})));
    let refused = bench.as_token(&few, Operation::Write, TIDY, &json!({}));
    assert_eq!(code(refused), ErrorCode::PermissionDenied);
    let answer = bench.send(&bench.request(Operation::Write, TIDY, b"{}")).unwrap();
    assert!(answer.data.is_none());
    assert!(answer.warnings[0].starts_with("Tidy operation successfully started."));
}

#[test]
fn a_token_with_a_reused_id_inherits_nothing() {
    let bench = Bench::new();
    let body = json!({"id": "chosen", "policies": ["root"]});
    bench.write("auth/token/create", &body).unwrap();
    bench.keep("chosen", "a");
    let child = text(&bench.make("chosen", &json!({"policies": ["root"]})));
    let batch = json!({"type": "batch", "policies": ["default"]});
    let batch = text(&bench.make("chosen", &batch));
    assert!(bench.lives(&child) && bench.lives(&batch));
    bench.write("auth/token/revoke", &json!({"token": "chosen"})).unwrap();
    bench.pass(1);
    bench.write("auth/token/create", &body).unwrap();
    assert!(bench.lives("chosen"));
    assert!(!bench.lives(&child) && !bench.lives(&batch), "their parent was the old token");
    let kept = bench.as_token("chosen", Operation::Read, "cubbyhole/a", &json!({}));
    assert_eq!(code(kept), ErrorCode::NotFound);
    assert!(bench.lives(&text(&bench.make("chosen", &json!({"policies": ["root"]})))));
}
