//! Entities, groups and aliases in the trash.

use conclave_core::testing::{LoginBench, entity_id};

use super::*;

/// `ada` reads `ops` through an external group inside another group. Returns a login of hers at
/// another mount, and the paths of all that links the two.
fn linked() -> (LoginBench, Value, [String; 6]) {
    let bench = LoginBench::on(bench());
    let inner = bench.create("identity/group/name/Inner", &json!({"type": "external"}));
    let policy = bench.reader_policy("ops", "ops");
    post(
        &bench,
        "identity/group/name/outer",
        json!({"policies": policy, "member_group_ids": inner}),
    );
    let ada = bench.create("identity/entity/name/ada", &json!({}));
    let alias = |kind: &str, id: &str, mount| {
        let body =
            json!({"name": "n", "canonical_id": id, "mount_accessor": bench.auth_accessor(mount)});
        format!(
            "identity/{kind}-alias/id/{}",
            bench.create(&format!("identity/{kind}-alias"), &body)
        )
    };
    alias("entity", &ada, "side");
    let paths = [
        alias("entity", &ada, "gate"),
        alias("group", &inner, "gate"),
        "identity/entity/name/ada".into(),
        "identity/group/name/inner".into(),
        "identity/group/name/outer".into(),
        "sys/auth/gate".into(),
    ];
    bench.log_in("n", &json!({"groups": "n"}));
    let auth = bench.log_in_at("side", "n", &json!({})).unwrap();
    (bench, auth, paths)
}

/// Gives the outer group a policy that denies.
fn restrict(bench: &Bench) {
    bench.write_policy("no", r#"path "secret/*" { capabilities = ["deny"] }"#);
    post(bench, "identity/group/name/outer", json!({"policies": "ops,no"}));
}

#[test]
fn memberships_return_after_any_two_deletions() {
    let (bench, auth, paths) = linked();
    for pair in paths.iter().flat_map(|first| paths.iter().map(move |second| [first, second])) {
        for path in pair {
            bench.delete(path).unwrap();
            bench.maintain(3);
        }
        for path in super::paths(&bench.read("sys/trash").unwrap()) {
            assert!(!bench.can_read(&auth, "ops"), "{pair:?}");
            post(&bench, &format!("sys/trash/restore/{path}"), json!({"allow_logins": true}));
            bench.maintain(3);
        }
        assert!(bench.can_read(&auth, "ops"), "{pair:?}");
    }
}

#[test]
fn expired_identities_leave_no_rows() {
    for is_reversed in [false, true] {
        let rows = [6, 5].map(|level| {
            let (bench, _, mut paths) = linked();
            bench.set_feature_level(level);
            if is_reversed {
                paths.reverse();
            }
            for path in paths {
                bench.delete(&path).unwrap();
                bench.maintain(3);
            }
            bench.advance_clock_s(WEEK_S + 7201);
            bench.maintain(15);
            bench.ledger.row_count()
        });
        assert_eq!(rows[0], rows[1]);
    }
}

#[test]
fn an_entity_needs_its_groups_and_a_free_alias() {
    let (bench, auth, [_, _, ada, inner, ..]) = linked();
    bench.delete(&ada).unwrap();
    bench.delete(&inner).unwrap();
    let refusal = restore(&bench, &ada).unwrap_err().message;
    assert!(refusal.contains(&inner) && !refusal.contains("/id/"), "{refusal}");
    restore(&bench, &inner).unwrap();
    let newer = entity_id(&bench.log_in("n", &json!({})));
    assert!(restore(&bench, &ada).unwrap_err().message.contains("has taken its name"));
    bench.delete(&format!("identity/entity/id/{newer}")).unwrap();
    restore(&bench, &ada).unwrap();
    assert!(bench.can_read(&auth, "ops"));
}

#[test]
fn a_restored_group_closes_no_cycle() {
    let bench = bench();
    let group = |name: &str, member: &str| {
        post(&bench, &format!("identity/group/name/{name}"), json!({"member_group_ids": member}))
    };
    let top = ["c", "b", "a"]
        .iter()
        .fold(String::new(), |id, name| group(name, &id)["id"].as_str().unwrap().into());
    bench.delete("identity/group/name/b").unwrap();
    group("c", &top);
    assert!(restore(&bench, "identity/group/name/b").unwrap_err().message.contains("cycle"));
}

#[test]
fn the_largest_batch_of_entities_goes_to_the_trash() {
    let bench = bench();
    let metadata = Value::from_iter((0..8).map(|key| (key.to_string(), "a".repeat(500))));
    let create = |n| {
        bench.create("identity/entity", &json!({"name": format!("a//{n}"), "metadata": metadata}))
    };
    let ids = Vec::from_iter((0..500).map(create));
    post(&bench, "identity/entity/batch-delete", json!({"entity_ids": ids}));
    assert_eq!(paths(&bench.read("sys/trash").unwrap()).len(), 500);
    restore(&bench, &format!("identity/entity/id/{}", ids[7])).unwrap();
    assert_eq!(bench.keys("identity/entity/id"), [ids[7].clone()]);
}

#[test]
fn an_identity_waits_for_indirect_restrictions() {
    let (bench, _, [alias, group_alias, ada, inner, outer, _]) = linked();
    restrict(&bench);
    for path in [&alias, &group_alias, &ada, &inner] {
        for guard in [outer.as_str(), "sys/policies/acl/no"] {
            bench.delete(path).unwrap();
            bench.delete(guard).unwrap();
            assert!(restore(&bench, path).unwrap_err().message.contains(guard));
            post(&bench, &format!("sys/trash/restore/{guard}"), json!({"allow_logins": true}));
            restore(&bench, path).unwrap();
        }
    }
}

#[test]
fn a_missing_alias_names_its_owner() {
    for (alias, owner) in [(0, 2), (1, 3)] {
        let (bench, _, paths) = linked();
        restrict(&bench);
        for path in [paths[alias].as_str(), &paths[owner], "sys/auth/gate"] {
            bench.delete(path).unwrap();
        }
        let preview = bench.read("sys/trash/restore/auth/gate").unwrap();
        assert!(column(&preview["missing"], "path").contains(&paths[owner].as_str()));
        assert!(restore(&bench, &paths[alias]).unwrap_err().message.contains(&paths[owner]));
        // Closed logins would not stop the members of an external group that returns.
        assert_eq!(restore(&bench, "auth/gate").is_err(), alias == 0);
        if alias == 1 {
            let allowed = bench.post("sys/trash/allow-logins/auth/gate", &json!({})).unwrap();
            assert!(allowed.warnings.concat().contains(&paths[owner]));
        }
    }
}

#[test]
fn rejoining_a_changed_group_is_refused() {
    let (bench, group) = (bench(), "identity/group/name/g");
    let [ada, bob] =
        ["ada", "bob"].map(|name| bench.create("identity/entity", &json!({"name": name})));
    post(&bench, group, json!({"member_entity_ids": ada}));
    for is_changed in [false, true] {
        bench.delete("identity/entity/name/ada").unwrap();
        bench.advance_clock_s(1);
        if is_changed {
            post(&bench, group, json!({"member_entity_ids": bob}));
        }
        let response = bench.post("sys/trash/restore/identity/entity/name/ada", &json!({}));
        assert_eq!(response.is_err_and(|error| error.message.contains(group)), is_changed);
    }
}
