//! `sys/pause` and `sys/resume`.

use conclave_kernel::pause::Pause;
use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, Operation, Token};
use serde_json::json;

use crate::testing::{Bench, code};
use crate::tests::tokens::text;

fn state(bench: &Bench) -> Pause {
    Pause::at(&bench.core.kernel().transaction()).unwrap()
}

#[test]
fn pausing_and_resuming_need_sudo() {
    let bench = Bench::new();
    let policy = r#"path "sys/*" { capabilities = ["update"] }"#;
    bench.write("sys/policies/acl/no-sudo", &json!({"policy": policy})).unwrap();
    let token = text(&bench.make(&bench.root(), &json!({"policies": ["no-sudo"]})));
    for (path, cause) in [("sys/pause", Some("operator")), ("sys/resume", None)] {
        let mut request = bench.request(Operation::Write, path, b"");
        request.token = Some(Token::new(token.clone()));
        assert_eq!(code(bench.send(&request)), ErrorCode::PermissionDenied);
        for _ in 0..2 {
            bench.write(path, &json!({})).unwrap();
            assert_eq!(state(&bench).cause(), cause);
        }
    }
}

#[test]
fn an_older_member_prevents_pausing_but_not_resuming() {
    let bench = Bench::new();
    bench.write("sys/pause", &json!({})).unwrap();
    *bench.node.feature_level.lock().unwrap() = Some(2);
    bench.write("sys/resume", &json!({})).unwrap();
    assert_eq!(code(bench.write("sys/pause", &json!({}))), ErrorCode::InvalidRequest);
    assert!(!state(&bench).is_paused());
}

#[test]
fn a_resume_from_before_a_restore_does_not_resume_the_copy() {
    let bench = Bench::new();
    let ledger = bench.core.barrier().ledger();
    let before = ledger.view();
    finish(Pause::default().copied(1, 1).store(ledger.as_ref(), before.as_ref())).unwrap();
    let late = finish(Pause::default().resumed().store(ledger.as_ref(), before.as_ref()));
    assert_eq!(code(late), ErrorCode::Busy);
    assert!(state(&bench).is_copy());
}
