//! Leases end by expiry, by revocation, and with their token or mount.

mod external;
pub(crate) mod external_system;
mod failing;
mod hvac;
mod limits;
mod logins;
mod namespaces;
mod token_quotas;

use std::sync::atomic::Ordering;

use conclave_core::testing::code;
use conclave_kernel::{Error, ErrorCode};
use serde_json::{Value, json};

use external_system::{external_bench, lease_bench};

const LOOKUP: &str = "sys/leases/lookup";

/// The message of an `InvalidRequest` error. Vault clients compare it.
fn refusal(result: Result<Value, Error>) -> String {
    let error = result.unwrap_err();
    assert_eq!(error.code, ErrorCode::InvalidRequest);
    error.message
}

#[test]
fn a_lease_is_looked_up_listed_renewed_and_expires() {
    let bench = lease_bench();
    let before = bench.ledger.row_count();
    let response = bench.get("secret/keys/60/100").unwrap();
    assert_eq!((response.renewable, response.lease_duration_s), (true, 60));
    let id = response.lease_id.as_str();
    let (path, name) = id.rsplit_once('/').unwrap();
    assert_eq!((path, name.len()), ("secret/keys/60/100", 24));

    let shown = bench.write(LOOKUP, &json!({"lease_id": id})).unwrap();
    assert_eq!(shown["id"], id);
    assert_eq!((&shown["ttl"], &shown["renewable"]), (&json!(60), &json!(true)));
    assert_eq!(shown["last_renewal"], Value::Null);
    assert_eq!(bench.list(LOOKUP).unwrap(), json!({"keys": ["secret/"]}));
    assert_eq!(bench.list(&format!("{LOOKUP}/{path}")).unwrap(), json!({"keys": [name]}));

    bench.tend_after(50);
    let renew = |body: Value| bench.post("sys/leases/renew", &body);
    let renewed = renew(json!({"lease_id": id, "increment": "20s"})).unwrap();
    assert_eq!((renewed.lease_id.as_str(), renewed.lease_duration_s), (id, 20));
    let renewed = renew(json!({"lease_id": id})).unwrap();
    assert_eq!(renewed.lease_duration_s, 50, "capped by the max TTL");
    assert_eq!(renewed.warnings.len(), 1);
    bench.tend_after(49);
    assert!(bench.has_lease(id));
    // The lease is invalid from its expiry time, even before the leader revokes it.
    bench.wait_ms(1000);
    assert_eq!(refusal(bench.write(LOOKUP, &json!({"lease_id": id}))), "invalid lease");
    assert_eq!(refusal(bench.write("sys/renew", &json!({"lease_id": id}))), "lease not found");
    bench.tend_after(1);
    assert_eq!(code(bench.list(LOOKUP)), ErrorCode::NotFound);
    // Only the row that marks the root token as a lease owner remains.
    assert_eq!(bench.ledger.row_count(), before + 1);
}

#[test]
fn leases_are_revoked_by_id_on_current_and_legacy_paths() {
    let bench = lease_bench();
    let id = bench.issue_lease("secret/keys/60");
    let revoke = |path: &str, body: Value| bench.post(path, &body).unwrap().goes_on;
    assert!(
        revoke("sys/leases/revoke", json!({"lease_id": id, "sync": false})),
        "it continues after the response"
    );
    assert!(!bench.has_lease(&id), "it is invalid immediately");
    assert!(!revoke("sys/revoke", json!({"lease_id": id})), "revoking it again succeeds");
    for path in ["sys/leases/revoke", "sys/revoke"] {
        let id = bench.issue_lease("secret/keys/60");
        assert!(!revoke(&format!("{path}/{id}"), json!({})));
        assert!(!bench.has_lease(&id));
    }
    bench.tend();
    let rows = bench.ledger.row_count();
    assert!(!revoke("sys/leases/revoke", json!({"lease_id": "no/such"})));
    assert_eq!(bench.ledger.row_count(), rows);
    let missing = refusal(bench.write("sys/leases/revoke", &json!({})));
    assert!(missing.starts_with("lease_id must be specified"), "{missing}");
    let fixed = bench.issue_lease("secret/fixed/60");
    let refused = refusal(bench.write("sys/leases/renew", &json!({"lease_id": fixed})));
    assert_eq!(refused, "lease is not renewable");
}

