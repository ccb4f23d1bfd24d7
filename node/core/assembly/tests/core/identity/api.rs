//! The responses of the identity endpoints, which Vault clients compare.

use conclave_core::testing::{LoginBench, assert_invalid, code, entity_id, parsed};
use conclave_kernel::{ErrorCode, Operation};
use serde_json::json;

#[test]
fn an_entity_is_created_updated_looked_up_and_deleted() {
    let bench = LoginBench::new();
    let body = json!({"name": "Bob-Smith", "policies": "b,A", "metadata": ["team=QA", "x=1=2"]});
    let created = bench.write("identity/entity", &body).unwrap();
    let id = created["id"].as_str().unwrap();
    assert_eq!(created, json!({"id": id, "name": "Bob-Smith", "aliases": null}));
    let shown = bench.read("identity/entity/name/bob-smith").unwrap();
    assert_eq!(shown["policies"], json!(["A", "b"]));
    assert_eq!(shown["metadata"], json!({"team": "QA", "x": "1=2"}));
    assert_eq!((&shown["group_ids"], &shown["aliases"]), (&json!([]), &json!([])));
    for by in [json!({"id": id}), json!({"name": "BOB-SMITH"})] {
        assert_eq!(bench.write("identity/lookup/entity", &by).unwrap(), shown);
    }
    // An update returns no body. One that changes nothing writes nothing.
    assert_eq!(bench.write("identity/entity", &json!({"name": "bob-smith"})).unwrap(), json!(null));
    let before = bench.ledger.revision();
    assert_eq!(bench.write("identity/entity", &json!({"name": "bob-smith"})).unwrap(), json!(null));
    assert_eq!(bench.ledger.revision(), before);
    let other = bench.create("identity/entity/name/other", &json!({}));
    assert_invalid(
        bench.write(&format!("identity/entity/id/{other}"), &json!({"name": "Bob-Smith"})),
    );
    assert_invalid(bench.write("identity/entity/id/nobody", &json!({})));
    assert_eq!(bench.keys("identity/entity/name"), ["bob-smith", "other"]);
    bench.delete(&format!("identity/entity/id/{id}")).unwrap();
    bench.delete(&format!("identity/entity/id/{id}")).unwrap();
    assert_eq!(code(bench.read("identity/entity/name/bob-smith")), ErrorCode::NotFound);
    bench.write("identity/entity/batch-delete", &json!({"entity_ids": [other, "x"]})).unwrap();
    assert!(bench.keys("identity/entity/id").is_empty());
    let nothing = bench.write("identity/lookup/entity", &json!({"id": "entity_id"}));
    assert_eq!(nothing.unwrap(), json!(null));
}

#[test]
fn names_must_be_canonical() {
    let bench = LoginBench::new();
    for name in [" a", "a ", "a\tb", "a\u{200b}", "a/../b", "..", &"x".repeat(513)] {
        for path in ["identity/entity", "identity/group"] {
            assert_invalid(bench.write(path, &json!({"name": name})));
        }
    }
    bench.create("identity/group", &json!({"name": "Team/Ops"}));
    assert_eq!(bench.read("identity/group/name/team/ops").unwrap()["name"], "Team/Ops");
    for (kind, name) in [("group", "/Team/Ops"), ("entity", "spiffe://example.com/web")] {
        let body = json!({"name": name});
        bench.create(&format!("identity/{kind}"), &body);
        assert_eq!(bench.write(&format!("identity/lookup/{kind}"), &body).unwrap()["name"], name);
    }
}

#[test]
fn an_alias_resolves_to_its_current_entity() {
    let bench = LoginBench::new();
    let (one, two) =
        (bench.create("identity/entity", &json!({})), bench.create("identity/entity", &json!({})));
    let accessor = bench.auth_accessor("gate");
    let body = json!({"name": "Anna", "mount_accessor": accessor, "canonical_id": one,
                      "custom_metadata": {"floor": 7}});
    let created = bench.write("identity/entity-alias", &body).unwrap();
    let id = created["id"].as_str().unwrap();
    assert_eq!(created, json!({"id": id, "canonical_id": one}));
    assert_eq!(entity_id(&bench.log_in("anna", &json!({}))), one);
    assert_eq!(
        bench.write("identity/entity-alias", &body).unwrap(),
        json!(null),
        "it is unchanged"
    );
    let path = format!("identity/entity-alias/id/{id}");
    assert_eq!(bench.read(&path).unwrap()["custom_metadata"], json!({"floor": "7"}));
    bench.write(&path, &json!({"canonical_id": two})).unwrap();
    assert_eq!(entity_id(&bench.log_in("anna", &json!({}))), two);
    assert_eq!(bench.read(&format!("identity/entity/id/{one}")).unwrap()["aliases"], json!([]));
    let wrong = json!({"name": "x", "mount_accessor": "not a valid accessor"});
    let wrong = bench.write("identity/entity-alias", &wrong).unwrap_err();
    assert!(wrong.message.starts_with("invalid mount accessor"), "{}", wrong.message);
    let by_alias = json!({"alias_name": "anna", "alias_mount_accessor": accessor});
    assert_eq!(bench.write("identity/lookup/entity", &by_alias).unwrap()["id"], two);
    assert_invalid(bench.write("identity/lookup/entity", &json!({"alias_name": "anna"})));
    assert_invalid(bench.write("identity/lookup/entity", &json!({"alias_id": id, "id": two})));
    assert_invalid(bench.write("identity/lookup/entity", &json!({})));
    bench.delete(&path).unwrap();
    assert!(bench.keys("identity/entity-alias/id").is_empty());
    assert_ne!(entity_id(&bench.log_in("anna", &json!({}))), two);
}

