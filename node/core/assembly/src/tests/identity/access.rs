//! The rights that identities grant, and when changes to them take effect.

use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, Operation, login, rows};
use conclave_mount::Login;
use serde_json::json;

use super::{Town, entity, token};
use crate::testing::code;

#[test]
fn the_first_login_creates_an_entity_and_later_logins_reuse_it() {
    let town = Town::new();
    let first = town.log_in("anna", &json!({"metadata": {"team": "blue"}}));
    let again = town.log_in("Anna", &json!({"metadata": {"team": "blue"}}));
    assert_eq!(entity(&first), entity(&again));
    assert_ne!(entity(&first), entity(&town.log_in("bob", &json!({}))));
    let known = town.read(&format!("identity/entity/id/{}", entity(&first)));
    assert_eq!(known["aliases"][0]["name"], "anna");
    assert_eq!(known["aliases"][0]["metadata"], json!({"team": "blue"}));
    assert_eq!(known["aliases"][0]["mount_path"], "auth/gate/");
    let own =
        town.bench.as_token(&token(&first), Operation::Read, "auth/token/lookup-self", &json!({}));
    let own: serde_json::Value = serde_json::from_slice(&own.unwrap().data.unwrap()).unwrap();
    assert_eq!(own["entity_id"], first["entity_id"]);
}

