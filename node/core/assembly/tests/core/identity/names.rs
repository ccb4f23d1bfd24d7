//! Names that differ in more than letter case are never one identity.

use conclave_core::testing::{LoginBench, assert_invalid, entity_id};
use conclave_kernel::Error;
use conclave_kernel::identity::{AliasRecord, ENTITY_ALIASES, alias_key};
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::update;
use serde_json::{Value, json};

const VARIANTS: [&str; 7] =
    ["karl ", " karl", "karl\t", "karl\n", "karl\u{a0}", "\u{3000}karl", "\u{212a}arl"];

/// Logs in with the name as a claim, as JWT logins do, so that it can be any string.
fn log_in_as(bench: &LoginBench, name: &str) -> Result<Value, Error> {
    bench.log_in_at("gate", "x", &json!({"name": name}))
}

#[test]
fn a_similar_name_neither_takes_nor_blocks_an_entity() {
    let bench = LoginBench::new();
    for name in VARIANTS {
        assert_invalid(log_in_as(&bench, name));
    }
    let karl = entity_id(&log_in_as(&bench, "karl").unwrap());
    assert_eq!(entity_id(&log_in_as(&bench, "KARL").unwrap()), karl);
    let (accessor, other) =
        (bench.auth_accessor("gate"), bench.create("identity/entity", &json!({})));
    for name in VARIANTS {
        assert_invalid(log_in_as(&bench, name));
        let alias = json!({"name": name, "mount_accessor": accessor, "canonical_id": other});
        assert_invalid(bench.write("identity/entity-alias", &alias));
        let lookup = json!({"alias_name": name, "alias_mount_accessor": accessor});
        assert_eq!(bench.write("identity/lookup/entity", &lookup).unwrap(), Value::Null);
    }
    assert_eq!(entity_id(&log_in_as(&bench, "karl").unwrap()), karl);
}

#[test]
fn a_similar_group_name_grants_nothing() {
    let bench = LoginBench::new();
    let group = json!({"type": "external", "policies": bench.reader_policy("p", "a")});
    let group = bench.create("identity/group", &group);
    let accessor = bench.auth_accessor("gate");
    let alias = json!({"name": "karl", "mount_accessor": accessor, "canonical_id": group});
    bench.create("identity/group-alias", &alias);
    assert!(!bench.can_read(&bench.log_in("u", &json!({"exact_groups": VARIANTS})), "a"));
    assert!(bench.can_read(&bench.log_in("u", &json!({"exact_groups": ["Karl"]})), "a"));
}

#[test]
fn a_token_role_does_not_normalize_its_entity_alias() {
    let bench = LoginBench::new();
    bench.write("auth/token/roles/r", &json!({"allowed_entity_aliases": "*"})).unwrap();
    let create = |name: &str| {
        let body = json!({"entity_alias": name, "policies": "default"});
        bench.write("auth/token/create/r", &body)
    };
    create("Karl").unwrap();
    VARIANTS.into_iter().map(create).for_each(assert_invalid);
}

/// Earlier versions stored the reported name under a trimmed and lower-cased key.
#[test]
fn stored_aliases_with_unusual_characters_keep_their_entities() {
    for stored in VARIANTS {
        let bench = LoginBench::new();
        let (accessor, id) =
            (bench.auth_accessor("gate"), entity_id(&log_in_as(&bench, "karl").unwrap()));
        let rename = update(&bench.barrier, |tx, _| {
            let key = alias_key(&accessor, &stored.trim().to_lowercase());
            let alias = ENTITY_ALIASES.find(tx, &key)?.unwrap();
            let old = AliasRecord { name: stored.into(), ..alias.clone() };
            ENTITY_ALIASES.replace(tx, &alias, &old).map(|()| old.id)
        });
        let alias_id = finish(rename).unwrap();
        assert_eq!(entity_id(&log_in_as(&bench, stored).unwrap()), id);
        assert_invalid(log_in_as(&bench, "karl"));
        let path = format!("identity/entity-alias/id/{alias_id}");
        bench.write(&path, &json!({"name": "karl"})).unwrap();
        assert_eq!(entity_id(&log_in_as(&bench, "karl").unwrap()), id);
        assert_invalid(log_in_as(&bench, stored));
    }
}
