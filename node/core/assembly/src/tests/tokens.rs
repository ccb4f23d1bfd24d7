//! Creating, renewing, looking up and revoking tokens, and token roles.

use std::sync::atomic::Ordering;

use conclave_barrier::ledger::LedgerError;
use conclave_kernel::testing::finish;
use conclave_kernel::tokens::{self, NewToken};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, ErrorCode, Operation, Response, Token};
use serde_json::{Value, json};

use crate::testing::{Bench, code};

impl Bench {
    /// A request with this token in place of the root token.
    pub(super) fn as_token(
        &self,
        token: &str,
        operation: Operation,
        path: &str,
        body: &Value,
    ) -> Result<Response, Error> {
        let mut request = self.request(operation, path, body.to_string().as_bytes());
        request.token = Some(Token::new(token.to_owned()));
        if operation.lists() || operation == Operation::Read {
            request.body = bytes::Bytes::new();
        }
        self.send(&request)
    }

    /// The `auth` of a token made by this one.
    pub(super) fn make(&self, token: &str, body: &Value) -> Value {
        let made = self.as_token(token, Operation::Write, "auth/token/create", body).unwrap();
        serde_json::from_slice(&made.auth.unwrap()).unwrap()
    }

    pub(super) fn root(&self) -> String {
        self.root_token.clone()
    }

    pub(super) fn lives(&self, token: &str) -> bool {
        self.as_token(token, Operation::Read, "auth/token/lookup-self", &json!({})).is_ok()
    }

    pub(super) fn pass(&self, seconds: u64) {
        self.ledger.now_ms.fetch_add(seconds * 1000, Ordering::Relaxed);
    }

    /// Creates `count` descendants of `top`, four per parent. Returns the hashes of the whole tree.
    fn grow(&self, top: &str, count: usize) -> Vec<[u8; 32]> {
        let hash = |text: &str| tokens::hash(&self.barrier, text).unwrap();
        let mut tree = vec![hash(top)];
        while tree.len() <= count {
            let piece = (count + 1 - tree.len()).min(500);
            let made = finish(update(&self.barrier, |tx, now_ms| {
                for _ in 0..piece {
                    let parent = tree[(tree.len() - 1) / 4].to_vec();
                    let new = NewToken { parent, ..NewToken::default() };
                    let made = tokens::create(&self.barrier, &self.ports, tx, new, now_ms)?;
                    tree.push(hash(&made.text));
                }
                Ok(())
            }));
            made.unwrap();
        }
        tree
    }

    fn count_living(&self, tokens: &[[u8; 32]]) -> usize {
        let mut tx = self.barrier.transaction(self.barrier.ledger().view());
        let now_ms = self.ledger.now_ms.load(Ordering::Relaxed);
        let mut lives = |hash: &&[u8; 32]| {
            let record = tokens::load(&mut tx, hash).unwrap();
            record.is_some_and(|record| tokens::is_valid(&mut tx, &record, now_ms).unwrap())
        };
        tokens.iter().filter(|hash| lives(hash)).count()
    }
}

pub(super) fn text(auth: &Value) -> String {
    auth["client_token"].as_str().unwrap().to_owned()
}

#[test]
fn a_child_has_only_the_policies_that_it_was_given() {
    let bench = Bench::new();
    bench
        .write(
            "sys/policies/acl/reader",
            &json!({"policy": "path \"secret/data/a\" { capabilities = [\"read\"] }"}),
        )
        .unwrap();
    bench.write("secret/data/a", &json!({"data": {"x": 1}})).unwrap();
    let child = bench.make(&bench.root(), &json!({"policies": ["reader"], "ttl": "1h"}));
    assert_eq!(child["policies"], json!(["default", "reader"]));
    assert_eq!((&child["lease_duration"], &child["orphan"]), (&json!(3600), &json!(false)));
    let child = text(&child);
    let read = |path| bench.as_token(&child, Operation::Read, path, &json!({}));
    assert!(read("secret/data/a").is_ok());
    assert_eq!(code(read("secret/data/b")), ErrorCode::PermissionDenied);
    assert_eq!(code(read("nowhere/x")), ErrorCode::PermissionDenied, "mounts stay hidden");
    let write = |body| bench.as_token(&child, Operation::Write, "secret/data/a", &body);
    assert_eq!(code(write(json!({"data": {}}))), ErrorCode::PermissionDenied);
    // No rule allows it to create tokens.
    let more = bench.as_token(&child, Operation::Write, "auth/token/create", &json!({}));
    assert_eq!(code(more), ErrorCode::PermissionDenied);
}

