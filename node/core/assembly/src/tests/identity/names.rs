//! Names that differ in more than letter case are never one identity.

use conclave_kernel::identity::{AliasRecord, ENTITY_ALIASES, alias_key};
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, Operation};
use serde_json::{Value, json};

use super::{Town, entity, refused};

const VARIANTS: [&str; 7] =
    ["karl ", " karl", "karl\t", "karl\n", "karl\u{a0}", "\u{3000}karl", "\u{212a}arl"];

impl Town {
    /// Logs in with the name as a claim, as JWT logins do, so that it can be any string.
    fn log_in_as(&self, name: &str) -> Result<Value, Error> {
        self.log_in_at("gate", "x", &json!({"name": name}))
    }
}

#[test]
fn a_similar_name_neither_takes_nor_blocks_an_entity() {
    let town = Town::new();
    for name in VARIANTS {
        refused(town.log_in_as(name));
    }
    let karl = entity(&town.log_in_as("karl").unwrap());
    assert_eq!(entity(&town.log_in_as("KARL").unwrap()), karl);
    let (accessor, other) = (town.accessor("gate"), town.make("identity/entity", &json!({})));
    for name in VARIANTS {
        refused(town.log_in_as(name));
        let alias = json!({"name": name, "mount_accessor": accessor, "canonical_id": other});
        refused(town.write("identity/entity-alias", &alias));
        let lookup = json!({"alias_name": name, "alias_mount_accessor": accessor});
        assert_eq!(town.write("identity/lookup/entity", &lookup).unwrap(), Value::Null);
    }
    assert_eq!(entity(&town.log_in_as("karl").unwrap()), karl);
}

#[test]
fn a_similar_group_name_grants_nothing() {
    let town = Town::new();
    let group = json!({"type": "external", "policies": town.policy("p", "a")});
    let group = town.make("identity/group", &group);
    let accessor = town.accessor("gate");
    let alias = json!({"name": "karl", "mount_accessor": accessor, "canonical_id": group});
    town.make("identity/group-alias", &alias);
    assert!(!town.reads(&town.log_in("u", &json!({"exact_groups": VARIANTS})), "a"));
    assert!(town.reads(&town.log_in("u", &json!({"exact_groups": ["Karl"]})), "a"));
}

#[test]
fn a_token_role_does_not_normalize_its_entity_alias() {
    let town = Town::new();
    town.write("auth/token/roles/r", &json!({"allowed_entity_aliases": "*"})).unwrap();
    let create = |name: &str| {
        let body = json!({"entity_alias": name, "policies": "default"});
        town.bench.call(Operation::Write, "auth/token/create/r", &body)
    };
    create("Karl").unwrap();
    VARIANTS.into_iter().map(create).for_each(refused);
}

/// Earlier versions stored the reported name under a trimmed and lower-cased key.
#[test]
fn stored_aliases_with_unusual_characters_keep_their_entities() {
    for stored in VARIANTS {
        let town = Town::new();
        let (accessor, id) = (town.accessor("gate"), entity(&town.log_in_as("karl").unwrap()));
        let rename = update(&town.bench.barrier, |tx, _| {
            let key = alias_key(&accessor, &stored.trim().to_lowercase());
            let alias = ENTITY_ALIASES.find(tx, &key)?.unwrap();
            let old = AliasRecord { name: stored.into(), ..alias.clone() };
            ENTITY_ALIASES.replace(tx, &alias, &old).map(|()| old.id)
        });
        let alias_id = finish(rename).unwrap();
        assert_eq!(entity(&town.log_in_as(stored).unwrap()), id);
        refused(town.log_in_as("karl"));
        let path = format!("identity/entity-alias/id/{alias_id}");
        town.write(&path, &json!({"name": "karl"})).unwrap();
        assert_eq!(entity(&town.log_in_as("karl").unwrap()), id);
        refused(town.log_in_as(stored));
    }
}
