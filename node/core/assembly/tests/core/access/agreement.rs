//! Compares reviews of random policies and identities with the outcomes of real requests.

use std::cell::Cell;
use std::collections::BTreeSet;

use conclave_core::testing::{LoginBench, client_token, entity_id, parsed};
use conclave_kernel::{ErrorCode, Operation};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::{Config, TestRunner, contextualize_config};
use serde_json::{Value, json};

use super::{bench, items, review, role, rule, subject};

/// `PROPTEST_CASES` sets the number of cases.
#[test]
fn reviews_agree_with_real_requests() {
    let config =
        Config { cases: 24, failure_persistence: None, max_shrink_iters: 32, ..Config::default() };
    let mut runner = TestRunner::new(contextualize_config(config));
    let (allowed, changed) = (Cell::new(0), Cell::new(0));
    let inputs =
        (vec(policy(), POLICIES.len()), policy(), vec(subsequence(&POLICIES[..], 0..3), 7));
    let outcome = runner.run(&inputs, |(texts, draft, assigned)| {
        let (bench, callers) = populate(&texts, &assigned);
        let before = compare_who_can(&bench, &callers);
        let report = review(&bench, "dry-run", &json!({"name": POLICIES[0], "policy": draft}));
        bench.write_policy(POLICIES[0], &draft);
        let after = compare_who_can(&bench, &callers);
        for (field, requests) in [("gains", &after - &before), ("loses", &before - &after)] {
            for (id, path, capability) in requests {
                let changes = &subject(&report, &id)["changes"];
                assert!(
                    lists(changes, field, path, capability),
                    "{id} {field} {capability} on {path}: {changes}"
                );
                changed.set(changed.get() + 1);
            }
        }
        allowed.set(allowed.get() + before.len());
        Ok(())
    });
    outcome.unwrap();
    assert!(
        allowed.get() > 200 && changed.get() > 50,
        "the inputs test too little: {allowed:?}, {changed:?}"
    );
}

#[test]
fn a_dry_run_shows_a_folder_that_a_wider_deny_hides() {
    let bench = bench();
    bench.write_policy("draft", &rule("other", "read"));
    bench.write_policy("folder", &rule("kv/a/*", "read list"));
    let auth = bench.token_auth(&bench.root_token, &json!({"policies": ["draft", "folder"]}));
    let draft = json!({"name": "draft", "policy": rule("kv/*", "deny")});
    let report = review(&bench, "dry-run", &draft);
    let changes = &subject(&report, auth["accessor"].as_str().unwrap())["changes"];
    assert!(lists(changes, "loses", "kv/a", "list"), "{changes}");
    assert!(!lists(changes, "loses", "kv/a/b", "list"), "{changes}");
}

/// A subject's ID, and a token that has exactly its access.
type Caller = (String, String);

fn policy() -> impl Strategy<Value = String> {
    let capabilities =
        select(&["read", "read list", "update delete", "read update delete list", "deny"][..]);
    let one = (select(&["kv/", "kv/", "team/kv/", "+/"][..]), select(&PATTERNS[..]), capabilities);
    let rules = vec(
        one.prop_map(|(mount, path, capabilities)| rule(&[mount, path].concat(), capabilities)),
        1..5,
    );
    rules.prop_map(|rules| rules.concat())
}

