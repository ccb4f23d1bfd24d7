//! Regression tests for privilege escalations through identities.

use conclave_core::testing::{LoginBench, assert_invalid, entity_id};
use serde_json::{Value, json};

/// A policy for the secrets below the entity's `scope` metadata.
const SCOPED: &str =
    "path \"secret/data/{{identity.entity.metadata.scope}}/*\" { capabilities = [\"read\"] }";

/// Logs in as `anna` with this policy, and sets her entity's metadata.
fn templated_login(bench: &LoginBench, rules: &str, metadata: &Value) -> Value {
    bench.write_policy("templated", rules);
    let auth = bench.log_in("anna", &json!({"policies": ["templated"]}));
    let path = format!("identity/entity/id/{}", entity_id(&auth));
    bench.write(&path, &json!({"metadata": metadata})).unwrap();
    auth
}

/// CVE-2026-5006 and CVE-2026-71543: a template value fills exactly one literal segment.
#[test]
fn metadata_cannot_widen_a_templated_rule() {
    let bench = LoginBench::new();
    for path in ["edge/core/x", "edge/x", "other/x", "a/x"] {
        bench.write(&format!("secret/data/{path}"), &json!({"data": {}})).unwrap();
    }
    let edge = templated_login(&bench, SCOPED, &json!({"scope": "edge"}));
    assert!(bench.can_read(&edge, "edge/x") && !bench.can_read(&edge, "other/x"));
    for scope in
        ["edge/core", "+", "*", "edge*", "..", "a,root", "%2a", "", "{{x}}", "edge\u{200b}"]
    {
        let auth = templated_login(&bench, SCOPED, &json!({ "scope": scope }));
        for path in ["edge/core/x", "edge/x", "other/x", "a/x"] {
            assert!(!bench.can_read(&auth, path), "{scope:?} opens {path}");
        }
    }
}

/// GHSA-hr5j-3j78-4vh2.
#[test]
fn a_deny_rule_that_cannot_be_rendered_denies_everything() {
    let bench = LoginBench::new();
    bench.write("secret/data/mine/x", &json!({"data": {}})).unwrap();
    bench.write("secret/data/other/x", &json!({"data": {}})).unwrap();
    let rules = "path \"secret/*\" { capabilities = [\"read\"] }\n\
                 path \"secret/data/{{identity.entity.metadata.scope}}/*\" { capabilities = [\"deny\"] }";
    let auth = templated_login(&bench, rules, &json!({"scope": "mine"}));
    assert!(!bench.can_read(&auth, "mine/x") && bench.can_read(&auth, "other/x"));
    let auth = templated_login(&bench, rules, &json!({"scope": "mi*"}));
    assert!(!bench.can_read(&auth, "mine/x") && !bench.can_read(&auth, "other/x"));
}

/// CVE-2021-43998 and CVE-2022-40186: each mount has its own alias, with its own metadata.
#[test]
fn a_template_uses_only_the_alias_of_the_named_mount() {
    let bench = LoginBench::new();
    let (gate, side) = (bench.auth_accessor("gate"), bench.auth_accessor("side"));
    for path in ["blue/x", "red/x"] {
        bench.write(&format!("secret/data/{path}"), &json!({"data": {}})).unwrap();
    }
    let rule = |accessor: &str| {
        format!(
            "path \"secret/data/{{{{identity.entity.aliases.{accessor}.metadata.team}}}}/*\" \
             {{ capabilities = [\"read\"] }}"
        )
    };
    bench.write_policy("by-gate", &rule(&gate));
    bench.write_policy("by-side", &rule(&side));
    let claims = |team: &str| json!({"policies": ["by-gate"], "metadata": {"team": team}});
    let one = bench.log_in("anna", &claims("blue"));
    // The same name on another mount is another entity.
    let other = bench.log_in_at("side", "anna", &claims("red")).unwrap();
    assert_ne!(entity_id(&one), entity_id(&other));
    assert!(bench.can_read(&one, "blue/x") && !bench.can_read(&one, "red/x"));
    assert!(!bench.can_read(&other, "blue/x") && !bench.can_read(&other, "red/x"));
    let body = json!({"from_entity_ids": [entity_id(&other)], "to_entity_id": entity_id(&one)});
    bench.write("identity/entity/merge", &body).unwrap();
    let second = json!({"policies": ["by-side"], "metadata": {"team": "red"}});
    let second = bench.log_in_at("side", "anna", &second).unwrap();
    assert!(bench.can_read(&second, "red/x") && !bench.can_read(&second, "blue/x"));
    assert!(bench.can_read(&one, "blue/x") && !bench.can_read(&one, "red/x"));
}

