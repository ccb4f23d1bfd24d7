//! The rights that identities grant, and when changes to them take effect.

use conclave_core::testing::{LoginBench, assert_invalid, client_token, code, entity_id, parsed};
use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, login, rows};
use conclave_mount::Login;
use serde_json::json;

#[test]
fn the_first_login_creates_an_entity_and_later_logins_reuse_it() {
    let bench = LoginBench::new();
    let first = bench.log_in("anna", &json!({"metadata": {"team": "blue"}}));
    let again = bench.log_in("Anna", &json!({"metadata": {"team": "blue"}}));
    assert_eq!(entity_id(&first), entity_id(&again));
    assert_ne!(entity_id(&first), entity_id(&bench.log_in("bob", &json!({}))));
    let known = bench.read(&format!("identity/entity/id/{}", entity_id(&first))).unwrap();
    assert_eq!(known["aliases"][0]["name"], "anna");
    assert_eq!(known["aliases"][0]["metadata"], json!({"team": "blue"}));
    assert_eq!(known["aliases"][0]["mount_path"], "auth/gate/");
    let own = bench.lookup_self(&client_token(&first)).unwrap();
    assert_eq!(own["entity_id"], first["entity_id"]);
}

/// A write would invalidate the cached policies of other requests.
#[test]
fn an_unchanged_login_writes_no_identity_rows() {
    let bench = LoginBench::new();
    let alias = bench.create(
        "identity/group-alias",
        &json!({"name": "ops", "mount_accessor": bench.auth_accessor("gate")}),
    );
    assert!(!alias.is_empty());
    let metadata = [("team".to_owned(), "blue".to_owned())].into();
    let login =
        Login { alias: "anna".into(), groups: vec!["ops".into()], metadata, ..Login::default() };
    let log_in = |login: &Login| {
        let (mut tx, accessor) = (bench.transaction(), bench.auth_accessor("gate"));
        login::resolve_entity(bench.kernel(), &mut tx, &accessor, login, 1).unwrap();
        tx
    };
    let first = log_in(&login);
    assert!(!first.is_empty());
    finish(first.commit(None)).unwrap();
    assert!(log_in(&login).is_empty());
    assert!(!log_in(&Login { groups: Vec::new(), ..login.clone() }).is_empty());
    assert!(!log_in(&Login { metadata: [].into(), ..login }).is_empty());
}

/// New metadata applies to the alias's existing tokens. It invalidates the ACL cache only if a
/// policy template uses it.
#[test]
fn login_metadata_takes_effect_immediately() {
    let bench = LoginBench::new();
    for path in ["blue/x", "red/x"] {
        bench.write(&format!("secret/data/{path}"), &json!({"data": {}})).unwrap();
    }
    let claims = |team: &str| json!({"policies": ["team"], "metadata": {"team": team}});
    let auth = bench.log_in("anna", &claims("blue"));
    let acl_revision = || {
        let mut tx = bench.transaction();
        tx.get(&rows::authority()).unwrap().map(|row| row.revision)
    };
    let before = acl_revision();
    bench.log_in("anna", &claims("red"));
    assert_eq!(acl_revision(), before);
    bench.write_policy(
        "team",
        &format!(
            "path \"secret/data/{{{{identity.entity.aliases.{}.metadata.team}}}}/*\" \
             {{ capabilities = [\"read\"] }}",
            bench.auth_accessor("gate")
        ),
    );
    assert!(bench.can_read(&auth, "red/x") && !bench.can_read(&auth, "blue/x"));
    bench.log_in("anna", &claims("blue"));
    assert!(bench.can_read(&auth, "blue/x") && !bench.can_read(&auth, "red/x"));
}