/// A write would invalidate the cached policies of other requests.
#[test]
fn an_unchanged_login_writes_no_identity_rows() {
    let town = Town::new();
    let alias = town.make(
        "identity/group-alias",
        &json!({"name": "ops", "mount_accessor": town.accessor("gate")}),
    );
    assert!(!alias.is_empty());
    let metadata = [("team".to_owned(), "blue".to_owned())].into();
    let login =
        Login { alias: "anna".into(), groups: vec!["ops".into()], metadata, ..Login::default() };
    let log_in = |login: &Login| {
        let barrier = &town.bench.barrier;
        let mut tx = barrier.transaction(barrier.ledger().view());
        let accessor = town.accessor("gate");
        login::resolve_entity(town.gate.kernel(), &mut tx, &accessor, login, 1).unwrap();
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
    let town = Town::new();
    for path in ["blue/x", "red/x"] {
        town.write(&format!("secret/data/{path}"), &json!({"data": {}})).unwrap();
    }
    let told = |team: &str| json!({"policies": ["team"], "metadata": {"team": team}});
    let auth = town.log_in("anna", &told("blue"));
    let authority = || {
        let mut tx = town.bench.barrier.transaction(town.bench.barrier.ledger().view());
        tx.get(&rows::authority()).unwrap().map(|row| row.revision)
    };
    let before = authority();
    town.log_in("anna", &told("red"));
    assert_eq!(authority(), before);
    town.rules(
        "team",
        &format!(
            "path \"secret/data/{{{{identity.entity.aliases.{}.metadata.team}}}}/*\" \
             {{ capabilities = [\"read\"] }}",
            town.accessor("gate")
        ),
    );
    assert!(town.reads(&auth, "red/x") && !town.reads(&auth, "blue/x"));
    town.log_in("anna", &told("blue"));
    assert!(town.reads(&auth, "blue/x") && !town.reads(&auth, "red/x"));
}

#[test]
fn entity_and_group_policies_take_effect_immediately() {
    let town = Town::new();
    for name in ["own", "direct", "outer"] {
        town.policy(name, name);
    }
    let auth = town.log_in("anna", &json!({}));
    let id = entity(&auth);
    assert!(!town.reads(&auth, "own"));
    town.write(&format!("identity/entity/id/{id}"), &json!({"policies": "own"})).unwrap();
    assert!(town.reads(&auth, "own"));
    let inner = json!({"name": "inner", "policies": ["direct"], "member_entity_ids": [id]});
    let inner = town.make("identity/group", &inner);
    assert!(town.reads(&auth, "direct") && !town.reads(&auth, "outer"));
    let outer = json!({"name": "outer", "policies": ["outer"], "member_group_ids": [inner]});
    let outer = town.make("identity/group", &outer);
    assert!(town.reads(&auth, "outer"));
    let again = town.log_in("anna", &json!({}));
    assert_eq!(again["policies"], json!(["default", "direct", "outer", "own"]));
    assert_eq!(again["identity_policies"], json!(["direct", "outer", "own"]));
    assert_eq!(again["token_policies"], json!(["default"]));
    let known = town.read(&format!("identity/entity/id/{id}"));
    assert_eq!(known["direct_group_ids"], json!([inner]));
    assert_eq!(known["inherited_group_ids"], json!([outer]));
    town.delete(&format!("identity/group/id/{outer}"));
    assert!(!town.reads(&auth, "outer") && town.reads(&auth, "direct"));
}

#[test]
fn tokens_of_a_disabled_or_deleted_entity_are_refused() {
    let town = Town::new();
    let policy = town.policy("reader", "x");
    let auth = town.log_in("anna", &json!({"policies": [policy]}));
    let path = format!("identity/entity/id/{}", entity(&auth));
    assert!(town.reads(&auth, "x"));
    town.write(&path, &json!({"disabled": true})).unwrap();
    assert!(!town.reads(&auth, "x"));
    let refused = town.log_in_at("gate", "anna", &json!({}));
    assert_eq!(code(refused), ErrorCode::PermissionDenied);
    town.write(&path, &json!({"disabled": false})).unwrap();
    assert!(town.reads(&auth, "x"));
    town.delete(&path);
    assert!(!town.reads(&auth, "x"));
    assert_ne!(entity(&town.log_in("anna", &json!({}))), entity(&auth), "a new entity");
}

#[test]
fn logins_set_the_members_of_external_groups() {
    let town = Town::new();
    let policy = town.policy("reader", "x");
    let group = json!({"name": "ops", "type": "external", "policies": [policy]});
    let group = town.make("identity/group", &group);
    let alias = |name: &str| json!({"name": name, "mount_accessor": town.accessor("gate"), "canonical_id": group});
    let alias_id = town.make("identity/group-alias", &alias("admins"));
    let auth = town.log_in("anna", &json!({"groups": ["admins", "others"]}));
    assert!(town.reads(&auth, "x"));
    // A group alias applies only to its own mount.
    let other = town.log_in_at("side", "anna", &json!({"groups": ["admins"]})).unwrap();
    assert!(!town.reads(&other, "x"));
    let later = town.log_in("anna", &json!({"groups": ["others"]}));
    assert!(!town.reads(&later, "x") && !town.reads(&auth, "x"));
    town.log_in("anna", &json!({"groups": ["admins"]}));
    assert!(town.reads(&auth, "x"));
    // Renaming the alias removes the group's members.
    town.write(&format!("identity/group-alias/id/{alias_id}"), &alias("guests")).unwrap();
    assert!(!town.reads(&auth, "x"));
    assert_eq!(town.read(&format!("identity/group/id/{group}"))["member_entity_ids"], json!(null));
    town.log_in("anna", &json!({"groups": ["guests"]}));
    assert!(town.reads(&auth, "x"));
    town.delete(&format!("identity/group-alias/id/{alias_id}"));
    assert!(!town.reads(&auth, "x"));
}

#[test]
fn child_tokens_keep_the_entity_and_orphans_have_none() {
    let town = Town::new();
    town.rules("maker", "path \"auth/token/*\" { capabilities = [\"update\", \"sudo\"] }");
    let auth = town.log_in("anna", &json!({"policies": ["maker"]}));
    let make = |path: &str| {
        let made = town.bench.as_token(&token(&auth), Operation::Write, path, &json!({}));
        serde_json::from_slice::<serde_json::Value>(&made.unwrap().auth.unwrap()).unwrap()
    };
    assert_eq!(make("auth/token/create")["entity_id"], auth["entity_id"]);
    assert_eq!(make("auth/token/create-orphan")["entity_id"], "");
}

#[test]
fn a_token_role_can_allow_entity_aliases() {
    let town = Town::new();
    town.write("auth/token/roles/ci", &json!({"allowed_entity_aliases": ["Build-*"]})).unwrap();
    let make = |alias: &str| {
        let body = json!({"entity_alias": alias, "policies": ["default"]});
        let request = town.bench.request(
            Operation::Write,
            "auth/token/create/ci",
            body.to_string().as_bytes(),
        );
        let answer = town.bench.send(&request)?;
        Ok(serde_json::from_slice(&answer.auth.unwrap()).unwrap())
    };
    let one = make("build-1").unwrap();
    assert_eq!(entity(&one), entity(&make("BUILD-1").unwrap()));
    assert_ne!(entity(&one), entity(&make("build-2").unwrap()));
    super::refused(make("deploy"));
    super::refused(town.write("auth/token/create", &json!({"entity_alias": "build-1"})));
}

#[test]
fn aliases_of_a_disabled_auth_method_are_swept() {
    let town = Town::new();
    let policy = town.policy("reader", "x");
    let group = json!({"name": "ops", "type": "external", "policies": [policy]});
    let group = town.make("identity/group", &group);
    let alias = json!({"name": "admins", "mount_accessor": town.accessor("gate"),
                       "canonical_id": group});
    town.make("identity/group-alias", &alias);
    let auth = town.log_in("anna", &json!({"groups": ["admins"]}));
    let other = town.log_in_at("side", "anna", &json!({})).unwrap();
    assert!(town.reads(&auth, "x"));
    town.delete("sys/auth/gate");
    for _ in 0..3 {
        finish(town.bench.core.maintain()).unwrap();
    }
    assert!(!town.reads(&auth, "x"));
    assert!(town.list("identity/group-alias/id").is_empty());
    let known = town.read(&format!("identity/entity/id/{}", entity(&auth)));
    assert_eq!(known["aliases"], json!([]));
    assert_eq!(town.list("identity/entity-alias/id").len(), 1, "the other method's alias is kept");
    assert_eq!(entity(&town.log_in_at("side", "anna", &json!({})).unwrap()), entity(&other));
}

#[test]
fn only_the_memberships_of_a_deleted_group_are_swept() {
    let town = Town::new();
    let ids: Vec<String> = (0..300)
        .map(|at| town.make("identity/entity", &json!({"name": format!("e{at}")})))
        .collect();
    let group = |name: &str| json!({"name": name, "member_entity_ids": ids});
    let (gone, stays) =
        (town.make("identity/group", &group("gone")), town.make("identity/group", &group("stays")));
    town.delete(&format!("identity/group/id/{gone}"));
    let rows = || town.bench.ledger.row_count();
    let before = rows();
    for _ in 0..4 {
        finish(town.bench.core.maintain()).unwrap();
    }
    assert_eq!(before - rows(), 301, "one row per member, and the sweep marker");
    let known = town.read(&format!("identity/group/id/{stays}"));
    assert_eq!(known["member_entity_ids"].as_array().unwrap().len(), 300);
    let one = town.read(&format!("identity/entity/id/{}", ids[0]));
    assert_eq!(one["group_ids"], json!([stays]));
}

/// A few of these entities fill a log entry.
#[test]
fn aliases_of_large_entities_are_swept_too() {
    let town = Town::new();
    let policies: Vec<_> = (0..256).map(|at| format!("{at:0200}")).collect();
    for at in 0..40 {
        let id = entity(&town.log_in(&format!("e{at}"), &json!({})));
        town.write(&format!("identity/entity/id/{id}"), &json!({"policies": policies})).unwrap();
    }
    town.delete("sys/auth/gate");
    for _ in 0..10 {
        finish(town.bench.core.maintain()).unwrap();
    }
    assert!(town.list("identity/entity-alias/id").is_empty());
}

#[test]
fn a_merge_cannot_enable_a_disabled_entity() {
    let town = Town::new();
    let (one, two) = (town.log_in("anna", &json!({})), town.log_in_at("side", "ann", &json!({})));
    let (stays, goes) = (entity(&one), entity(&two.unwrap()));
    let disable = |id| town.write(&format!("identity/entity/id/{id}"), &json!({"disabled": true}));
    let merge = json!({"from_entity_ids": goes, "to_entity_id": stays});
    disable(&goes).unwrap();
    super::refused(town.write("identity/entity/merge", &merge));
    disable(&stays).unwrap();
    town.write("identity/entity/merge", &merge).unwrap();
}