/// This holds whichever node revokes the token or ancestor, and also when an ancestor expires.
#[test]
fn a_cached_token_is_invalid_as_soon_as_it_or_an_ancestor_is_revoked() {
    let bench = Bench::new();
    let rival = bench.rival();
    for ended in 0..4 {
        let top = json!({"policies": ["root"], "ttl": "1h"});
        let mut line = vec![text(&bench.make(&bench.root(), &top))];
        for _ in 0..2 {
            let child = bench.make(line.last().unwrap(), &json!({"ttl": "2h"}));
            line.push(text(&child));
        }
        assert!(bench.lives(&line[2]) && bench.lives(&line[2]));
        match line.get(ended) {
            Some(token) => {
                let body = json!({"token": token}).to_string();
                let path = "auth/token/revoke";
                let revoke = bench.request(Operation::Write, path, body.as_bytes());
                finish(rival.handle(&revoke)).unwrap();
            }
            None => bench.pass(3600),
        }
        assert!(!bench.lives(&line[2]), "{ended}");
    }
}

#[test]
fn revoking_a_token_revokes_its_descendants_immediately() {
    let bench = Bench::new();
    let top = text(&bench.make(&bench.root(), &json!({"policies": ["root"], "ttl": "1h"})));
    let mut chain = vec![top.clone()];
    for _ in 0..5 {
        let last = chain.last().unwrap().clone();
        chain.push(text(&bench.make(&last, &json!({"ttl": "1h"}))));
    }
    let orphan = bench
        .as_token(&top, Operation::Write, "auth/token/create-orphan", &json!({"ttl": "1h"}))
        .unwrap();
    let orphan = text(&serde_json::from_slice(&orphan.auth.unwrap()).unwrap());
    assert!(chain.iter().all(|token| bench.lives(token)));
    let before = bench.ledger.revision();
    bench.write("auth/token/revoke", &json!({"token": top})).unwrap();
    assert_eq!(bench.ledger.revision(), before + 1, "one log entry for the whole tree");
    assert!(chain.iter().all(|token| !bench.lives(token)));
    assert!(bench.lives(&orphan));
}

#[test]
fn ten_thousand_tokens_are_revoked_atomically() {
    let bench = Bench::new();
    let top = text(&bench.make(&bench.root(), &json!({"policies": ["root"], "ttl": "1h"})));
    let tree = bench.grow(&top, 10_000);
    let revoke = || bench.write("auth/token/revoke", &json!({"token": top}));
    assert_eq!(bench.count_living(&tree), 10_001);
    bench.ledger.faults.lock().unwrap().commit = Some(LedgerError::Unavailable);
    assert_eq!(code(revoke()), ErrorCode::Unavailable);
    assert_eq!(bench.count_living(&tree), 10_001);
    let before = bench.ledger.revision();
    revoke().unwrap();
    assert_eq!((bench.ledger.revision(), bench.count_living(&tree)), (before + 1, 0));
}

#[test]
fn revoke_orphan_keeps_the_children() {
    let bench = Bench::new();
    let top = text(&bench.make(&bench.root(), &json!({"policies": ["root"], "ttl": "1h"})));
    let child = text(&bench.make(&top, &json!({"ttl": "1h"})));
    bench.write("auth/token/revoke-orphan", &json!({"token": top})).unwrap();
    assert!(!bench.lives(&top) && bench.lives(&child));
}

#[test]
fn tokens_expire_unless_they_are_renewed() {
    let bench = Bench::new();
    let short = text(&bench.make(&bench.root(), &json!({"ttl": "10s", "policies": ["default"]})));
    bench.pass(8);
    let renewed = bench
        .as_token(&short, Operation::Write, "auth/token/renew-self", &json!({"increment": "20s"}))
        .unwrap();
    assert_eq!(auth(Ok(renewed))["lease_duration"], 20);
    bench.pass(19);
    let again = auth(bench.write_raw("auth/token/renew", &json!({"token": short})));
    assert_eq!(again["lease_duration"], 20, "the last increment is reused");
    bench.pass(19);
    assert!(bench.lives(&short));
    bench.pass(1);
    assert!(!bench.lives(&short));
    let capped = json!({"ttl": "10s", "explicit_max_ttl": "15s", "policies": ["default"]});
    let capped = text(&bench.make(&bench.root(), &capped));
    bench.pass(9);
    let renewed =
        bench.as_token(&capped, Operation::Write, "auth/token/renew-self", &json!({})).unwrap();
    let auth: Value = serde_json::from_slice(&renewed.auth.unwrap()).unwrap();
    assert_eq!(auth["lease_duration"], 6);
    bench.pass(6);
    assert!(!bench.lives(&capped), "the explicit max TTL applies");
}

