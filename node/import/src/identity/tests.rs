//! Identity stores that a current Vault does not write on request.

use conclave_mount::{EngineError, Operation};
use prost::Message;
use serde_json::{Value, json};

use super::records::{Alias, Any, Bucket, Enforcement, Entity, Group, Item};
use crate::protobuf::Time;
use crate::testing::{IDENTITY, Imported, Vault};

const ACCESSOR: &str = "auth_userpass_1";

fn id(number: u8) -> String {
    format!("00000000-0000-0000-0000-{number:012}")
}

fn alias(number: u8, name: &str) -> Alias {
    Alias { id: id(100 + number), name: name.into(), accessor: ACCESSOR.into(), ..Alias::default() }
}

/// A higher number is younger. The entity has a policy of its own name.
fn entity(number: u8, name: &str, alias_name: &str) -> Entity {
    Entity {
        id: id(number),
        name: name.into(),
        aliases: vec![alias(number, alias_name)],
        policies: vec![name.trim().to_lowercase()],
        created: Some(Time { seconds: number.into(), nanos: 0 }),
        ..Entity::default()
    }
}

fn group(number: u8, entities: &[u8]) -> Group {
    let (name, entity_ids) = (format!("g{number}"), entities.iter().copied().map(id).collect());
    Group { id: id(number), policies: vec![name.clone()], name, entity_ids, ..Group::default() }
}

/// Old buckets are not compressed.
fn vault(entities: &[Entity], groups: &[Group]) -> Vault {
    let item = |id: &String, value| Item { id: id.clone(), any: Any { value } };
    let mut vault = Vault::default();
    vault.mount_with("auth/userpass/", "userpass", json!({"accessor": ACCESSOR}));
    let items = entities.iter().map(|it| item(&it.id, it.encode_to_vec())).collect();
    vault.put_raw(&format!("{IDENTITY}packer/buckets/1"), Bucket { items }.encode_to_vec());
    let items = groups.iter().map(|it| item(&it.id, it.encode_to_vec())).collect();
    vault.put_raw(&format!("{IDENTITY}packer/group/buckets/1"), Bucket { items }.encode_to_vec());
    vault
}

fn log_in(imported: &Imported, name: &str) -> Result<Value, EngineError> {
    let body = json!({"password": "p"});
    imported.write(&format!("auth/userpass/users/{name}"), body.clone()).unwrap();
    let login = imported.send("", Operation::Write, &format!("auth/userpass/login/{name}"), body);
    login.map(|mut response| response["auth"].take())
}

#[track_caller]
fn assert_findings(imported: &Imported, expected: &[(&str, &str)]) {
    let findings = imported.findings();
    for (path, text) in expected {
        let is_match = |it: &String| it.starts_with(path) && it.contains(text);
        assert!(findings.iter().any(is_match), "{path}, {text}: {findings:#?}");
    }
    assert_eq!(findings.len(), expected.len(), "{findings:#?}");
}

#[test]
fn entities_that_share_an_alias_are_merged() {
    let entities = [entity(1, "old", "ada"), entity(2, "young", "Ada"), entity(3, "third", "ada")];
    let imported = vault(&entities, &[group(10, &[2, 99])]).import();
    let auth = log_in(&imported, "ada").unwrap();
    assert_eq!(auth["entity_id"], id(1));
    assert_eq!(auth["identity_policies"], json!(["g10", "old", "third", "young"]));
    let merged = imported.read("identity/entity/name/old");
    assert_eq!(merged["merged_entity_ids"], json!([id(2), id(3)]));
    assert_eq!(merged["aliases"].as_array().unwrap().len(), 1);
    assert_findings(&imported, &[("identity/entity/name/old", "merged")]);
}

#[test]
fn aliases_that_vault_told_apart_grant_neither_users_policies() {
    let entities = [entity(1, "ada", "ada"), entity(2, "Ada", "Ada"), entity(3, " bob", "bob")];
    let external = |number, name| Group {
        kind: "external".into(),
        alias: Some(alias(number, name)),
        ..group(number, &[])
    };
    let imported = vault(&entities, &[external(10, "admins"), external(11, "Admins")]).import();
    assert!(log_in(&imported, "ada").is_err());
    assert_eq!(log_in(&imported, "bob").unwrap()["entity_id"], id(3));
    assert_eq!(imported.read("identity/group/name/g10")["alias"], json!({}));
    let renamed = format!("identity/entity/name/Ada-{}", id(2));
    assert_eq!(imported.read(&renamed)["id"], id(2));
    assert_findings(
        &imported,
        &[
            ("identity/entity/name/ada", "letter case"),
            (&renamed, "letter case"),
            (&renamed, "appended"),
            ("identity/entity/name/entity_", "whitespace"),
            ("identity/group/name/g10", "left out"),
            ("identity/group/name/g11", "left out"),
        ],
    );

    let moved = json!({"canonical_id": id(1)});
    imported.write(&format!("identity/entity-alias/id/{}", id(101)), moved).unwrap();
    assert_eq!(log_in(&imported, "ada").unwrap()["identity_policies"], json!(["ada"]));
}