#[test]
fn entity_and_group_policies_take_effect_immediately() {
    let bench = LoginBench::new();
    for name in ["own", "direct", "outer"] {
        bench.reader_policy(name, name);
    }
    let auth = bench.log_in("anna", &json!({}));
    let id = entity_id(&auth);
    assert!(!bench.can_read(&auth, "own"));
    bench.write(&format!("identity/entity/id/{id}"), &json!({"policies": "own"})).unwrap();
    assert!(bench.can_read(&auth, "own"));
    let inner = json!({"name": "inner", "policies": ["direct"], "member_entity_ids": [id]});
    let inner = bench.create("identity/group", &inner);
    assert!(bench.can_read(&auth, "direct") && !bench.can_read(&auth, "outer"));
    let outer = json!({"name": "outer", "policies": ["outer"], "member_group_ids": [inner]});
    let outer = bench.create("identity/group", &outer);
    assert!(bench.can_read(&auth, "outer"));
    let again = bench.log_in("anna", &json!({}));
    assert_eq!(again["policies"], json!(["default", "direct", "outer", "own"]));
    assert_eq!(again["identity_policies"], json!(["direct", "outer", "own"]));
    assert_eq!(again["token_policies"], json!(["default"]));
    let known = bench.read(&format!("identity/entity/id/{id}")).unwrap();
    assert_eq!(known["direct_group_ids"], json!([inner]));
    assert_eq!(known["inherited_group_ids"], json!([outer]));
    bench.delete(&format!("identity/group/id/{outer}")).unwrap();
    assert!(!bench.can_read(&auth, "outer") && bench.can_read(&auth, "direct"));
}

#[test]
fn tokens_of_a_disabled_or_deleted_entity_are_refused() {
    let bench = LoginBench::new();
    let policy = bench.reader_policy("reader", "x");
    let auth = bench.log_in("anna", &json!({"policies": [policy]}));
    let path = format!("identity/entity/id/{}", entity_id(&auth));
    assert!(bench.can_read(&auth, "x"));
    bench.write(&path, &json!({"disabled": true})).unwrap();
    assert!(!bench.can_read(&auth, "x"));
    let refused = bench.log_in_at("gate", "anna", &json!({}));
    assert_eq!(code(refused), ErrorCode::PermissionDenied);
    bench.write(&path, &json!({"disabled": false})).unwrap();
    assert!(bench.can_read(&auth, "x"));
    bench.delete(&path).unwrap();
    assert!(!bench.can_read(&auth, "x"));
    assert_ne!(entity_id(&bench.log_in("anna", &json!({}))), entity_id(&auth), "a new entity");
}

#[test]
fn logins_set_the_members_of_external_groups() {
    let bench = LoginBench::new();
    let policy = bench.reader_policy("reader", "x");
    let group = json!({"name": "ops", "type": "external", "policies": [policy]});
    let group = bench.create("identity/group", &group);
    let alias = |name: &str| json!({"name": name, "mount_accessor": bench.auth_accessor("gate"), "canonical_id": group});
    let alias_id = bench.create("identity/group-alias", &alias("admins"));
    let auth = bench.log_in("anna", &json!({"groups": ["admins", "others"]}));
    assert!(bench.can_read(&auth, "x"));
    // A group alias applies only to its own mount.
    let other = bench.log_in_at("side", "anna", &json!({"groups": ["admins"]})).unwrap();
    assert!(!bench.can_read(&other, "x"));
    let later = bench.log_in("anna", &json!({"groups": ["others"]}));
    assert!(!bench.can_read(&later, "x") && !bench.can_read(&auth, "x"));
    bench.log_in("anna", &json!({"groups": ["admins"]}));
    assert!(bench.can_read(&auth, "x"));
    // Renaming the alias removes the group's members.
    bench.write(&format!("identity/group-alias/id/{alias_id}"), &alias("guests")).unwrap();
    assert!(!bench.can_read(&auth, "x"));
    assert_eq!(
        bench.read(&format!("identity/group/id/{group}")).unwrap()["member_entity_ids"],
        json!(null)
    );
    bench.log_in("anna", &json!({"groups": ["guests"]}));
    assert!(bench.can_read(&auth, "x"));
    bench.delete(&format!("identity/group-alias/id/{alias_id}")).unwrap();
    assert!(!bench.can_read(&auth, "x"));
}

#[test]
fn child_tokens_keep_the_entity_and_orphans_have_none() {
    let bench = LoginBench::new();
    bench.write_policy("maker", "path \"auth/token/*\" { capabilities = [\"update\", \"sudo\"] }");
    let auth = bench.log_in("anna", &json!({"policies": ["maker"]}));
    let create = |path: &str| {
        let created = bench.post_as(&client_token(&auth), path, &json!({}));
        parsed(created.unwrap().auth)
    };
    assert_eq!(create("auth/token/create")["entity_id"], auth["entity_id"]);
    assert_eq!(create("auth/token/create-orphan")["entity_id"], "");
}