#[test]
fn non_expiring_and_unknown_tokens_cannot_be_renewed() {
    let bench = Bench::new();
    let endless = bench.write_raw("auth/token/renew-self", &json!({})).unwrap_err();
    assert_eq!(endless.message, "lease is not renewable");
    let unknown = bench.write_raw("auth/token/renew", &json!({"token": "hvs.none"}));
    assert_eq!(code(unknown), ErrorCode::InvalidRequest);
}

#[test]
fn a_lookup_without_a_token_field_returns_the_callers_token() {
    let bench = Bench::new();
    assert_eq!(bench.write("auth/token/lookup", &json!({})).unwrap()["id"], bench.root());
    let empty = bench.write("auth/token/lookup", &json!({"token": ""}));
    assert_eq!(code(empty), ErrorCode::PermissionDenied);
    let null = bench.write("auth/token/lookup", &json!({"token": null}));
    assert_eq!(code(null), ErrorCode::InvalidRequest);
}

/// Policies check only the body of such a request, so the query could bypass them.
#[test]
fn a_lookup_with_a_body_takes_no_token_from_the_query() {
    let bench = Bench::new();
    let mut request = bench.request(Operation::Write, "auth/token/lookup", b"{}");
    request.query.insert("token".into(), text(&bench.make(&bench.root(), &json!({}))));
    let told: Value = serde_json::from_slice(&bench.send(&request).unwrap().data.unwrap()).unwrap();
    assert_eq!(told["id"], bench.root());
}

#[test]
fn an_empty_field_does_not_hide_its_legacy_alias() {
    let bench = Bench::new();
    let made = bench.make(&bench.root(), &json!({"ttl": "", "lease": "1m"}));
    assert_eq!(made["lease_duration"], 60);
    let rules = "path \"a\" { capabilities = [\"read\"] }";
    bench.write("sys/policy/old", &json!({"policy": "", "rules": rules})).unwrap();
}

#[test]
fn a_batch_role_refuses_settings_that_batch_tokens_lack() {
    let bench = Bench::new();
    let role = |field: &str| {
        bench.write("auth/token/roles/batch", &json!({"token_type": "batch", field: 60}))
    };
    for field in ["token_period", "token_num_uses"] {
        assert_eq!(code(role(field)), ErrorCode::InvalidRequest, "{field}");
    }
    role("token_explicit_max_ttl").unwrap();
    let body = json!({"policies": ["default"]});
    let made = bench.as_token(&bench.root(), Operation::Write, "auth/token/create/batch", &body);
    let auth: Value = serde_json::from_slice(&made.unwrap().auth.unwrap()).unwrap();
    assert_eq!(json!([auth["token_type"], auth["lease_duration"]]), json!(["batch", 60]));
}

#[test]
fn a_batch_token_cannot_request_an_explicit_max_ttl() {
    let asked = json!({"type": "batch", "policies": ["default"], "explicit_max_ttl": "1m"});
    assert_eq!(code(Bench::new().write("auth/token/create", &asked)), ErrorCode::InvalidRequest);
}

#[test]
fn a_non_expiring_token_is_shown_as_not_renewable() {
    let bench = Bench::new();
    let token = text(&bench.make(&bench.root(), &json!({"policies": ["root"]})));
    let told = bench.write("auth/token/lookup", &json!({"token": token})).unwrap();
    assert_eq!(json!([told["expire_time"], told["renewable"]]), json!([null, false]));
    assert!(told["issue_time"].is_string());
}

