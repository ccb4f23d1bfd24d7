//! `sys/pause` and `sys/resume`.

use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::ErrorCode;
use conclave_kernel::pause::Pause;
use conclave_kernel::testing::finish;
use serde_json::json;

fn state(bench: &Bench) -> Pause {
    Pause::at(&bench.transaction()).unwrap()
}

#[test]
fn pausing_and_resuming_need_sudo() {
    let bench = Bench::new();
    let policy = r#"path "sys/*" { capabilities = ["update"] }"#;
    bench.write_policy("no-sudo", policy);
    let token = bench.create_token(&json!({"policies": ["no-sudo"]}));
    for (path, cause) in [("sys/pause", Some("operator")), ("sys/resume", None)] {
        assert_eq!(code(bench.post_as(&token, path, &json!({}))), ErrorCode::PermissionDenied);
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
    bench.set_feature_level(2);
    bench.write("sys/resume", &json!({})).unwrap();
    assert_invalid(bench.write("sys/pause", &json!({})));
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

#[test]
fn a_drill_is_never_resumed_and_calls_nothing() {
    let bench = Bench::new();
    let ledger = bench.core.barrier().ledger();
    let drill = Pause::default().marked_as_drill(1);
    finish(drill.store(ledger.as_ref(), ledger.view().as_ref())).unwrap();
    bench.write("sys/pause", &json!({})).unwrap();
    let file = json!({"type": "file", "options": {"file_path": "discard"}});
    let refusals = [
        bench.write("sys/resume", &json!({"force": true})).map(drop),
        bench.write("sys/resume-check", &json!({})).map(drop),
        bench.write("sys/audit/file", &file).map(drop),
        finish(bench.kernel().network().resolve("db.example.com", 5432)).map(drop),
        finish(bench.kernel().engines.network.lookup_txt("example.com", None)).map(drop),
    ];
    for refusal in refusals.map(Result::unwrap_err) {
        assert!(refusal.message.contains("drill or rehearsal"), "{refusal}");
    }
    for later in [state(&bench), drill.resumed(), drill.restored(2).copied(3, 4).resumed()] {
        assert_eq!((later.cause(), later.is_copy()), (Some("drill"), true));
    }
}

#[test]
fn the_commit_of_a_restore_revokes_newer_batch_tokens_and_a_pause_keeps_that() {
    let bench = Bench::new();
    let issue = || {
        bench.advance_clock_ms(1);
        let token = bench.create_token(&json!({"type": "batch", "policies": ["default"]}));
        bench.write("secret/data/later", &json!({"data": {"a": "b"}})).unwrap();
        token
    };
    let (older, backup, newer) = (issue(), bench.back_up(), issue());
    bench.restore(backup);
    let tokens = [older, newer, issue()];
    let valid = || tokens.each_ref().map(|token| bench.is_valid_token(token));
    assert_eq!(valid(), [true, false, true]);
    bench.write("sys/pause", &json!({})).unwrap();
    bench.restore(bench.back_up());
    assert_eq!(valid(), [true, false, true]);
}