#[test]
fn a_token_role_can_allow_entity_aliases() {
    let bench = LoginBench::new();
    bench.write("auth/token/roles/ci", &json!({"allowed_entity_aliases": ["Build-*"]})).unwrap();
    let create = |alias: &str| {
        let body = json!({"entity_alias": alias, "policies": ["default"]});
        bench.post("auth/token/create/ci", &body).map(|response| parsed(response.auth))
    };
    let one = create("build-1").unwrap();
    assert_eq!(entity_id(&one), entity_id(&create("BUILD-1").unwrap()));
    assert_ne!(entity_id(&one), entity_id(&create("build-2").unwrap()));
    assert_invalid(create("deploy"));
    assert_invalid(bench.write("auth/token/create", &json!({"entity_alias": "build-1"})));
}

#[test]
fn aliases_of_a_disabled_auth_method_are_swept() {
    let bench = LoginBench::new();
    let policy = bench.reader_policy("reader", "x");
    let group = json!({"name": "ops", "type": "external", "policies": [policy]});
    let group = bench.create("identity/group", &group);
    let alias = json!({"name": "admins", "mount_accessor": bench.auth_accessor("gate"),
                       "canonical_id": group});
    bench.create("identity/group-alias", &alias);
    let auth = bench.log_in("anna", &json!({"groups": ["admins"]}));
    let other = bench.log_in_at("side", "anna", &json!({})).unwrap();
    assert!(bench.can_read(&auth, "x"));
    bench.delete("sys/auth/gate").unwrap();
    bench.maintain(3);
    assert!(!bench.can_read(&auth, "x"));
    assert!(bench.keys("identity/group-alias/id").is_empty());
    let known = bench.read(&format!("identity/entity/id/{}", entity_id(&auth))).unwrap();
    assert_eq!(known["aliases"], json!([]));
    assert_eq!(bench.keys("identity/entity-alias/id").len(), 1, "the other method's alias is kept");
    assert_eq!(entity_id(&bench.log_in_at("side", "anna", &json!({})).unwrap()), entity_id(&other));
}

#[test]
fn only_the_memberships_of_a_deleted_group_are_swept() {
    let bench = LoginBench::new();
    let ids: Vec<String> = (0..300)
        .map(|index| bench.create("identity/entity", &json!({"name": format!("e{index}")})))
        .collect();
    let group = |name: &str| json!({"name": name, "member_entity_ids": ids});
    let (deleted, kept) = (
        bench.create("identity/group", &group("gone")),
        bench.create("identity/group", &group("stays")),
    );
    bench.delete(&format!("identity/group/id/{deleted}")).unwrap();
    let rows = || bench.ledger.row_count();
    let before = rows();
    bench.maintain(4);
    assert_eq!(before - rows(), 301, "one row per member, and the sweep marker");
    let known = bench.read(&format!("identity/group/id/{kept}")).unwrap();
    assert_eq!(known["member_entity_ids"].as_array().unwrap().len(), 300);
    let one = bench.read(&format!("identity/entity/id/{}", ids[0])).unwrap();
    assert_eq!(one["group_ids"], json!([kept]));
}

/// A few of these entities fill a log entry.
#[test]
fn aliases_of_large_entities_are_swept_too() {
    let bench = LoginBench::new();
    let policies: Vec<_> = (0..256).map(|index| format!("{index:0200}")).collect();
    for index in 0..40 {
        let id = entity_id(&bench.log_in(&format!("e{index}"), &json!({})));
        bench.write(&format!("identity/entity/id/{id}"), &json!({"policies": policies})).unwrap();
    }
    bench.delete("sys/auth/gate").unwrap();
    bench.maintain(10);
    assert!(bench.keys("identity/entity-alias/id").is_empty());
}

#[test]
fn a_merge_cannot_enable_a_disabled_entity() {
    let bench = LoginBench::new();
    let (one, two) = (bench.log_in("anna", &json!({})), bench.log_in_at("side", "ann", &json!({})));
    let (kept, merged) = (entity_id(&one), entity_id(&two.unwrap()));
    let disable = |id| bench.write(&format!("identity/entity/id/{id}"), &json!({"disabled": true}));
    let merge = json!({"from_entity_ids": merged, "to_entity_id": kept});
    disable(&merged).unwrap();
    assert_invalid(bench.write("identity/entity/merge", &merge));
    disable(&kept).unwrap();
    bench.write("identity/entity/merge", &merge).unwrap();
}