#[test]
fn a_token_with_three_uses_serves_three_requests() {
    let bench = Bench::new();
    let few = text(&bench.make(&bench.root(), &json!({"num_uses": 3, "policies": ["default"]})));
    assert!(bench.lives(&few));
    // A handler's error consumes a use too, unlike a policy denial.
    let missing = bench.as_token(&few, Operation::Read, "cubbyhole/nothing", &json!({}));
    assert_eq!(code(missing), ErrorCode::NotFound);
    assert!(bench.lives(&few));
    assert!(!bench.lives(&few));
}

/// The token may have been used after the backup was taken.
#[test]
fn a_restore_invalidates_tokens_with_a_use_limit() {
    let bench = Bench::new();
    let make = |body: Value| text(&bench.make(&bench.root(), &body));
    let once = make(json!({"num_uses": 1}));
    let plain = make(json!({}));
    bench.ledger.restore();
    assert!(!bench.lives(&once) && bench.lives(&plain));
    assert!(bench.lives(&make(json!({"num_uses": 1}))), "new tokens are valid");
}

#[test]
fn a_lookup_shows_the_current_state_of_the_named_token() {
    let bench = Bench::new();
    let parent = text(&bench.make(&bench.root(), &json!({})));
    let child = text(&bench.make(&parent, &json!({"num_uses": 2, "meta": ["a=b"]})));
    bench.write("auth/token/revoke-orphan", &json!({"token": parent})).unwrap();
    let told = |answer: Result<Response, Error>| {
        let data: Value = serde_json::from_slice(&answer.unwrap().data.unwrap()).unwrap();
        json!([data["num_uses"], data["orphan"], data["meta"]])
    };
    let mut by_query = bench.request(Operation::Read, "auth/token/lookup", b"");
    by_query.query.insert("token".into(), child.clone());
    assert_eq!(told(bench.send(&by_query)), json!([2, true, {"a": "b"}]));
    for left in [1, -1] {
        let own = bench.as_token(&child, Operation::Read, "auth/token/lookup-self", &json!({}));
        assert_eq!(told(own)[0], left);
    }
}

#[test]
fn privileged_token_options_require_sudo() {
    let bench = Bench::new();
    let rules = "path \"auth/token/create\" { capabilities = [\"update\"] }";
    bench.write("sys/policies/acl/maker", &json!({"policy": rules})).unwrap();
    let maker = text(&bench.make(&bench.root(), &json!({"policies": ["maker"]})));
    let make = |body: Value| bench.as_token(&maker, Operation::Write, "auth/token/create", &body);
    assert!(make(json!({})).is_ok());
    for (body, said) in [
        (json!({"policies": ["other"]}), "child policies must be subset of parent"),
        (json!({"policies": ["root"]}), "child policies must be subset of parent"),
        (json!({"no_parent": true}), "create orphan token"),
        (json!({"period": "1h"}), "create periodic token"),
        (json!({"id": "chosen"}), "specify token id"),
    ] {
        let error = make(body).unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidRequest);
        assert!(error.message.contains(said), "{}", error.message);
    }
    let orphan = bench.as_token(&maker, Operation::Write, "auth/token/create-orphan", &json!({}));
    assert_eq!(code(orphan), ErrorCode::PermissionDenied, "it has no rule for that path");
}

/// Creates a token through `path` that may read and update `auth/token/*`, without `sudo`.
fn maker(bench: &Bench, path: &str, mut body: Value) -> String {
    let rules = "path \"auth/token/*\" { capabilities = [\"read\", \"update\"] }";
    bench.write("sys/policies/acl/maker", &json!({"policy": rules})).unwrap();
    body["policies"] = json!(["maker"]);
    text(&auth(bench.write_raw(path, &body)))
}

fn auth(answer: Result<Response, Error>) -> Value {
    serde_json::from_slice(&answer.unwrap().auth.unwrap()).unwrap()
}

#[test]
fn create_orphan_needs_no_sudo() {
    let bench = Bench::new();
    let maker = maker(&bench, "auth/token/create", json!({}));
    for body in [json!({}), json!({"no_parent": true})] {
        let made = bench.as_token(&maker, Operation::Write, "auth/token/create-orphan", &body);
        assert_eq!(auth(made)["orphan"], true);
    }
}

