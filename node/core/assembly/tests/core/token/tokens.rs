//! Creating, renewing, looking up and revoking tokens, and token roles.

use conclave_barrier::ledger::LedgerError;
use conclave_core::testing::{Bench, assert_invalid, client_token, code, parsed};
use conclave_kernel::testing::finish;
use conclave_kernel::tokens::{self, NewToken};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, ErrorCode, Operation, Response, Token};
use serde_json::{Value, json};

/// Creates `count` descendants of `top`, four per parent. Returns the hashes of the whole tree.
fn grow_tree(bench: &Bench, top: &str, count: usize) -> Vec<[u8; 32]> {
    let hash = |text: &str| tokens::hash(&bench.barrier, text).unwrap();
    let mut tree = vec![hash(top)];
    while tree.len() <= count {
        let piece = (count + 1 - tree.len()).min(500);
        let created = finish(update(&bench.barrier, |tx, now_ms| {
            for _ in 0..piece {
                let parent = tree[(tree.len() - 1) / 4].to_vec();
                let new = NewToken { parent, ..NewToken::default() };
                let created = tokens::create(&bench.barrier, &bench.ports, tx, new, now_ms)?;
                tree.push(hash(&created.text));
            }
            Ok(())
        }));
        created.unwrap();
    }
    tree
}

fn count_valid(bench: &Bench, tokens: &[[u8; 32]]) -> usize {
    let mut tx = bench.transaction();
    let now_ms = bench.now_ms();
    let mut is_valid = |hash: &&[u8; 32]| {
        let record = tokens::load(&mut tx, hash).unwrap();
        record.is_some_and(|record| tokens::is_valid(&mut tx, &record, now_ms).unwrap())
    };
    tokens.iter().filter(|hash| is_valid(hash)).count()
}

#[test]
fn a_child_has_only_the_policies_that_it_was_given() {
    let bench = Bench::new();
    bench.write_policy("reader", "path \"secret/data/a\" { capabilities = [\"read\"] }");
    bench.write("secret/data/a", &json!({"data": {"x": 1}})).unwrap();
    let child = bench.token_auth(&bench.root_token, &json!({"policies": ["reader"], "ttl": "1h"}));
    assert_eq!(child["policies"], json!(["default", "reader"]));
    assert_eq!((&child["lease_duration"], &child["orphan"]), (&json!(3600), &json!(false)));
    let child = client_token(&child);
    let read = |path| bench.get_as(&child, path);
    assert!(read("secret/data/a").is_ok());
    assert_eq!(code(read("secret/data/b")), ErrorCode::PermissionDenied);
    assert_eq!(code(read("nowhere/x")), ErrorCode::PermissionDenied, "mounts stay hidden");
    let write = |body| bench.post_as(&child, "secret/data/a", &body);
    assert_eq!(code(write(json!({"data": {}}))), ErrorCode::PermissionDenied);
    // No rule allows it to create tokens.
    let more = bench.post_as(&child, "auth/token/create", &json!({}));
    assert_eq!(code(more), ErrorCode::PermissionDenied);
}

/// This holds whichever node revokes the token or ancestor, and also when an ancestor expires.
#[test]
fn a_cached_token_is_invalid_as_soon_as_it_or_an_ancestor_is_revoked() {
    let bench = Bench::new();
    let peer = bench.peer();
    for ended in 0..4 {
        let top = json!({"policies": ["root"], "ttl": "1h"});
        let mut line = vec![bench.create_token(&top)];
        for _ in 0..2 {
            let child = bench.token_auth(line.last().unwrap(), &json!({"ttl": "2h"}));
            line.push(client_token(&child));
        }
        assert!(bench.is_valid_token(&line[2]) && bench.is_valid_token(&line[2]));
        match line.get(ended) {
            Some(token) => {
                let body = json!({"token": token});
                let revoke = bench.json_request(Operation::Write, "auth/token/revoke", &body);
                finish(peer.execute(&revoke)).unwrap();
            }
            None => bench.advance_clock_s(3600),
        }
        assert!(!bench.is_valid_token(&line[2]), "{ended}");
    }
}

