//! Regression tests for privilege escalations through identities.

use serde_json::{Value, json};

use super::{Town, entity, refused};

/// A policy for the secrets below the entity's `scope` metadata.
const SCOPED: &str =
    "path \"secret/data/{{identity.entity.metadata.scope}}/*\" { capabilities = [\"read\"] }";

impl Town {
    /// Logs in as `anna` with this policy, and sets her entity's metadata.
    fn anna(&self, rules: &str, metadata: &Value) -> Value {
        self.rules("templated", rules);
        let auth = self.log_in("anna", &json!({"policies": ["templated"]}));
        let path = format!("identity/entity/id/{}", entity(&auth));
        self.write(&path, &json!({"metadata": metadata})).unwrap();
        auth
    }
}

/// CVE-2026-5006 and CVE-2026-71543: a template value fills exactly one literal segment.
#[test]
fn metadata_cannot_widen_a_templated_rule() {
    let town = Town::new();
    for path in ["edge/core/x", "edge/x", "other/x", "a/x"] {
        town.write(&format!("secret/data/{path}"), &json!({"data": {}})).unwrap();
    }
    let edge = town.anna(SCOPED, &json!({"scope": "edge"}));
    assert!(town.reads(&edge, "edge/x") && !town.reads(&edge, "other/x"));
    for scope in
        ["edge/core", "+", "*", "edge*", "..", "a,root", "%2a", "", "{{x}}", "edge\u{200b}"]
    {
        let auth = town.anna(SCOPED, &json!({ "scope": scope }));
        for path in ["edge/core/x", "edge/x", "other/x", "a/x"] {
            assert!(!town.reads(&auth, path), "{scope:?} opens {path}");
        }
    }
}

/// GHSA-hr5j-3j78-4vh2.
#[test]
fn a_deny_rule_that_cannot_be_rendered_denies_everything() {
    let town = Town::new();
    town.write("secret/data/mine/x", &json!({"data": {}})).unwrap();
    town.write("secret/data/other/x", &json!({"data": {}})).unwrap();
    let rules = "path \"secret/*\" { capabilities = [\"read\"] }\n\
                 path \"secret/data/{{identity.entity.metadata.scope}}/*\" { capabilities = [\"deny\"] }";
    let auth = town.anna(rules, &json!({"scope": "mine"}));
    assert!(!town.reads(&auth, "mine/x") && town.reads(&auth, "other/x"));
    let auth = town.anna(rules, &json!({"scope": "mi*"}));
    assert!(!town.reads(&auth, "mine/x") && !town.reads(&auth, "other/x"));
}

/// CVE-2021-43998 and CVE-2022-40186: each mount has its own alias, with its own metadata.
#[test]
fn a_template_uses_only_the_alias_of_the_named_mount() {
    let town = Town::new();
    let (gate, side) = (town.accessor("gate"), town.accessor("side"));
    for path in ["blue/x", "red/x"] {
        town.write(&format!("secret/data/{path}"), &json!({"data": {}})).unwrap();
    }
    let rule = |accessor: &str| {
        format!(
            "path \"secret/data/{{{{identity.entity.aliases.{accessor}.metadata.team}}}}/*\" \
             {{ capabilities = [\"read\"] }}"
        )
    };
    town.rules("by-gate", &rule(&gate));
    town.rules("by-side", &rule(&side));
    let claims = |team: &str| json!({"policies": ["by-gate"], "metadata": {"team": team}});
    let one = town.log_in("anna", &claims("blue"));
    // The same name on another mount is another entity.
    let other = town.log_in_at("side", "anna", &claims("red")).unwrap();
    assert_ne!(entity(&one), entity(&other));
    assert!(town.reads(&one, "blue/x") && !town.reads(&one, "red/x"));
    assert!(!town.reads(&other, "blue/x") && !town.reads(&other, "red/x"));
    let body = json!({"from_entity_ids": [entity(&other)], "to_entity_id": entity(&one)});
    town.write("identity/entity/merge", &body).unwrap();
    let second = json!({"policies": ["by-side"], "metadata": {"team": "red"}});
    let second = town.log_in_at("side", "anna", &second).unwrap();
    assert!(town.reads(&second, "red/x") && !town.reads(&second, "blue/x"));
    assert!(town.reads(&one, "blue/x") && !town.reads(&one, "red/x"));
}