#[test]
fn a_role_gives_no_orphan_and_no_period_unless_configured() {
    let bench = Bench::new();
    let maker = maker(&bench, "auth/token/create", json!({}));
    bench.write("auth/token/roles/ci", &json!({})).unwrap();
    let make = |body| bench.as_token(&maker, Operation::Write, "auth/token/create/ci", &body);
    assert_eq!(auth(make(json!({"no_parent": true})))["orphan"], false);
    assert_eq!(code(make(json!({"period": "1h"}))), ErrorCode::InvalidRequest);
}

#[test]
fn the_default_policy_comes_from_the_parent_or_from_a_role() {
    let bench = Bench::new();
    let with = maker(&bench, "auth/token/create", json!({}));
    let without = maker(&bench, "auth/token/create", json!({"no_default_policy": true}));
    bench.write("auth/token/roles/bare", &json!({"disallowed_policies": "default"})).unwrap();
    bench.write("auth/token/roles/named", &json!({"allowed_policies": "maker"})).unwrap();
    for (parent, path, body, has_default) in [
        (&with, "create", json!({}), true),
        (&with, "create", json!({"policies": "maker"}), true),
        (&with, "create", json!({"no_default_policy": true}), false),
        (&with, "create/bare", json!({}), false),
        (&without, "create", json!({}), false),
        (&without, "create", json!({"policies": "maker"}), false),
        (&without, "create/named", json!({}), true),
    ] {
        let made = bench.as_token(parent, Operation::Write, &format!("auth/token/{path}"), &body);
        let expected = if has_default { json!(["default", "maker"]) } else { json!(["maker"]) };
        assert_eq!(auth(made)["policies"], expected, "{path} {body}");
    }
    let asked = json!({"policies": "default"});
    let made = bench.as_token(&without, Operation::Write, "auth/token/create", &asked);
    assert_eq!(code(made), ErrorCode::InvalidRequest);
}

#[test]
fn a_role_without_bound_cidrs_omits_the_field() {
    let bench = Bench::new();
    bench.write("auth/token/roles/r", &json!({"token_bound_cidrs": []})).unwrap();
    assert_eq!(bench.read("auth/token/roles/r").unwrap().get("token_bound_cidrs"), None);
}

#[test]
fn bound_cidrs_apply_to_children_and_narrow_with_the_role() {
    let bench = Bench::new();
    let bind = |cidrs| bench.write("auth/token/roles/r", &json!({"token_bound_cidrs": cidrs}));
    bind("10.0.0.0/8").unwrap();
    let bound = maker(&bench, "auth/token/create/r", json!({}));
    let make = |token: &str, from: [u8; 4]| {
        let mut request = bench.request(Operation::Write, "auth/token/create", b"{}");
        (request.token, request.client) = (Some(Token::new(token.to_owned())), Some(from.into()));
        bench.send(&request)
    };
    let child = text(&auth(make(&bound, [10, 2, 0, 1])));
    assert!(make(&child, [10, 2, 0, 1]).is_ok());
    assert_eq!(code(make(&child, [192, 0, 2, 1])), ErrorCode::PermissionDenied);
    bind("10.1.0.0/16").unwrap();
    assert!(make(&bound, [10, 1, 0, 1]).is_ok());
    assert_eq!(code(make(&bound, [10, 2, 0, 1])), ErrorCode::PermissionDenied);
    bind("0.0.0.0/0").unwrap();
    assert_eq!(code(make(&bound, [192, 0, 2, 1])), ErrorCode::PermissionDenied, "never widened");
}

#[test]
fn a_renewal_uses_the_current_role() {
    let bench = Bench::new();
    let role = |body| bench.write("auth/token/roles/r", &body).unwrap();
    role(json!({"token_period": "700h"}));
    let token = maker(&bench, "auth/token/create/r", json!({}));
    let renew = || bench.as_token(&token, Operation::Write, "auth/token/renew-self", &json!({}));
    role(json!({"token_period": "1h"}));
    assert_eq!(auth(renew())["lease_duration"], 3600);
    bench.pass(100);
    role(json!({"token_explicit_max_ttl": "1m"}));
    assert_eq!(code(renew()), ErrorCode::InvalidRequest, "the token is past the max TTL");
    role(json!({"token_explicit_max_ttl": "3m"}));
    assert_eq!(auth(renew())["lease_duration"], 80);
    role(json!({"token_no_default_policy": true}));
    assert!(renew().unwrap_err().message.contains("policies have changed"));
    role(json!({"token_no_default_policy": false}));
    renew().unwrap();
    role(json!({"disallowed_policies_glob": "m*"}));
    assert!(renew().unwrap_err().message.contains("policies have changed"));
    bench.call(Operation::Delete, "auth/token/roles/r", &json!({})).unwrap();
    assert_eq!(code(renew()), ErrorCode::InvalidRequest);
    assert!(bench.lives(&token));
}