#[test]
fn a_prefix_revocation_affects_only_the_leases_below_the_prefix() {
    let bench = lease_bench();
    let below: Vec<_> =
        (0..30).map(|n| bench.issue_lease(&format!("secret/keys/60/{n}"))).collect();
    let beside = bench.issue_lease("secret/keys/600");
    bench.write("sys/leases/revoke-prefix/secret/keys/60", &json!({"sync": false})).unwrap();
    // A lease that is issued after the request is not revoked.
    bench.wait_ms(1);
    let later = bench.issue_lease("secret/keys/60/1");
    bench.tend();
    assert!(below.iter().all(|id| !bench.has_lease(id)));
    assert!(bench.has_lease(&beside) && bench.has_lease(&later));
    for (path, body) in [
        ("sys/revoke-prefix/secret/keys/60", json!({})),
        ("sys/revoke-force/secret/keys/600", json!({})),
    ] {
        bench.write(path, &body).unwrap();
    }
    assert!(!bench.has_lease(&beside) && !bench.has_lease(&later));
}

/// The case of the batch token is CVE-2020-25816.
#[test]
fn leases_end_with_their_token_or_any_of_its_ancestors() {
    let bench = lease_bench();
    let root = bench.root_token.clone();
    let create = |parent: &str, body: &Value| bench.create_child(parent, body);
    let child = json!({"policies": ["root"]});

    // Revoking the top of a chain of three tokens.
    let top = create(&root, &child);
    let middle = create(&top, &child);
    let leaf = create(&middle, &child);
    let ids: Vec<_> = [&leaf, &top, &middle, &leaf, &root]
        .into_iter()
        .map(|token| bench.issue_lease_as(token, "secret/keys/600"))
        .collect();
    bench.write("auth/token/revoke", &json!({"token": top})).unwrap();
    assert!(ids[..4].iter().all(|id| !bench.has_lease(id)), "before the leader revokes them");
    bench.tend();
    let left = bench.list(&format!("{LOOKUP}/secret/keys/600"));
    let name = ids[4].rsplit_once('/').unwrap().1;
    assert_eq!(left.unwrap(), json!({"keys": [name]}));

    // `revoke-orphan` revokes the token's own leases, but not those of its children.
    let above = create(&root, &child);
    let below = create(&above, &child);
    let (own, kept) = (
        bench.issue_lease_as(&above, "secret/keys/600"),
        bench.issue_lease_as(&below, "secret/keys/600"),
    );
    bench.write("auth/token/revoke-orphan", &json!({"token": above})).unwrap();
    bench.tend();
    assert!(!bench.has_lease(&own) && bench.has_lease(&kept));

    // Expiry of the token, which a renewal postpones.
    let short = create(&root, &json!({"policies": ["root"], "ttl": "10s"}));
    let id = bench.issue_lease_as(&short, "secret/keys/600");
    bench.tend_after(9);
    bench.post_as(&short, "auth/token/renew-self", &json!({})).unwrap();
    bench.tend_after(9);
    assert!(bench.has_lease(&id));
    bench.tend_after(2);
    assert!(!bench.has_lease(&id));

    // A renewal that shortens the token's TTL also shortens its leases.
    let long = create(&root, &json!({"policies": ["root"], "ttl": "1h"}));
    let id = bench.issue_lease_as(&long, "secret/keys/600");
    let shorter = json!({"increment": "5s"});
    bench.post_as(&long, "auth/token/renew-self", &shorter).unwrap();
    let rows = bench.ledger.row_count();
    bench.tend_after(6);
    assert!(!bench.has_lease(&id) && bench.ledger.row_count() < rows);

    // A batch token is not stored, so its leases are capped at its TTL.
    let batch = json!({"policies": ["default", "reader"], "type": "batch", "ttl": "5s"});
    bench.write_policy("reader", r#"path "secret/*" { capabilities = ["read"] }"#);
    let parent = create(&root, &child);
    let batch = create(&parent, &batch);
    let response = bench.get_as(&batch, "secret/keys/600").unwrap();
    assert_eq!(response.lease_duration_s, 5);
    bench.tend_after(6);
    assert!(!bench.has_lease(&response.lease_id));
}

#[test]
fn a_revoked_lease_owner_leaves_no_row_however_it_was_renewed() {
    let bench = lease_bench();
    let rows = bench.ledger.row_count();
    for (increment, waited_s) in [("60s", 0), ("30s", 0), ("1h", 0), ("1h", 61)] {
        let body = json!({"policies": ["root"], "ttl": "60s", "no_parent": true});
        let token = bench.create_token(&body);
        bench.issue_lease_as(&token, "secret/keys/600");
        bench.write("auth/token/renew", &json!({"token": token, "increment": increment})).unwrap();
        bench.tend_after(waited_s);
        bench.write("auth/token/revoke", &json!({"token": token})).unwrap();
        bench.tend();
        assert_eq!(bench.ledger.row_count(), rows, "by {increment}, after {waited_s} s");
    }
}

/// The last use revokes the token, which would revoke the lease too.
#[test]
fn the_last_use_of_a_token_issues_no_lease() {
    let (bench, external) = external_bench();
    let once = bench.create_token(&json!({"policies": ["root"], "num_uses": 1}));
    let refused = bench.get_as(&once, "secret/keys/600");
    let refused = refused.unwrap_err();
    assert!(refused.message.starts_with("Secret cannot be returned"), "{}", refused.message);
    assert_eq!(external.count(), 0);
}

/// Like CVE-2020-7220, for a mount: a revocation that fails is retried until the external keys are
/// gone.
#[test]
fn disabling_or_moving_a_mount_revokes_its_leases_despite_failures() {
    for moves in [false, true] {
        let (bench, external) = external_bench();
        let ids: Vec<_> = (0..20).map(|_| bench.issue_lease("secret/keys/600")).collect();
        let set_down = |is_down| external.is_down.store(is_down, Ordering::Relaxed);
        if moves {
            bench.write("sys/remount", &json!({"from": "secret", "to": "moved"})).unwrap();
        } else {
            bench.delete("sys/mounts/secret").unwrap();
            // A new mount at the same path is not affected.
            bench.write("sys/mounts/secret", &json!({"type": "kv"})).unwrap();
            bench.issue_lease("secret/keys/600");
        }
        let others = usize::from(!moves);
        set_down(true);
        bench.tend();
        bench.maintain(5);
        assert!(ids.iter().all(|id| !bench.has_lease(id)));
        assert_eq!(external.count(), 20 + others, "no key can be revoked yet");
        set_down(false);
        bench.tend_after(120);
        bench.maintain(5);
        assert_eq!(external.count(), others);
    }
}

/// More leases expire at once than fit into one log entry, also after a long time without a leader.
#[test]
fn many_leases_expire_together() {
    let bench = lease_bench();
    for seconds in [5, 70_000, 5] {
        for _ in 0..60 {
            bench.issue_lease(&format!("secret/keys/{seconds}"));
        }
    }
    let rows = bench.ledger.row_count();
    bench.tend_after(6);
    assert_eq!(bench.ledger.row_count(), rows - 120 * 4, "three per lease, one for the engine");
    bench.tend_after(90_000);
    assert_eq!(bench.ledger.row_count(), rows - 180 * 4);
}
