//! Batch tokens, which only the access history knows.

use std::sync::Arc;

use conclave_core::testing::{Bench, client_token, entity_id, parsed};
use conclave_kernel::rows;
use conclave_kernel::testing::finish;
use serde_json::{Value, json};

use super::{column, items, log_in, readers, review, rule};
use crate::cheap_hashes;

fn bench() -> Bench {
    let bench = Bench::new();
    let userpass = Arc::new(cheap_hashes::userpass(bench.workers.clone()));
    let bench = bench.with_engine(userpass);
    bench.core.history().start();
    bench.write("sys/auth/userpass", &json!({"type": "userpass"})).unwrap();
    bench.write("secret/data/app", &json!({"data": {}})).unwrap();
    bench.write_policy("reader", &rule("secret/data/app", "read"));
    bench
}

fn names(report: &Value) -> Vec<&str> {
    let rows = items(&report["subjects"]).filter(|row| row["token_type"] == "batch");
    rows.map(|row| row["name"].as_str().unwrap()).collect()
}

fn draft() -> Value {
    json!({"name": "reader", "policy": rule("other", "read")})
}

#[test]
fn a_batch_token_is_listed_until_it_expires() {
    let bench = bench();
    let body = json!({"type": "batch", "policies": "reader", "ttl": "700h", "display_name": "job"});
    let token = bench.create_token(&body);
    for expected in [&["token-job"][..], &[]] {
        assert_eq!(bench.get_as(&token, "secret/data/app").is_err(), expected.is_empty());
        for report in [readers(&bench, "secret/app"), review(&bench, "dry-run", &draft())] {
            assert_eq!(names(&report), expected);
            assert_eq!(report["complete"], true);
        }
        let unused = review(&bench, "hygiene", &json!({"kinds": "unused_policy"}));
        assert_eq!(column(&unused["findings"], "name") == ["reader"], expected.is_empty());
        bench.advance_clock_s(701 * 3600);
    }
}

#[test]
fn a_batch_token_outlives_its_user_and_has_its_entitys_policies() {
    let bench = bench();
    for (name, own, of_entity) in [("ada", "reader", ""), ("bob", "", "reader"), ("eve", "", "")] {
        let path = format!("auth/userpass/users/{name}");
        bench
            .write(&path, &json!({"password": "p", "token_type": "batch", "token_policies": own}))
            .unwrap();
        let auth = log_in(&bench, name, "p");
        bench
            .write("identity/entity", &json!({"id": entity_id(&auth), "policies": of_entity}))
            .unwrap();
        bench.delete(&path).unwrap();
        assert_eq!(bench.get_as(&client_token(&auth), "secret/data/app").is_ok(), name != "eve");
    }
    assert_eq!(names(&readers(&bench, "secret/app")), ["userpass-ada", "userpass-bob"]);
}

#[test]
fn a_report_is_incomplete_while_tokens_from_before_the_history_may_be_valid() {
    let bench = bench();
    let mut tx = bench.transaction();
    tx.put(&rows::versions(), b"\x0a\x17\x0a\x151.17.0+conclave.0.1.0"[..].into()).unwrap();
    finish(tx.commit(None)).unwrap();
    for is_complete in [false, true] {
        let report = review(&bench, "who-can", &json!({"path": "secret/app"}));
        assert_eq!(report["complete"], is_complete);
        bench.wait_ms(33 * 86_400_000);
    }
}

#[test]
fn a_report_is_incomplete_if_the_history_was_off() {
    let bench = bench();
    for enabled in [false, true] {
        bench.write("sys/config/access-history", &json!({"enabled": enabled})).unwrap();
        bench.create_token(&json!({"type": "batch", "policies": "reader"}));
        bench.advance_clock_s(60);
        for (route, body) in [("who-can", json!({"path": "secret/app"})), ("dry-run", draft())] {
            let response = bench.post(&format!("sys/access/{route}"), &body).unwrap();
            assert!(response.warnings.concat().contains("batch tokens"), "{enabled}");
            assert_eq!(parsed(response.data)["complete"], false);
        }
    }
    let roles = review(&bench, "who-can", &json!({"path": "secret/app", "kinds": "role"}));
    assert_eq!(roles["complete"], true);
}