#[test]
fn a_role_disallows_by_a_glob_that_ends_in_sigma() {
    let bench = Bench::new();
    bench.write("auth/token/roles/r", &json!({"disallowed_policies_glob": "ΟΔΟΣ*"})).unwrap();
    let create = |policy| bench.write("auth/token/create/r", &json!({"policies": [policy]}));
    assert_eq!(code(create("ΟΔΟΣΑ")), ErrorCode::InvalidRequest);
    create("ΟΔΟΙ").unwrap();
}

#[test]
fn a_name_that_ends_in_a_period_has_no_route() {
    let bench = Bench::new();
    assert_eq!(code(bench.write("auth/token/roles/a.", &json!({}))), ErrorCode::NotFound);
    bench.write("auth/token/roles/a.b", &json!({})).unwrap();
}

#[test]
fn a_new_role_needs_create() {
    let bench = Bench::new();
    let maker = maker(&bench, "auth/token/create", json!({}));
    let write = || bench.as_token(&maker, Operation::Write, "auth/token/roles/r", &json!({}));
    assert_eq!(code(write()), ErrorCode::PermissionDenied);
    bench.write("auth/token/roles/r", &json!({})).unwrap();
    assert!(write().is_ok());
}

#[test]
fn the_token_mount_is_tuned_like_any_other() {
    let bench = Bench::new();
    let tuning = json!({"default_lease_ttl": "1h", "max_lease_ttl": "8760h"});
    bench.write("sys/auth/token/tune", &tuning).unwrap();
    bench.write("sys/mounts/more", &json!({"type": "kv"})).unwrap();
    assert_eq!(bench.read("sys/auth").unwrap()["token/"]["config"]["default_lease_ttl"], 3600);
    let life = |body| bench.make(&bench.root(), &body)["lease_duration"].clone();
    assert_eq!(life(json!({"policies": "a"})), 3600);
    assert_eq!(life(json!({"policies": "a", "ttl": "9000h"})), 8760 * 3600);
    assert_eq!(life(json!({})), 0, "a root token does not expire");
    let token = maker(&bench, "auth/token/create", json!({}));
    bench.write("sys/mounts/auth/token/tune", &json!({"max_lease_ttl": "2h"})).unwrap();
    let renewed = bench.write_raw("auth/token/renew", &json!({"token": token, "increment": "9h"}));
    assert_eq!(auth(renewed)["lease_duration"], 7200);
    let batch = bench.write("sys/auth/token/tune", &json!({"token_type": "batch"}));
    assert_eq!(code(batch), ErrorCode::InvalidRequest);
}

#[test]
fn explain_refuses_a_token_whose_parent_is_revoked() {
    let bench = Bench::new();
    let parent = maker(&bench, "auth/token/create", json!({}));
    let asked = json!({"token": text(&bench.make(&parent, &json!({}))), "path": "auth/token/x"});
    assert_eq!(bench.write("sys/policies/explain", &asked).unwrap()["allowed"], true);
    bench.write("auth/token/revoke", &json!({"token": parent})).unwrap();
    assert_eq!(code(bench.write("sys/policies/explain", &asked)), ErrorCode::InvalidRequest);
}

#[test]
fn explain_considers_the_wrapping_ttl() {
    let bench = Bench::new();
    let rules = "path \"a\" {\n capabilities = [\"read\"]\n min_wrapping_ttl = \"1m\"\n}";
    bench.write("sys/policies/acl/wraps", &json!({"policy": rules})).unwrap();
    for (ttl, allowed) in [("", false), ("59s", false), ("1m", true)] {
        let asked = json!({"policies": "wraps", "path": "a", "wrap_ttl": ttl});
        assert_eq!(bench.write("sys/policies/explain", &asked).unwrap()["allowed"], allowed);
    }
}

