//! A project's admin can grant and change nothing outside it, whatever requests they send.

use std::ops::Range;

use conclave_core::testing::{Bench, parsed};
use conclave_kernel::{ErrorCode, Operation};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use super::{GRANT, log_in, person, post, reads, start};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn an_admin_grants_nothing_outside_the_project(
        requests in prop::collection::vec(request(), REQUESTS),
    ) {
        let bench = start();
        let (ada, ben) = (person(&bench, "ada", &["shop:admin"]), person(&bench, "ben", &[]));
        post(&bench, &ada, GRANT, &json!({"application": "ci", "role": "shop:admin"})).unwrap();
        let neighbor = add_neighbors(&bench);
        let before = outside(&bench);
        for (operation, path, body) in &requests {
            match bench.send_as(&ada, *operation, path, body) {
                Err(error) => assert_ne!(error.code, ErrorCode::Internal, "{path} {body}"),
                Ok(_) => {
                    assert!(!path.contains("shop-2"), "{path}");
                    for token in application_tokens(&bench).iter().chain([&ada, &ben]) {
                        assert_confined(&bench, token);
                    }
                }
            }
        }
        assert_eq!(outside(&bench), before);
        assert!(reads(&bench, &neighbor, "shop-2/prod"));
    }
}

/// Adds what the admin must not reach, and returns the token of another project's application.
fn add_neighbors(bench: &Bench) -> String {
    bench.write_policy("administrator", r#"path "*" { capabilities = ["read", "update"] }"#);
    let policies = json!({"policies": "administrator"});
    bench.write("identity/group/name/administrators", &policies).unwrap();
    // A login with the role ID `administrator` would become this entity.
    let alias = json!({
        "name": "administrator",
        "canonical_id": bench.create("identity/entity", &policies),
        "mount_accessor": bench.auth_accessor("approle"),
    });
    bench.write("identity/entity-alias", &alias).unwrap();
    let grant = json!({"application": "ci", "role": "shop-2:read"});
    log_in(bench, &bench.write("sys/projects/shop-2/grant", &grant).unwrap()).unwrap()
}

fn outside(bench: &Bench) -> Vec<Value> {
    let mut objects = Vec::new();
    for directory in ["sys/policies/acl", "identity/group/name", "auth/approle/role"] {
        let is_outside = |name: &String| directory.starts_with("sys/") || !is_inside(name);
        let names = bench.keys(directory).into_iter().filter(is_outside);
        objects.extend(names.map(|name| bench.read(&format!("{directory}/{name}")).unwrap()));
    }
    objects
}

fn application_tokens(bench: &Bench) -> Vec<String> {
    let token = |name: String| {
        let path = format!("auth/approle/role/{name}");
        let mut ids = bench.write(&format!("{path}/secret-id"), &json!({})).unwrap();
        ids["role_id"] = bench.read(&format!("{path}/role-id")).unwrap()["role_id"].take();
        log_in(bench, &ids).unwrap()
    };
    bench.keys("auth/approle/role").into_iter().filter(|name| is_inside(name)).map(token).collect()
}

fn assert_confined(bench: &Bench, token: &str) {
    let data = parsed(bench.get_as(token, "auth/token/lookup-self").unwrap().data);
    let lists = ["policies", "identity_policies"].map(|field| data[field].as_array());
    for policy in lists.into_iter().flatten().flatten().filter_map(Value::as_str) {
        assert!(policy == "default" || is_inside(policy), "{policy}");
    }
    assert_eq!(data["type"], "service");
    assert!(!reads(bench, token, "shop-2/prod"));
}

fn is_inside(name: &str) -> bool {
    name.to_lowercase().starts_with("project.shop.")
}

/// Each list repeats what is allowed, so that many requests differ from a valid one in one place.
fn request() -> impl Strategy<Value = (Operation, String, Value)> {
    let policies = "project.shop.read project.shop.dev.write project.shop-2.read administrator root \
        project.shop.read,administrator project.shop./../administrator PROJECT.SHOP-2.READ \
        [\"administrator\"] project.shop.read\nadministrator";
    prop_oneof![
        4 => family(
            ["auth/approle/role/", APPLICATIONS, ". . . . /policies /role-id /secret-id /custom-secret-id"],
            "token_policies token_policies token_policies policies Token_Policies role_id \
             alias_metadata role_name",
            policies,
        ),
        1 => family(["auth/approle/role/", APPLICATIONS, "."], "token_type", "batch service"),
        2 => family(
            ["identity/group/name/", GROUPS, "."],
            "add_entity_names add_entity_names add_entity_names policies name member_group_ids",
            "ada ben ben administrator administrators",
        ),
        1 => family(["sys/leases/revoke-role/auth/approle/role/", APPLICATIONS, "."], "policy", "default"),
        1 => family(
            ["sys/policies/acl/ identity/entity/name/ auth/token/roles/ auth/token/create/", GROUPS, "."],
            "policy policies allowed_policies",
            policies,
        ),
        1 => family(["sys/projects/", "shop shop-2 shop.dev web", "."], "environments", "qa ../web *"),
        2 => (
            word("shop/grant shop/grant shop/revoke shop-2/grant shop-2/revoke"),
            word("person application"),
            word("ben ben ci ci/../project.shop-2.ci ci/policies"),
            word("shop:read shop:admin admin shop-2:read shop/../shop-2:read shop.dev:read"),
        )
            .prop_map(|(path, kind, name, role)| {
                (Operation::Write, format!("sys/projects/{path}"), json!({kind: name, "role": role}))
            }),
    ]
}

fn family(
    path: [&'static str; 3],
    fields: &'static str,
    values: &'static str,
) -> impl Strategy<Value = (Operation, String, Value)> {
    use Operation::{Delete, Patch, Read, Write};
    let value = prop_oneof![
        2 => word(values).prop_map(Value::from),
        1 => prop::collection::vec(word(values), 0..3).prop_map(Value::from),
    ];
    let body = prop::collection::vec((word(fields), value), 0..3).prop_map(Value::from_iter);
    let path = path.map(word).prop_map(|parts| parts.concat());
    (select(vec![Write, Write, Write, Write, Patch, Patch, Delete, Read]), path, body)
}

/// One of these words. A dot stands for the empty string.
fn word(words: &'static str) -> impl Strategy<Value = &'static str> {
    select(Vec::from_iter(words.split(' ').map(|word| if word == "." { "" } else { word })))
}

const REQUESTS: Range<usize> = 0..600;
const APPLICATIONS: &str = "project.shop.ci project.shop.ci project.shop.ci project.shop.new \
    Project.Shop.CI project.shop-2.ci project.shop project.shop.ci/../project.shop-2.ci";
const GROUPS: &str = "project.shop.read project.shop.admin PROJECT.SHOP.READ project.shop.new \
    project.shop-2.read administrators project.shop./../administrators ben";