#[test]
fn group_members_are_stored_and_validated() {
    let bench = LoginBench::new();
    let entity = bench.create("identity/entity", &json!({}));
    let inner = bench.create("identity/group", &json!({"name": "inner"}));
    let body = json!({"name": "outer", "type": "internal", "metadata": {"a": "b"},
                      "member_entity_ids": [entity], "member_group_ids": [inner]});
    let outer = bench.create("identity/group", &body);
    let shown = bench.read(&format!("identity/group/id/{outer}")).unwrap();
    assert_eq!(shown["member_entity_ids"], json!([entity]));
    assert_eq!(shown["member_group_ids"], json!([inner]));
    assert_eq!((&shown["alias"], &shown["type"]), (&json!({}), &json!("internal")));
    assert_eq!(
        bench.read("identity/group/name/inner").unwrap()["parent_group_ids"],
        json!([outer])
    );
    // Omitted lists are unchanged.
    let kept = json!({"name": "outer"});
    assert_eq!(bench.write("identity/group", &kept).unwrap(), json!(null));
    assert_eq!(
        bench.read("identity/group/name/outer").unwrap()["member_entity_ids"],
        json!([entity])
    );
    let cycle = bench.write("identity/group/name/inner", &json!({"member_group_ids": [outer]}));
    assert!(cycle.unwrap_err().message.starts_with("cycle detected"));
    assert_invalid(bench.write("identity/group/name/inner", &json!({"member_group_ids": [inner]})));
    assert_invalid(
        bench.write("identity/group/name/inner", &json!({"member_entity_ids": [outer]})),
    );
    let changed = bench.write("identity/group/name/inner", &json!({"type": "external"}));
    assert_eq!(changed.unwrap_err().message, "group type cannot be changed");
    assert_invalid(bench.write("identity/group", &json!({"name": "x", "type": "cosmic"})));
    let set = json!({"name": "x", "type": "external", "member_entity_ids": [entity]});
    assert_invalid(bench.write("identity/group", &set));
    bench.write("identity/group/name/outer", &json!({"member_entity_ids": []})).unwrap();
    assert_eq!(bench.read("identity/group/name/outer").unwrap()["member_entity_ids"], json!(null));
    bench.delete(&format!("identity/entity/id/{entity}")).unwrap();
    assert_eq!(bench.keys("identity/group/name"), ["inner", "outer"]);
}

#[test]
fn a_merge_combines_aliases_groups_and_tokens() {
    let bench = LoginBench::new();
    let policy = bench.reader_policy("reader", "x");
    let (one, two) = (bench.log_in("anna", &json!({})), bench.log_in_at("side", "ann", &json!({})));
    let two = two.unwrap();
    let group = json!({"policies": [policy], "member_entity_ids": [entity_id(&two)]});
    bench.create("identity/group", &group);
    assert!(!bench.can_read(&one, "x") && bench.can_read(&two, "x"));
    let body = json!({"from_entity_ids": entity_id(&two), "to_entity_id": entity_id(&one)});
    bench.write("identity/entity/merge", &body).unwrap();
    assert!(bench.can_read(&one, "x") && bench.can_read(&two, "x"));
    let again = bench.log_in_at("side", "ann", &json!({})).unwrap();
    assert_eq!(entity_id(&again), entity_id(&one));
    let shown = bench.read(&format!("identity/entity/id/{}", entity_id(&one))).unwrap();
    assert_eq!(shown["merged_entity_ids"], json!([entity_id(&two)]));
    assert_eq!(shown["aliases"].as_array().unwrap().len(), 2);
    assert_invalid(bench.write("identity/entity/merge", &body));
    // The caller must choose between two aliases on the same mount.
    let third = bench.log_in("annette", &json!({}));
    let body = json!({"from_entity_ids": [entity_id(&third)], "to_entity_id": entity_id(&one)});
    assert_invalid(bench.write("identity/entity/merge", &body));
    let alias = bench.read(&format!("identity/entity/id/{}", entity_id(&third))).unwrap();
    let mut body = body;
    body["conflicting_alias_ids_to_keep"] = json!([alias["aliases"][0]["id"]]);
    bench.write("identity/entity/merge", &body).unwrap();
    assert_eq!(entity_id(&bench.log_in("annette", &json!({}))), entity_id(&one));
    assert_ne!(entity_id(&bench.log_in("anna", &json!({}))), entity_id(&one));
    let disabled = json!({"disabled": true});
    bench.write(&format!("identity/entity/id/{}", entity_id(&one)), &disabled).unwrap();
    assert!([&one, &two, &third].iter().all(|auth| !bench.can_read(auth, "x")));
}