/// CVE-2024-9180, CVE-2025-5999 and CVE-2025-64761.
#[test]
fn no_variant_of_the_root_policy_can_be_given_to_an_entity_or_group() {
    let town = Town::new();
    let auth = town.log_in("anna", &json!({}));
    let (id, group) = (entity(&auth), town.make("identity/group", &json!({"name": "g"})));
    let nested = json!({"name": "nested", "member_group_ids": [group]});
    town.make("identity/group", &nested);
    town.write(&format!("identity/group/id/{group}"), &json!({"member_entity_ids": [id]})).unwrap();
    town.write(&format!("identity/entity/id/{id}"), &json!({"name": "anna"})).unwrap();
    let places = [
        "identity/entity".to_owned(),
        "identity/entity/name/new".to_owned(),
        "identity/entity/name/anna".to_owned(),
        format!("identity/entity/id/{id}"),
        "identity/group".to_owned(),
        "identity/group/name/new".to_owned(),
        "identity/group/name/nested".to_owned(),
        format!("identity/group/id/{group}"),
    ];
    let spellings = [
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
    for place in &places {
        for spelling in spellings {
            refused(town.write(place, &json!({"policies": spelling})));
            refused(town.write(place, &json!({"policies": ["x", spelling.replace("x,", "")]})));
        }
        // A lookalike name may be accepted, but it names no policy.
        let _ = town.write(place, &json!({"policies": ["\u{ff52}oot"]}));
    }
    let again = town.log_in("anna", &json!({}));
    assert!(!again["policies"].as_array().unwrap().contains(&json!("root")));
    assert!(!town.reads(&again, "x"));
}

/// CVE-2021-41802: writing an alias must not merge two entities.
#[test]
fn an_alias_cannot_move_to_an_entity_that_has_one_on_the_same_mount() {
    let town = Town::new();
    town.policy("secret", "x");
    let (anna, bob) = (town.log_in("anna", &json!({})), town.log_in("bob", &json!({})));
    town.write(&format!("identity/entity/id/{}", entity(&bob)), &json!({"policies": "secret"}))
        .unwrap();
    let shown = town.read(&format!("identity/entity/id/{}", entity(&anna)));
    let alias = shown["aliases"][0]["id"].as_str().unwrap().to_owned();
    let accessor = town.accessor("gate");
    let moves = [
        json!({"canonical_id": entity(&bob)}),
        json!({"canonical_id": entity(&bob), "name": "anna", "mount_accessor": accessor}),
        json!({"name": "bob", "mount_accessor": accessor}),
    ];
    for body in &moves {
        refused(town.write(&format!("identity/entity-alias/id/{alias}"), body));
    }
    let by_name = json!({"canonical_id": entity(&bob), "name": "anna", "mount_accessor": accessor});
    refused(town.write("identity/entity-alias", &by_name));
    let second = json!({"canonical_id": entity(&bob), "name": "new", "mount_accessor": accessor});
    refused(town.write("identity/entity-alias", &second));
    assert!(!town.reads(&anna, "x") && town.reads(&bob, "x"));
    assert_eq!(entity(&town.log_in("anna", &json!({}))), entity(&anna));
}

/// CVE-2020-10660.
#[test]
fn leaving_a_group_removes_its_policies_immediately_on_every_node() {
    let town = Town::new();
    let policy = town.policy("reader", "x");
    let auth = town.log_in("anna", &json!({}));
    let inner = json!({"name": "inner", "member_entity_ids": [entity(&auth)]});
    let inner = town.make("identity/group", &inner);
    let outer = json!({"name": "outer", "policies": [policy], "member_group_ids": [inner]});
    town.make("identity/group", &outer);
    let set = |group: &str, field: &str, ids: &[&str]| {
        town.write(&format!("identity/group/name/{group}"), &json!({ field: ids })).unwrap();
    };
    assert!(town.reads(&auth, "x"));
    set("inner", "member_entity_ids", &[]);
    assert!(!town.reads(&auth, "x"));
    set("inner", "member_entity_ids", &[&entity(&auth)]);
    assert!(town.reads(&auth, "x"));
    set("outer", "member_group_ids", &[]);
    assert!(!town.reads(&auth, "x"));
}
