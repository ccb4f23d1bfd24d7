//! The responses of the identity endpoints, which Vault clients compare.

use conclave_kernel::{ErrorCode, Operation};
use serde_json::json;

use super::{Town, entity, refused};
use crate::testing::code;

#[test]
fn an_entity_is_created_updated_looked_up_and_deleted() {
    let town = Town::new();
    let body = json!({"name": "Bob-Smith", "policies": "b,A", "metadata": ["team=QA", "x=1=2"]});
    let made = town.write("identity/entity", &body).unwrap();
    let id = made["id"].as_str().unwrap();
    assert_eq!(made, json!({"id": id, "name": "Bob-Smith", "aliases": null}));
    let shown = town.read("identity/entity/name/bob-smith");
    assert_eq!(shown["policies"], json!(["a", "b"]));
    assert_eq!(shown["metadata"], json!({"team": "QA", "x": "1=2"}));
    assert_eq!((&shown["group_ids"], &shown["aliases"]), (&json!([]), &json!([])));
    for by in [json!({"id": id}), json!({"name": "BOB-SMITH"})] {
        assert_eq!(town.write("identity/lookup/entity", &by).unwrap(), shown);
    }
    // An update returns no body. One that changes nothing writes nothing.
    assert_eq!(town.write("identity/entity", &json!({"name": "bob-smith"})).unwrap(), json!(null));
    let before = town.bench.ledger.revision();
    assert_eq!(town.write("identity/entity", &json!({"name": "bob-smith"})).unwrap(), json!(null));
    assert_eq!(town.bench.ledger.revision(), before);
    let other = town.make("identity/entity/name/other", &json!({}));
    refused(town.write(&format!("identity/entity/id/{other}"), &json!({"name": "Bob-Smith"})));
    refused(town.write("identity/entity/id/nobody", &json!({})));
    assert_eq!(town.list("identity/entity/name"), ["bob-smith", "other"]);
    town.delete(&format!("identity/entity/id/{id}"));
    town.delete(&format!("identity/entity/id/{id}"));
    assert_eq!(code(town.bench.read("identity/entity/name/bob-smith")), ErrorCode::NotFound);
    town.write("identity/entity/batch-delete", &json!({"entity_ids": [other, "x"]})).unwrap();
    assert!(town.list("identity/entity/id").is_empty());
    let nothing = town.write("identity/lookup/entity", &json!({"id": "entity_id"}));
    assert_eq!(nothing.unwrap(), json!(null));
}

#[test]
fn names_must_be_canonical() {
    let town = Town::new();
    for name in [" a", "a ", "a\tb", "a\u{200b}", "a/../b", "..", &"x".repeat(513)] {
        for path in ["identity/entity", "identity/group"] {
            refused(town.write(path, &json!({"name": name})));
        }
    }
    town.make("identity/group", &json!({"name": "Team/Ops"}));
    assert_eq!(town.read("identity/group/name/team/ops")["name"], "Team/Ops");
    for (kind, name) in [("group", "/Team/Ops"), ("entity", "spiffe://example.com/web")] {
        let body = json!({"name": name});
        town.make(&format!("identity/{kind}"), &body);
        assert_eq!(town.write(&format!("identity/lookup/{kind}"), &body).unwrap()["name"], name);
    }
}