#[test]
fn ids_of_an_openbao_namespace_and_aliases_of_missing_mounts_are_kept() {
    let (entity_id, group_id) = (id(1) + ".ppEDCF", id(10) + ".ppEDCF");
    let mut ada = Entity { id: entity_id.clone(), ..entity(1, "ada", "ada") };
    ada.aliases.push(Alias { accessor: "auth_okta_1".into(), ..alias(2, "ada") });
    let team = Group { id: group_id, entity_ids: vec![entity_id.clone()], ..group(10, &[]) };
    let gone = Entity { namespace_id: "gone1".into(), ..entity(3, "gone", "gone") };
    let imported = vault(&[ada, gone], &[team]).import();
    assert_eq!(log_in(&imported, "ada").unwrap()["identity_policies"], json!(["ada", "g10"]));
    let ada = imported.read(&format!("identity/entity/id/{entity_id}"));
    assert_eq!(ada["aliases"][1]["mount_accessor"], "auth_okta_1");
    assert_findings(&imported, &[("identity/aliases of auth_okta_1", "not imported")]);
    assert_eq!(imported.report.discarded["identities of missing namespaces"], 1);
}

#[test]
fn an_unreadable_identity_ends_the_import() {
    let items = vec![Item { id: id(1), any: Any { value: vec![0xff] } }];
    for record in [vec![0xff], Bucket { items }.encode_to_vec()] {
        for key in ["buckets/2", "group/buckets/2", "local-aliases/buckets/2"] {
            let mut vault = vault(&[entity(1, "ada", "ada")], &[]);
            vault.put_raw(&format!("{IDENTITY}packer/{key}"), &record);
            let error = vault.try_import().err().unwrap().to_string();
            assert!(error.starts_with(&format!("cannot read identity/packer/{key}")), "{error}");
        }
    }
}