#[test]
fn revoking_a_token_revokes_its_descendants_immediately() {
    let bench = Bench::new();
    let top = bench.create_token(&json!({"policies": ["root"], "ttl": "1h"}));
    let mut chain = vec![top.clone()];
    for _ in 0..5 {
        let last = chain.last().unwrap().clone();
        chain.push(bench.create_child(&last, &json!({"ttl": "1h"})));
    }
    let orphan = bench.post_as(&top, "auth/token/create-orphan", &json!({"ttl": "1h"}));
    let orphan = client_token(&auth(orphan));
    assert!(chain.iter().all(|token| bench.is_valid_token(token)));
    let before = bench.ledger.revision();
    bench.write("auth/token/revoke", &json!({"token": top})).unwrap();
    assert_eq!(bench.ledger.revision(), before + 1, "one log entry for the whole tree");
    assert!(chain.iter().all(|token| !bench.is_valid_token(token)));
    assert!(bench.is_valid_token(&orphan));
}

#[test]
fn ten_thousand_tokens_are_revoked_atomically() {
    let bench = Bench::new();
    let top = bench.create_token(&json!({"policies": ["root"], "ttl": "1h"}));
    let tree = grow_tree(&bench, &top, 10_000);
    let revoke = || bench.write("auth/token/revoke", &json!({"token": top}));
    assert_eq!(count_valid(&bench, &tree), 10_001);
    bench.fail_next_commit(LedgerError::Unavailable);
    assert_eq!(code(revoke()), ErrorCode::Unavailable);
    assert_eq!(count_valid(&bench, &tree), 10_001);
    let before = bench.ledger.revision();
    revoke().unwrap();
    assert_eq!((bench.ledger.revision(), count_valid(&bench, &tree)), (before + 1, 0));
}

#[test]
fn revoke_orphan_keeps_the_children() {
    let bench = Bench::new();
    let top = bench.create_token(&json!({"policies": ["root"], "ttl": "1h"}));
    let child = bench.create_child(&top, &json!({"ttl": "1h"}));
    bench.write("auth/token/revoke-orphan", &json!({"token": top})).unwrap();
    assert!(!bench.is_valid_token(&top) && bench.is_valid_token(&child));
}

#[test]
fn tokens_expire_unless_they_are_renewed() {
    let bench = Bench::new();
    let short = bench.create_token(&json!({"ttl": "10s", "policies": ["default"]}));
    bench.advance_clock_s(8);
    let renewed = bench.post_as(&short, "auth/token/renew-self", &json!({"increment": "20s"}));
    assert_eq!(auth(renewed)["lease_duration"], 20);
    bench.advance_clock_s(19);
    let again = auth(bench.post("auth/token/renew", &json!({"token": short})));
    assert_eq!(again["lease_duration"], 20, "the last increment is reused");
    bench.advance_clock_s(19);
    assert!(bench.is_valid_token(&short));
    bench.advance_clock_s(1);
    assert!(!bench.is_valid_token(&short));
    let capped = json!({"ttl": "10s", "explicit_max_ttl": "15s", "policies": ["default"]});
    let capped = bench.create_token(&capped);
    bench.advance_clock_s(9);
    let renewed = bench.post_as(&capped, "auth/token/renew-self", &json!({}));
    assert_eq!(auth(renewed)["lease_duration"], 6);
    bench.advance_clock_s(6);
    assert!(!bench.is_valid_token(&capped), "the explicit max TTL applies");
}

#[test]
fn non_expiring_and_unknown_tokens_cannot_be_renewed() {
    let bench = Bench::new();
    let endless = bench.post("auth/token/renew-self", &json!({})).unwrap_err();
    assert_eq!(endless.message, "lease is not renewable");
    let unknown = bench.post("auth/token/renew", &json!({"token": "hvs.none"}));
    assert_invalid(unknown);
}

#[test]
fn a_lookup_without_a_token_field_returns_the_callers_token() {
    let bench = Bench::new();
    assert_eq!(bench.write("auth/token/lookup", &json!({})).unwrap()["id"], bench.root_token);
    let empty = bench.write("auth/token/lookup", &json!({"token": ""}));
    assert_eq!(code(empty), ErrorCode::PermissionDenied);
    let null = bench.write("auth/token/lookup", &json!({"token": null}));
    assert_invalid(null);
}

/// Policies check only the body of such a request, so the query could bypass them.
#[test]
fn a_lookup_with_a_body_takes_no_token_from_the_query() {
    let bench = Bench::new();
    let mut request = bench.request(Operation::Write, "auth/token/lookup", b"{}");
    request.query.insert("token".into(), bench.create_token(&json!({})));
    let response = parsed(bench.send(&request).unwrap().data);
    assert_eq!(response["id"], bench.root_token);
}

#[test]
fn an_empty_field_does_not_hide_its_legacy_alias() {
    let bench = Bench::new();
    let created = bench.token_auth(&bench.root_token, &json!({"ttl": "", "lease": "1m"}));
    assert_eq!(created["lease_duration"], 60);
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
    let created = auth(bench.post("auth/token/create/batch", &body));
    assert_eq!(json!([created["token_type"], created["lease_duration"]]), json!(["batch", 60]));
}