#[test]
fn an_alias_resolves_to_its_current_entity() {
    let town = Town::new();
    let (one, two) =
        (town.make("identity/entity", &json!({})), town.make("identity/entity", &json!({})));
    let accessor = town.accessor("gate");
    let body = json!({"name": "Anna", "mount_accessor": accessor, "canonical_id": one,
                      "custom_metadata": {"desk": 7}});
    let made = town.write("identity/entity-alias", &body).unwrap();
    let id = made["id"].as_str().unwrap();
    assert_eq!(made, json!({"id": id, "canonical_id": one}));
    assert_eq!(entity(&town.log_in("anna", &json!({}))), one);
    assert_eq!(town.write("identity/entity-alias", &body).unwrap(), json!(null), "it is unchanged");
    let path = format!("identity/entity-alias/id/{id}");
    assert_eq!(town.read(&path)["custom_metadata"], json!({"desk": "7"}));
    town.write(&path, &json!({"canonical_id": two})).unwrap();
    assert_eq!(entity(&town.log_in("anna", &json!({}))), two);
    assert_eq!(town.read(&format!("identity/entity/id/{one}"))["aliases"], json!([]));
    let wrong = json!({"name": "x", "mount_accessor": "not a valid accessor"});
    let wrong = town.write("identity/entity-alias", &wrong).unwrap_err();
    assert!(wrong.message.starts_with("invalid mount accessor"), "{}", wrong.message);
    let by_alias = json!({"alias_name": "anna", "alias_mount_accessor": accessor});
    assert_eq!(town.write("identity/lookup/entity", &by_alias).unwrap()["id"], two);
    refused(town.write("identity/lookup/entity", &json!({"alias_name": "anna"})));
    refused(town.write("identity/lookup/entity", &json!({"alias_id": id, "id": two})));
    refused(town.write("identity/lookup/entity", &json!({})));
    town.delete(&path);
    assert!(town.list("identity/entity-alias/id").is_empty());
    assert_ne!(entity(&town.log_in("anna", &json!({}))), two);
}

#[test]
fn group_members_are_stored_and_validated() {
    let town = Town::new();
    let entity = town.make("identity/entity", &json!({}));
    let inner = town.make("identity/group", &json!({"name": "inner"}));
    let body = json!({"name": "outer", "type": "internal", "metadata": {"a": "b"},
                      "member_entity_ids": [entity], "member_group_ids": [inner]});
    let outer = town.make("identity/group", &body);
    let shown = town.read(&format!("identity/group/id/{outer}"));
    assert_eq!(shown["member_entity_ids"], json!([entity]));
    assert_eq!(shown["member_group_ids"], json!([inner]));
    assert_eq!((&shown["alias"], &shown["type"]), (&json!({}), &json!("internal")));
    assert_eq!(town.read("identity/group/name/inner")["parent_group_ids"], json!([outer]));
    // Clients send null for fields that they leave unchanged.
    let kept = json!({"name": "outer", "member_entity_ids": null, "member_group_ids": null});
    assert_eq!(town.write("identity/group", &kept).unwrap(), json!(null));
    assert_eq!(town.read("identity/group/name/outer")["member_entity_ids"], json!([entity]));
    let cycle = town.write("identity/group/name/inner", &json!({"member_group_ids": [outer]}));
    assert!(cycle.unwrap_err().message.starts_with("cycle detected"));
    refused(town.write("identity/group/name/inner", &json!({"member_group_ids": [inner]})));
    refused(town.write("identity/group/name/inner", &json!({"member_entity_ids": [outer]})));
    let changed = town.write("identity/group/name/inner", &json!({"type": "external"}));
    assert_eq!(changed.unwrap_err().message, "group type cannot be changed");
    refused(town.write("identity/group", &json!({"name": "x", "type": "cosmic"})));
    let set = json!({"name": "x", "type": "external", "member_entity_ids": [entity]});
    refused(town.write("identity/group", &set));
    town.write("identity/group/name/outer", &json!({"member_entity_ids": []})).unwrap();
    assert_eq!(town.read("identity/group/name/outer")["member_entity_ids"], json!(null));
    town.delete(&format!("identity/entity/id/{entity}"));
    assert_eq!(town.list("identity/group/name"), ["inner", "outer"]);
}