/// CVE-2024-9180, CVE-2025-5999 and CVE-2025-64761.
#[test]
fn no_variant_of_the_root_policy_can_be_given_to_an_entity_or_group() {
    let bench = LoginBench::new();
    let auth = bench.log_in("anna", &json!({}));
    let (id, group) = (entity_id(&auth), bench.create("identity/group", &json!({"name": "g"})));
    let nested = json!({"name": "nested", "member_group_ids": [group]});
    bench.create("identity/group", &nested);
    bench
        .write(&format!("identity/group/id/{group}"), &json!({"member_entity_ids": [id]}))
        .unwrap();
    bench.write(&format!("identity/entity/id/{id}"), &json!({"name": "anna"})).unwrap();
    let paths = [
        "identity/entity".to_owned(),
        "identity/entity/name/new".to_owned(),
        "identity/entity/name/anna".to_owned(),
        format!("identity/entity/id/{id}"),
        "identity/group".to_owned(),
        "identity/group/name/new".to_owned(),
        "identity/group/name/nested".to_owned(),
        format!("identity/group/id/{group}"),
    ];
    let variants = [
        "root",
        " root",
        "root ",
        "ROOT",
        "\troot",
        "\u{a0}root",
        "root\0",
        "x,root",
        "roo\u{200b}t",
    ];
    for path in &paths {
        for variant in variants {
            assert_invalid(bench.write(path, &json!({"policies": variant})));
            assert_invalid(
                bench.write(path, &json!({"policies": ["x", variant.replace("x,", "")]})),
            );
        }
        // A lookalike name may be accepted, but it names no policy.
        let _ = bench.write(path, &json!({"policies": ["\u{ff52}oot"]}));
    }
    let again = bench.log_in("anna", &json!({}));
    assert!(!again["policies"].as_array().unwrap().contains(&json!("root")));
    assert!(!bench.can_read(&again, "x"));
}

/// CVE-2021-41802: writing an alias must not merge two entities.
#[test]
fn an_alias_cannot_move_to_an_entity_that_has_one_on_the_same_mount() {
    let bench = LoginBench::new();
    bench.reader_policy("secret", "x");
    let (anna, bob) = (bench.log_in("anna", &json!({})), bench.log_in("bob", &json!({})));
    bench
        .write(&format!("identity/entity/id/{}", entity_id(&bob)), &json!({"policies": "secret"}))
        .unwrap();
    let shown = bench.read(&format!("identity/entity/id/{}", entity_id(&anna))).unwrap();
    let alias = shown["aliases"][0]["id"].as_str().unwrap().to_owned();
    let accessor = bench.auth_accessor("gate");
    let moves = [
        json!({"canonical_id": entity_id(&bob)}),
        json!({"canonical_id": entity_id(&bob), "name": "anna", "mount_accessor": accessor}),
        json!({"name": "bob", "mount_accessor": accessor}),
    ];
    for body in &moves {
        assert_invalid(bench.write(&format!("identity/entity-alias/id/{alias}"), body));
    }
    let by_name =
        json!({"canonical_id": entity_id(&bob), "name": "anna", "mount_accessor": accessor});
    assert_invalid(bench.write("identity/entity-alias", &by_name));
    let second =
        json!({"canonical_id": entity_id(&bob), "name": "new", "mount_accessor": accessor});
    assert_invalid(bench.write("identity/entity-alias", &second));
    assert!(!bench.can_read(&anna, "x") && bench.can_read(&bob, "x"));
    assert_eq!(entity_id(&bench.log_in("anna", &json!({}))), entity_id(&anna));
}

/// CVE-2020-10660.
#[test]
fn leaving_a_group_removes_its_policies_immediately_on_every_node() {
    let bench = LoginBench::new();
    let policy = bench.reader_policy("reader", "x");
    let auth = bench.log_in("anna", &json!({}));
    let inner = json!({"name": "inner", "member_entity_ids": [entity_id(&auth)]});
    let inner = bench.create("identity/group", &inner);
    let outer = json!({"name": "outer", "policies": [policy], "member_group_ids": [inner]});
    bench.create("identity/group", &outer);
    let set = |group: &str, field: &str, ids: &[&str]| {
        bench.write(&format!("identity/group/name/{group}"), &json!({ field: ids })).unwrap();
    };
    assert!(bench.can_read(&auth, "x"));
    set("inner", "member_entity_ids", &[]);
    assert!(!bench.can_read(&auth, "x"));
    set("inner", "member_entity_ids", &[&entity_id(&auth)]);
    assert!(bench.can_read(&auth, "x"));
    set("outer", "member_group_ids", &[]);
    assert!(!bench.can_read(&auth, "x"));
}