#[test]
fn a_batch_token_cannot_request_an_explicit_max_ttl() {
    let body = json!({"type": "batch", "policies": ["default"], "explicit_max_ttl": "1m"});
    assert_invalid(Bench::new().write("auth/token/create", &body));
}

#[test]
fn a_non_expiring_token_is_shown_as_not_renewable() {
    let bench = Bench::new();
    let token = bench.create_token(&json!({"policies": ["root"]}));
    let response = bench.write("auth/token/lookup", &json!({"token": token})).unwrap();
    assert_eq!(json!([response["expire_time"], response["renewable"]]), json!([null, false]));
    assert!(response["issue_time"].is_string());
}

#[test]
fn a_token_with_three_uses_serves_three_requests() {
    let bench = Bench::new();
    let few = bench.create_token(&json!({"num_uses": 3, "policies": ["default"]}));
    assert!(bench.is_valid_token(&few));
    // A handler's error consumes a use too, unlike a policy denial.
    let missing = bench.get_as(&few, "cubbyhole/nothing");
    assert_eq!(code(missing), ErrorCode::NotFound);
    assert!(bench.is_valid_token(&few));
    assert!(!bench.is_valid_token(&few));
}

/// The token may have been used after the backup was taken.
#[test]
fn a_restore_invalidates_tokens_with_a_use_limit() {
    let bench = Bench::new();
    let create = |body: Value| bench.create_token(&body);
    let once = create(json!({"num_uses": 1}));
    let plain = create(json!({}));
    bench.ledger.restore();
    assert!(!bench.is_valid_token(&once) && bench.is_valid_token(&plain));
    assert!(bench.is_valid_token(&create(json!({"num_uses": 1}))), "new tokens are valid");
}

#[test]
fn a_lookup_shows_the_current_state_of_the_named_token() {
    let bench = Bench::new();
    let parent = bench.create_token(&json!({}));
    let child = bench.create_child(&parent, &json!({"num_uses": 2, "meta": ["a=b"]}));
    bench.write("auth/token/revoke-orphan", &json!({"token": parent})).unwrap();
    let fields = |result: Result<Response, Error>| {
        let data = parsed(result.unwrap().data);
        json!([data["num_uses"], data["orphan"], data["meta"]])
    };
    let mut by_query = bench.request(Operation::Read, "auth/token/lookup", b"");
    by_query.query.insert("token".into(), child.clone());
    assert_eq!(fields(bench.send(&by_query)), json!([2, true, {"a": "b"}]));
    for left in [1, -1] {
        let own = bench.get_as(&child, "auth/token/lookup-self");
        assert_eq!(fields(own)[0], left);
    }
}

#[test]
fn privileged_token_options_require_sudo() {
    let bench = Bench::new();
    let rules = "path \"auth/token/create\" { capabilities = [\"update\"] }";
    bench.write_policy("maker", rules);
    let maker = bench.create_token(&json!({"policies": ["maker"]}));
    let create = |body: Value| bench.post_as(&maker, "auth/token/create", &body);
    assert!(create(json!({})).is_ok());
    for (body, message) in [
        (json!({"policies": ["other"]}), "child policies must be subset of parent"),
        (json!({"policies": ["root"]}), "child policies must be subset of parent"),
        (json!({"no_parent": true}), "create orphan token"),
        (json!({"period": "1h"}), "create periodic token"),
        (json!({"id": "chosen"}), "specify token id"),
    ] {
        let error = create(body).unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidRequest);
        assert!(error.message.contains(message), "{}", error.message);
    }
    let orphan = bench.post_as(&maker, "auth/token/create-orphan", &json!({}));
    assert_eq!(code(orphan), ErrorCode::PermissionDenied, "it has no rule for that path");
}

/// Creates a token through `path` that may read and update `auth/token/*`, without `sudo`.
fn maker(bench: &Bench, path: &str, mut body: Value) -> String {
    let rules = "path \"auth/token/*\" { capabilities = [\"read\", \"update\"] }";
    bench.write_policy("maker", rules);
    body["policies"] = json!(["maker"]);
    client_token(&auth(bench.post(path, &body)))
}

fn auth(result: Result<Response, Error>) -> Value {
    parsed(result.unwrap().auth)
}