fn populate(texts: &[String], assigned: &[Vec<&str>]) -> (LoginBench, Vec<Caller>) {
    let bench = bench();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    for path in ["sys/mounts/kv", "team/sys/mounts/kv"] {
        bench.write(path, &json!({"type": "kv"})).unwrap();
    }
    bench.write_policy("creator", &rule("auth/token/create", "update"));

    let (mut callers, mut tokens) = (Vec::new(), Vec::new());
    for (name, metadata, policies) in [
        ("a", json!({"team": "b"}), &assigned[0]),
        ("b", json!({}), &assigned[1]),
        ("c", json!({"team": "*"}), &assigned[1]),
    ] {
        let auth = bench.log_in(name, &json!({}));
        let entity = json!({"id": entity_id(&auth), "name": name, "metadata": metadata, "policies": policies});
        bench.write("identity/entity", &entity).unwrap();
        callers.push((entity_id(&auth), client_token(&auth)));
        tokens.push(bench.log_in(name, &json!({"policies": assigned[2]})));
    }
    let inner = json!({"policies": assigned[3], "member_entity_ids": [callers[0].0]});
    let inner = bench.create("identity/group", &inner);
    let outer = json!({"name": "ab", "policies": assigned[4], "member_group_ids": [inner], "member_entity_ids": [callers[1].0]});
    bench.create("identity/group", &outer);

    let all = [&assigned[5][..], &assigned[6], &["creator"]].concat();
    let parent = bench.token_auth(&bench.root_token, &json!({"policies": all}));
    tokens.push(bench.token_auth(&client_token(&parent), &json!({"policies": assigned[5]})));
    tokens.push(parent);
    callers.extend(
        tokens
            .iter()
            .map(|auth| (auth["accessor"].as_str().unwrap().to_owned(), client_token(auth))),
    );

    // With templates, a role's access depends on who logs in.
    let plain = POLICIES.iter().zip(texts).skip(1).filter(|(_, text)| !text.contains("{{"));
    role(&bench, "web", &plain.map(|(name, _)| *name).collect::<Vec<_>>().join(","));
    let mut login = bench.read("auth/approle/role/web/role-id").unwrap();
    login["secret_id"] =
        bench.write("auth/approle/role/web/secret-id", &json!({})).unwrap()["secret_id"].take();
    let auth = parsed(bench.post("auth/approle/login", &login).unwrap().auth);
    callers.push(("auth/approle/role/web".into(), client_token(&auth)));
    // Written last, because they may deny the requests above.
    POLICIES.iter().zip(texts).for_each(|(name, text)| bench.write_policy(name, text));
    (bench, callers)
}

/// Sends every request as every caller, and returns those that were allowed.
fn compare_who_can(
    bench: &LoginBench,
    callers: &[Caller],
) -> BTreeSet<(String, &'static str, &'static str)> {
    let what_can = |(id, _): &Caller| {
        let field = if id.contains('/') {
            "role"
        } else if id.contains('-') {
            "entity"
        } else {
            "accessor"
        };
        review(bench, "what-can", &json!({field: id}))
    };
    let (reverse, mut allowed) =
        (callers.iter().map(what_can).collect::<Vec<_>>(), BTreeSet::new());
    for path in PATHS {
        let report = review(bench, "who-can", &json!({"path": path}));
        for ((id, token), reverse) in callers.iter().zip(&reverse) {
            let grants = &subject(&report, id)["grants"];
            bench.write(path, &json!({"key": 1})).unwrap();
            for operation in [Operation::Read, Operation::List, Operation::Write, Operation::Delete]
            {
                let code = bench
                    .send_as(token, operation, path, &json!({"key": 2}))
                    .err()
                    .map(|error| error.code);
                let (is_allowed, name) =
                    (code != Some(ErrorCode::PermissionDenied), operation.name());
                assert_eq!(
                    lists(grants, "capabilities", path, name),
                    is_allowed,
                    "{id} {name} {path}: {grants}"
                );
                if is_allowed {
                    assert!(
                        lists(&reverse["grants"], "capabilities", path, name),
                        "{name} {path}: {reverse}"
                    );
                    allowed.insert((id.clone(), path, name));
                }
            }
        }
    }
    allowed
}

/// Whether a row whose pattern matches `path` has the capability in `field`.
fn lists(rows: &Value, field: &str, path: &str, capability: &str) -> bool {
    items(rows).filter(|row| items(&row[field]).any(|name| name == capability)).any(|row| {
        let pattern = row["path"].as_str().unwrap().replace('…', "+");
        matches(&pattern, path) || (capability == "list" && matches(&pattern, &format!("{path}/")))
    })
}

fn matches(pattern: &str, path: &str) -> bool {
    match pattern.chars().next() {
        None => path.is_empty(),
        Some('*') => true,
        Some('+') => matches(&pattern[1..], path.trim_start_matches(|next| next != '/')),
        Some(next) => path.strip_prefix(next).is_some_and(|rest| matches(&pattern[1..], rest)),
    }
}

static POLICIES: [&str; 4] = ["one", "two", "three", "four"];
const PATHS: [&str; 7] =
    ["kv/a", "kv/ab", "kv/a/b", "kv/b/b", "kv/b/a/c", "team/kv/a", "team/kv/a/b"];
static PATTERNS: [&str; 14] = [
    "*",
    "a",
    "a/",
    "a*",
    "a/*",
    "a/b",
    "+",
    "+/b",
    "+/+/*",
    "b/+",
    "A",
    "{{identity.entity.name}}/*",
    "{{identity.entity.metadata.team}}/+",
    "{{identity.groups.names.ab.name}}",
];