#[test]
fn an_alias_dropped_by_a_merge_loses_its_external_groups() {
    let bench = LoginBench::new();
    let accessor = bench.auth_accessor("gate");
    bench.create("identity/group-alias", &json!({"name": "ops", "mount_accessor": accessor}));
    let (one, two) = (
        entity_id(&bench.log_in("anna", &json!({}))),
        entity_id(&bench.log_in("ann", &json!({"groups": ["ops"]}))),
    );
    let groups =
        |id: &str| bench.read(&format!("identity/entity/id/{id}")).unwrap()["group_ids"].clone();
    assert_eq!(groups(&two).as_array().unwrap().len(), 1);
    let kept =
        bench.read(&format!("identity/entity/id/{one}")).unwrap()["aliases"][0]["id"].clone();
    let body = json!({"from_entity_ids": two, "to_entity_id": one,
                      "conflicting_alias_ids_to_keep": [kept]});
    bench.write("identity/entity/merge", &body).unwrap();
    assert_eq!(groups(&one), json!([]));
}

#[test]
fn lists_are_paginated_and_have_key_info() {
    let bench = LoginBench::new();
    let alias = bench.log_in("anna", &json!({}));
    for name in ["b", "a", "c"] {
        bench.create("identity/entity", &json!({"name": name}));
    }
    let query = [("after", "a"), ("limit", "2")];
    let request = bench.query_request(Operation::List, "identity/entity/name", &query);
    let page = parsed(bench.send(&request).unwrap().data);
    assert_eq!(page["keys"], json!(["b", "c"]));
    let all = bench.list("identity/entity/id").unwrap();
    assert_eq!(all["keys"].as_array().unwrap().len(), 4);
    assert_eq!(all["key_info"][entity_id(&alias)]["aliases"][0]["mount_type"], "gate");
    let aliases = bench.list("identity/entity-alias/id").unwrap();
    let info = aliases["key_info"].as_object().unwrap().values().next().unwrap();
    assert_eq!(info["canonical_id"], entity_id(&alias));
    assert!(info.get("metadata").is_some() && info.get("custom_metadata").is_some(), "{info}");
}

#[test]
fn an_id_in_the_body_cannot_override_the_name_in_the_path() {
    let bench = LoginBench::new();
    for kind in ["entity", "group"] {
        let created = bench.write(&format!("identity/{kind}"), &json!({"name": "admins"})).unwrap();
        let body = json!({"id": created["id"], "policies": "mine"});
        bench.write(&format!("identity/{kind}/name/mine"), &body).unwrap();
        assert_eq!(
            bench.read(&format!("identity/{kind}/name/admins")).unwrap()["id"],
            created["id"]
        );
    }
}

#[test]
fn a_write_by_name_preserves_the_case_of_the_name() {
    let bench = LoginBench::new();
    for kind in ["entity", "group"] {
        bench.write(&format!("identity/{kind}"), &json!({"name": "Ext"})).unwrap();
        let path = format!("identity/{kind}/name/Ext");
        bench.write(&path, &json!({"policies": "z"})).unwrap();
        assert_eq!(bench.read(&path).unwrap()["name"], "Ext");
    }
}

#[test]
fn a_policy_name_is_read_back_as_written_and_applies_in_lower_case() {
    let bench = LoginBench::new();
    bench.reader_policy("reader", "a");
    let auth = bench.log_in("anna", &json!({}));
    let entity = format!("identity/entity/id/{}", entity_id(&auth));
    bench.write(&entity, &json!({"policies": ["Reader"]})).unwrap();
    assert_eq!(bench.read(&entity).unwrap()["policies"], json!(["Reader"]));
    assert!(bench.can_read(&auth, "a"));
    bench.write(&entity, &json!({"policies": ["reader", "Reader", "reader"]})).unwrap();
    assert_eq!(bench.read(&entity).unwrap()["policies"], json!(["Reader", "reader"]));
    bench.write(&entity, &json!({"policies": null})).unwrap();
    assert!(!bench.can_read(&auth, "a"));
}