#[test]
fn create_orphan_needs_no_sudo() {
    let bench = Bench::new();
    let maker = maker(&bench, "auth/token/create", json!({}));
    for body in [json!({}), json!({"no_parent": true})] {
        let created = bench.post_as(&maker, "auth/token/create-orphan", &body);
        assert_eq!(auth(created)["orphan"], true);
    }
}

#[test]
fn a_role_gives_no_orphan_and_no_period_unless_configured() {
    let bench = Bench::new();
    let maker = maker(&bench, "auth/token/create", json!({}));
    bench.write("auth/token/roles/ci", &json!({})).unwrap();
    let create = |body| bench.post_as(&maker, "auth/token/create/ci", &body);
    assert_eq!(auth(create(json!({"no_parent": true})))["orphan"], false);
    assert_invalid(create(json!({"period": "1h"})));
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
        let created = bench.post_as(parent, &format!("auth/token/{path}"), &body);
        let expected = if has_default { json!(["default", "maker"]) } else { json!(["maker"]) };
        assert_eq!(auth(created)["policies"], expected, "{path} {body}");
    }
    let with_default = json!({"policies": "default"});
    let created = bench.post_as(&without, "auth/token/create", &with_default);
    assert_invalid(created);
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
    let create = |token: &str, from: [u8; 4]| {
        let mut request = bench.request(Operation::Write, "auth/token/create", b"{}");
        (request.token, request.client) = (Some(Token::new(token.to_owned())), Some(from.into()));
        bench.send(&request)
    };
    let child = client_token(&auth(create(&bound, [10, 2, 0, 1])));
    assert!(create(&child, [10, 2, 0, 1]).is_ok());
    assert_eq!(code(create(&child, [192, 0, 2, 1])), ErrorCode::PermissionDenied);
    bind("10.1.0.0/16").unwrap();
    assert!(create(&bound, [10, 1, 0, 1]).is_ok());
    assert_eq!(code(create(&bound, [10, 2, 0, 1])), ErrorCode::PermissionDenied);
    bind("0.0.0.0/0").unwrap();
    assert_eq!(code(create(&bound, [192, 0, 2, 1])), ErrorCode::PermissionDenied, "never widened");
}

#[test]
fn a_renewal_uses_the_current_role() {
    let bench = Bench::new();
    let role = |body| bench.write("auth/token/roles/r", &body).unwrap();
    role(json!({"token_period": "700h"}));
    let token = maker(&bench, "auth/token/create/r", json!({}));
    let renew = || bench.post_as(&token, "auth/token/renew-self", &json!({}));
    role(json!({"token_period": "1h"}));
    assert_eq!(auth(renew())["lease_duration"], 3600);
    bench.advance_clock_s(100);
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
    bench.delete("auth/token/roles/r").unwrap();
    assert_invalid(renew());
    assert!(bench.is_valid_token(&token));
}

#[test]
fn a_role_disallows_by_a_glob_that_ends_in_sigma() {
    let bench = Bench::new();
    bench.write("auth/token/roles/r", &json!({"disallowed_policies_glob": "ΟΔΟΣ*"})).unwrap();
    let create = |policy| bench.write("auth/token/create/r", &json!({"policies": [policy]}));
    assert_invalid(create("ΟΔΟΣΑ"));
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
    let write = || bench.post_as(&maker, "auth/token/roles/r", &json!({}));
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
    let life = |body| bench.token_auth(&bench.root_token, &body)["lease_duration"].clone();
    assert_eq!(life(json!({"policies": "a"})), 3600);
    assert_eq!(life(json!({"policies": "a", "ttl": "9000h"})), 8760 * 3600);
    assert_eq!(life(json!({})), 0, "a root token does not expire");
    let token = maker(&bench, "auth/token/create", json!({}));
    bench.write("sys/mounts/auth/token/tune", &json!({"max_lease_ttl": "2h"})).unwrap();
    let renewed = bench.post("auth/token/renew", &json!({"token": token, "increment": "9h"}));
    assert_eq!(auth(renewed)["lease_duration"], 7200);
    let batch = bench.write("sys/auth/token/tune", &json!({"token_type": "batch"}));
    assert_invalid(batch);
}

#[test]
fn explain_refuses_a_token_whose_parent_is_revoked() {
    let bench = Bench::new();
    let parent = maker(&bench, "auth/token/create", json!({}));
    let body = json!({"token": bench.create_child(&parent, &json!({})), "path": "auth/token/x"});
    assert_eq!(bench.write("sys/policies/explain", &body).unwrap()["allowed"], true);
    bench.write("auth/token/revoke", &json!({"token": parent})).unwrap();
    assert_invalid(bench.write("sys/policies/explain", &body));
}