#[test]
fn a_policy_that_a_copy_of_files_lacks_is_reported() {
    let mut vault = vault(&[entity(1, "kept", "ada"), entity(2, "lost", "bob")], &[]);
    vault.put("sys/policy/kept", json!({"Raw": r#"path "a" { capabilities = ["deny"] }"#}));
    assert_findings(&vault.import(), &[]);
    vault.may_be_partial = true;
    let findings = vault.import().findings().concat();
    assert!(findings.contains("acl/lost: ") && !findings.contains("acl/kept"), "{findings}");
}

#[test]
fn no_login_loses_its_second_factor() {
    let by_group = Enforcement {
        id: id(50),
        name: "admins".into(),
        method_ids: vec![id(60)],
        group_ids: vec![id(10)],
        ..Enforcement::default()
    };
    let logs_in = |change: &dyn Fn(&mut Vault)| {
        let mut vault = vault(&[entity(1, "ada", "ada")], &[group(10, &[1])]);
        vault.put_raw("sys/login-mfa/enforcement/1", by_group.encode_to_vec());
        change(&mut vault);
        let imported = vault.import();
        let has_token =
            |auth: Value| auth["client_token"].as_str().is_some_and(|it| !it.is_empty());
        ["ada", "bob"].map(|name| log_in(&imported, name).is_ok_and(has_token))
    };
    assert_eq!(logs_in(&|_| ()), [false, true]);
    let damage = |vault: &mut Vault| vault.put_raw("sys/login-mfa/enforcement/1", [0xff]);
    assert_eq!(logs_in(&damage), [false, false]);
    let lose_group = |vault: &mut Vault| {
        let any = Any { value: Group { id: "odd".into(), ..group(10, &[1]) }.encode_to_vec() };
        let bucket = Bucket { items: vec![Item { id: id(10), any }] };
        vault.put_raw(&format!("{IDENTITY}packer/group/buckets/1"), bucket.encode_to_vec());
    };
    assert_eq!(logs_in(&lose_group), [false, false]);
    let many = |vault: &mut Vault| {
        for number in 0..200 {
            let (name, entity_ids) = (format!("a{number}"), vec![id(99)]);
            let other = Enforcement { name, entity_ids, ..Enforcement::default() };
            vault.put_raw(&format!("sys/login-mfa/enforcement/0{number}"), other.encode_to_vec());
        }
    };
    assert_eq!(logs_in(&many), [false, true]);
}

#[test]
fn an_oidc_key_without_usable_pairs_keeps_its_restrictions() {
    const HOUR_NS: u64 = 3_600_000_000_000;
    let mut vault = Vault::default();
    let key = json!({
        "signing_algorithm": "ES256", "verification_ttl": HOUR_NS, "rotation_period": HOUR_NS,
        "allowed_client_ids": ["web"], "key_ring": null, "signing_key": {"kty": "EC"},
    });
    vault.put(&format!("{IDENTITY}oidc_tokens/named_keys/default"), key);
    let role = json!({"key": "default", "token_ttl": 24 * HOUR_NS, "client_id": "web"});
    vault.put(&format!("{IDENTITY}oidc_tokens/roles/web"), role);
    let provider = json!({"allowed_client_ids": ["web"], "scopes_supported": ["gone"]});
    vault.put(&format!("{IDENTITY}oidc_provider/provider/default"), provider);
    let imported = vault.import();
    for kind in ["key", "provider"] {
        let object = imported.read(&format!("identity/oidc/{kind}/default"));
        assert_eq!(object["allowed_client_ids"], json!(["web"]), "{kind}");
    }
    assert_eq!(imported.read("identity/oidc/role/web")["ttl"], 3600);
    assert_findings(
        &imported,
        &[
            ("identity/oidc/key/default", "without all of its pairs"),
            ("identity/oidc/provider/default", "does not exist"),
            ("identity/oidc/config", "api_addr"),
        ],
    );
}

#[test]
fn an_oidc_client_without_the_code_flow_does_not_gain_it() {
    let mut vault = Vault::default();
    for (name, has_flow) in [("web", json!(true)), ("old", json!(null)), ("job", json!(false))] {
        let client = json!({
            "key": "default", "client_id": name, "client_secret": "secret",
            "authorization_code": has_flow,
        });
        vault.put(&format!("{IDENTITY}oidc_provider/client/{name}"), client);
    }
    let imported = vault.import();
    assert_findings(&imported, &[("identity/oidc/client/job", "authorization code flow")]);
    assert_eq!(imported.bench.keys("identity/oidc/client"), ["old", "web"]);
}

#[test]
fn an_odd_oidc_client_keeps_its_id_and_secret() {
    let (mut vault, long) = (Vault::default(), "n".repeat(300));
    let key = json!({
        "signing_algorithm": "ES256", "verification_ttl": 1_u64 << 50, "rotation_period": 1_u64 << 50,
        "allowed_client_ids": ["*"],
    });
    vault.put(&format!("{IDENTITY}oidc_tokens/named_keys/{long}"), key);
    let cases = [
        ("a", json!({"redirect_uris": ["javascript:a", "https://a/"], "assignments": ["gone"]})),
        ("b", json!({"id_token_ttl": -1, "access_token_ttl": i64::MIN})),
        ("c", json!({"key": "gone"})),
        (&long, json!({"key": long})),
    ];
    for (index, (name, odd)) in cases.iter().enumerate() {
        let mut client =
            json!({"key": "default", "client_id": index.to_string(), "client_secret": "canary"});
        client.as_object_mut().unwrap().extend(odd.as_object().unwrap().clone());
        vault.put(&format!("{IDENTITY}oidc_provider/client/{name}"), client);
    }
    let imported = vault.import();
    assert_findings(
        &imported,
        &[
            ("identity/oidc/client/a", "redirect_uris"),
            ("identity/oidc/client/a", "without assignments"),
            ("identity/oidc/client/b", "id_token_ttl"),
            ("identity/oidc/client/b", "access_token_ttl"),
            ("identity/oidc/key/gone", "allowed_client_ids"),
            ("identity/oidc/key/nnn", "renamed-"),
            ("identity/oidc/client/nnn", "renamed-"),
        ],
    );
    let read = |kind: &str, name: &str| imported.read(&format!("identity/oidc/{kind}/{name}"));
    let names = imported.bench.keys("identity/oidc/client");
    assert_eq!(names.len(), cases.len());
    for (index, name) in names.iter().enumerate() {
        let client = read("client", name);
        assert_eq!(client["client_id"], index.to_string());
        assert_eq!(client["client_secret"], "canary");
        let allowed = if name == "c" { json!([]) } else { json!(["*"]) };
        assert_eq!(read("key", client["key"].as_str().unwrap())["allowed_client_ids"], allowed);
    }
}

#[test]
fn an_oidc_assignment_keeps_the_capitals_of_a_namespace_id() {
    let mut vault = Vault::default();
    let ids = json!({"entity_ids": [id(1) + ".ppEDCF"], "group_ids": [id(10) + ".ppEDCF"]});
    vault.put(&format!("{IDENTITY}oidc_provider/assignment/team"), ids.clone());
    assert_eq!(vault.import().read("identity/oidc/assignment/team"), ids);
}

#[test]
fn a_group_keeps_members_that_take_many_commits() {
    const MEMBERS: usize = 1_500;
    let member = |number: usize| Entity {
        id: format!("00000000-0000-0000-0001-{number:012}"),
        name: format!("e{number}"),
        ..Entity::default()
    };
    let mut entities = Vec::from_iter((1..MEMBERS).map(member));
    entities.push(entity(1, "ada", "ada"));
    let entity_ids = entities.iter().map(|entity| entity.id.clone()).collect();
    let imported = vault(&entities, &[Group { entity_ids, ..group(10, &[]) }]).import();
    let group = imported.read("identity/group/name/g10");
    assert_eq!(group["member_entity_ids"].as_array().unwrap().len(), MEMBERS);
    assert_eq!(log_in(&imported, "ada").unwrap()["identity_policies"], json!(["ada", "g10"]));
    assert_findings(&imported, &[]);
}