#[test]
fn an_accessor_identifies_a_token_but_does_not_authenticate() {
    let bench = Bench::new();
    let made = bench.make(&bench.root(), &json!({"policies": ["default"], "ttl": "1h"}));
    let accessor = made["accessor"].as_str().unwrap();
    assert!(!bench.lives(accessor));
    let shown = bench.write("auth/token/lookup-accessor", &json!({"accessor": accessor})).unwrap();
    assert_eq!((&shown["id"], &shown["accessor"]), (&json!(""), &json!(accessor)));
    let listed = bench.call(Operation::List, "auth/token/accessors", &json!({})).unwrap();
    assert!(listed["keys"].as_array().unwrap().contains(&json!(accessor)));
    bench.write("auth/token/revoke-accessor", &json!({"accessor": accessor})).unwrap();
    assert!(!bench.lives(&text(&made)));
    let gone = bench.write("auth/token/lookup-accessor", &json!({"accessor": accessor}));
    assert_eq!(code(gone), ErrorCode::InvalidRequest);
    let again = bench.write_raw("auth/token/revoke-accessor", &json!({"accessor": accessor}));
    assert_eq!(again.unwrap().warnings, ["No token found with this accessor"]);
}

/// A batch token is not stored.
#[test]
fn capabilities_of_a_batch_token_are_returned() {
    let bench = Bench::new();
    let rules = json!({"policy": "path \"secret/*\" { capabilities = [\"read\"] }"});
    bench.write("sys/policies/acl/reader", &rules).unwrap();
    let batch = json!({"type": "batch", "policies": ["reader"], "ttl": "1h"});
    let asked = json!({"token": text(&bench.make(&bench.root(), &batch)), "paths": ["secret/a"]});
    let told = bench.write("sys/capabilities", &asked).unwrap();
    assert_eq!(told["secret/a"], json!(["read"]));
}

/// The change causes a conflict, and the request is authorized again.
#[test]
fn a_policy_change_before_the_commit_denies_the_write() {
    let bench = Bench::new();
    let rules = "path \"secret/*\" { capabilities = [\"create\", \"update\"] }";
    bench.write("sys/policies/acl/writer", &json!({"policy": rules})).unwrap();
    let writer = text(&bench.make(&bench.root(), &json!({"policies": ["writer"]})));
    let rival = bench.rival();
    let mut request = bench.request(Operation::Write, "sys/policies/acl/writer", b"");
    request.body =
        json!({"policy": "path \"other\" { capabilities = [\"read\"] }"}).to_string().into();
    let mut once = Some(request);
    *bench.ledger.before_commit.lock().unwrap() = Some(Box::new(move || {
        if let Some(request) = once.take() {
            finish(rival.handle(&request)).unwrap();
        }
    }));
    let written = bench.as_token(&writer, Operation::Write, "secret/data/a", &json!({"data": {}}));
    assert_eq!(code(written), ErrorCode::PermissionDenied);
    *bench.ledger.before_commit.lock().unwrap() = None;
    assert_eq!(code(bench.read("secret/data/a")), ErrorCode::NotFound);
}

#[test]
fn a_role_determines_the_settings_of_its_tokens() {
    let bench = Bench::new();
    let role =
        json!({"allowed_policies": "a,b", "orphan": true, "token_period": "1h", "renewable": true});
    bench.write("auth/token/roles/ci", &role).unwrap();
    let make = |body: Value| bench.write_raw("auth/token/create/ci", &body);
    let made: Value = serde_json::from_slice(&make(json!({})).unwrap().auth.unwrap()).unwrap();
    assert_eq!(made["policies"], json!(["a", "b", "default"]));
    assert_eq!((&made["orphan"], &made["lease_duration"]), (&json!(true), &json!(3600)));
    assert_eq!(code(make(json!({"policies": ["c"]}))), ErrorCode::InvalidRequest);
    assert_eq!(
        code(bench.write_raw("auth/token/create/none", &json!({}))),
        ErrorCode::InvalidRequest
    );
    let read = bench.read("auth/token/roles/ci").unwrap();
    bench.write("auth/token/roles/ci", &read).unwrap();
    assert_eq!(bench.read("auth/token/roles/ci").unwrap(), read, "the role round-trips");
    let listed = bench.call(Operation::List, "auth/token/roles", &json!({})).unwrap();
    assert_eq!(listed, json!({"keys": ["ci"]}));
}

impl Bench {
    fn write_raw(&self, path: &str, body: &Value) -> Result<Response, Error> {
        self.as_token(&self.root(), Operation::Write, path, body)
    }
}