#[test]
fn explain_considers_the_wrapping_ttl() {
    let bench = Bench::new();
    let rules = "path \"a\" {\n capabilities = [\"read\"]\n min_wrapping_ttl = \"1m\"\n}";
    bench.write_policy("wraps", rules);
    for (ttl, allowed) in [("", false), ("59s", false), ("1m", true)] {
        let body = json!({"policies": "wraps", "path": "a", "wrap_ttl": ttl});
        assert_eq!(bench.write("sys/policies/explain", &body).unwrap()["allowed"], allowed);
    }
}

#[test]
fn an_accessor_identifies_a_token_but_does_not_authenticate() {
    let bench = Bench::new();
    let created =
        bench.token_auth(&bench.root_token, &json!({"policies": ["default"], "ttl": "1h"}));
    let accessor = created["accessor"].as_str().unwrap();
    assert!(!bench.is_valid_token(accessor));
    let shown = bench.write("auth/token/lookup-accessor", &json!({"accessor": accessor})).unwrap();
    assert_eq!((&shown["id"], &shown["accessor"]), (&json!(""), &json!(accessor)));
    let listed = bench.list("auth/token/accessors").unwrap();
    assert!(listed["keys"].as_array().unwrap().contains(&json!(accessor)));
    bench.write("auth/token/revoke-accessor", &json!({"accessor": accessor})).unwrap();
    assert!(!bench.is_valid_token(&client_token(&created)));
    let gone = bench.write("auth/token/lookup-accessor", &json!({"accessor": accessor}));
    assert_invalid(gone);
    let again = bench.post("auth/token/revoke-accessor", &json!({"accessor": accessor}));
    assert_eq!(again.unwrap().warnings, ["No token found with this accessor"]);
}

/// A batch token is not stored.
#[test]
fn capabilities_of_a_batch_token_are_returned() {
    let bench = Bench::new();
    bench.write_policy("reader", r#"path "secret/*" { capabilities = ["read"] }"#);
    let batch = json!({"type": "batch", "policies": ["reader"], "ttl": "1h"});
    let body = json!({"token": bench.create_token(&batch), "paths": ["secret/a"]});
    let response = bench.write("sys/capabilities", &body).unwrap();
    assert_eq!(response["secret/a"], json!(["read"]));
}

/// The change causes a conflict, and the request is authorized again.
#[test]
fn a_policy_change_before_the_commit_denies_the_write() {
    let bench = Bench::new();
    let rules = "path \"secret/*\" { capabilities = [\"create\", \"update\"] }";
    bench.write_policy("writer", rules);
    let writer = bench.create_token(&json!({"policies": ["writer"]}));
    let policy = json!({"policy": "path \"other\" { capabilities = [\"read\"] }"});
    bench.race(vec![bench.json_request(Operation::Write, "sys/policies/acl/writer", &policy)]);
    let written = bench.post_as(&writer, "secret/data/a", &json!({"data": {}}));
    assert_eq!(code(written), ErrorCode::PermissionDenied);
    assert_eq!(code(bench.read("secret/data/a")), ErrorCode::NotFound);
}

#[test]
fn a_role_determines_the_settings_of_its_tokens() {
    let bench = Bench::new();
    let role =
        json!({"allowed_policies": "a,b", "orphan": true, "token_period": "1h", "renewable": true});
    bench.write("auth/token/roles/ci", &role).unwrap();
    let create = |body: Value| bench.post("auth/token/create/ci", &body);
    let created = parsed(create(json!({})).unwrap().auth);
    assert_eq!(created["policies"], json!(["a", "b", "default"]));
    assert_eq!((&created["orphan"], &created["lease_duration"]), (&json!(true), &json!(3600)));
    assert_invalid(create(json!({"policies": ["c"]})));
    assert_invalid(bench.post("auth/token/create/none", &json!({})));
    let read = bench.read("auth/token/roles/ci").unwrap();
    bench.write("auth/token/roles/ci", &read).unwrap();
    assert_eq!(bench.read("auth/token/roles/ci").unwrap(), read, "the role round-trips");
    let listed = bench.list("auth/token/roles").unwrap();
    assert_eq!(listed, json!({"keys": ["ci"]}));
}

#[test]
fn a_token_has_at_most_32_ancestors() {
    let bench = Bench::new();
    let body = json!({"policies": ["root"]});
    let last = (0..32).fold(bench.root_token.clone(), |last, _| bench.create_child(&last, &body));
    let refused = bench.post_as(&last, "auth/token/create", &body).unwrap_err();
    assert!(refused.message.contains("32 ancestors"), "{}", refused.message);
}