#[test]
fn a_merge_combines_aliases_groups_and_tokens() {
    let town = Town::new();
    let policy = town.policy("reader", "x");
    let (one, two) = (town.log_in("anna", &json!({})), town.log_in_at("side", "ann", &json!({})));
    let two = two.unwrap();
    let group = json!({"policies": [policy], "member_entity_ids": [entity(&two)]});
    town.make("identity/group", &group);
    assert!(!town.reads(&one, "x") && town.reads(&two, "x"));
    let body = json!({"from_entity_ids": entity(&two), "to_entity_id": entity(&one)});
    town.write("identity/entity/merge", &body).unwrap();
    assert!(town.reads(&one, "x") && town.reads(&two, "x"));
    let again = town.log_in_at("side", "ann", &json!({})).unwrap();
    assert_eq!(entity(&again), entity(&one));
    let shown = town.read(&format!("identity/entity/id/{}", entity(&one)));
    assert_eq!(shown["merged_entity_ids"], json!([entity(&two)]));
    assert_eq!(shown["aliases"].as_array().unwrap().len(), 2);
    refused(town.write("identity/entity/merge", &body));
    // The caller must choose between two aliases on the same mount.
    let third = town.log_in("annette", &json!({}));
    let body = json!({"from_entity_ids": [entity(&third)], "to_entity_id": entity(&one)});
    refused(town.write("identity/entity/merge", &body));
    let alias = town.read(&format!("identity/entity/id/{}", entity(&third)));
    let mut body = body;
    body["conflicting_alias_ids_to_keep"] = json!([alias["aliases"][0]["id"]]);
    town.write("identity/entity/merge", &body).unwrap();
    assert_eq!(entity(&town.log_in("annette", &json!({}))), entity(&one));
    assert_ne!(entity(&town.log_in("anna", &json!({}))), entity(&one));
    let disabled = json!({"disabled": true});
    town.write(&format!("identity/entity/id/{}", entity(&one)), &disabled).unwrap();
    assert!([&one, &two, &third].iter().all(|auth| !town.reads(auth, "x")));
}

#[test]
fn an_alias_dropped_by_a_merge_loses_its_external_groups() {
    let town = Town::new();
    let accessor = town.accessor("gate");
    town.make("identity/group-alias", &json!({"name": "ops", "mount_accessor": accessor}));
    let (one, two) = (
        entity(&town.log_in("anna", &json!({}))),
        entity(&town.log_in("ann", &json!({"groups": ["ops"]}))),
    );
    let groups = |id: &str| town.read(&format!("identity/entity/id/{id}"))["group_ids"].clone();
    assert_eq!(groups(&two).as_array().unwrap().len(), 1);
    let kept = town.read(&format!("identity/entity/id/{one}"))["aliases"][0]["id"].clone();
    let body = json!({"from_entity_ids": two, "to_entity_id": one,
                      "conflicting_alias_ids_to_keep": [kept]});
    town.write("identity/entity/merge", &body).unwrap();
    assert_eq!(groups(&one), json!([]));
}

#[test]
fn lists_are_paginated_and_have_key_info() {
    let town = Town::new();
    let alias = town.log_in("anna", &json!({}));
    for name in ["b", "a", "c"] {
        town.make("identity/entity", &json!({"name": name}));
    }
    let mut request = town.bench.request(Operation::List, "identity/entity/name", b"");
    request.query = [("after".into(), "a".into()), ("limit".into(), "2".into())].into();
    let page = town.bench.send(&request).unwrap().data.unwrap();
    let page: serde_json::Value = serde_json::from_slice(&page).unwrap();
    assert_eq!(page["keys"], json!(["b", "c"]));
    let all = town.bench.call(Operation::List, "identity/entity/id", &json!({})).unwrap();
    assert_eq!(all["keys"].as_array().unwrap().len(), 4);
    assert_eq!(all["key_info"][entity(&alias)]["aliases"][0]["mount_type"], "gate");
}

#[test]
fn an_id_in_the_body_cannot_override_the_name_in_the_path() {
    let town = Town::new();
    for kind in ["entity", "group"] {
        let made = town.write(&format!("identity/{kind}"), &json!({"name": "admins"})).unwrap();
        let body = json!({"id": made["id"], "policies": "mine"});
        town.write(&format!("identity/{kind}/name/mine"), &body).unwrap();
        assert_eq!(town.read(&format!("identity/{kind}/name/admins"))["id"], made["id"]);
    }
}

#[test]
fn a_write_by_name_preserves_the_case_of_the_name() {
    let town = Town::new();
    for kind in ["entity", "group"] {
        town.write(&format!("identity/{kind}"), &json!({"name": "Ext"})).unwrap();
        let path = format!("identity/{kind}/name/Ext");
        town.write(&path, &json!({"policies": "z"})).unwrap();
        assert_eq!(town.read(&path)["name"], "Ext");
    }
}
