//! Actions that change who may log in and read.

use serde_json::json;

use super::credentials::{certificate_call, record_end};
use crate::model::cluster::post;
use crate::model::record::Origin;
use crate::model::setup::{NAMESPACES, Namespace, PEOPLE, only_from, rule};
use crate::model::world::World;

fn some_entities(world: &World, namespace: Namespace) -> Vec<String> {
    let names = PEOPLE.into_iter().filter(|_| world.dice.one_in(2));
    names.map(|name| world.people[&(namespace, name)].entity_id.clone()).collect()
}

/// Sets the members of a group that grants or denies, directly or through a subgroup.
pub(super) fn change_group(world: &mut World) -> Option<()> {
    let (namespace, name) = (world.dice.pick(&NAMESPACES), world.dice.pick(&["readers", "banned"]));
    let mut body = json!({"member_entity_ids": some_entities(world, namespace)});
    if world.dice.one_in(2) {
        let inner = format!("{namespace}identity/group/name/inner");
        world.operate(post(&inner, body))?;
        body = json!({"member_group_ids": [world.cluster.inspect(&inner)?["id"]]});
    }
    body["policies"] = json!([name]);
    world.operate(post(format!("{namespace}identity/group/name/{name}"), body)).map(drop)
}

/// Gives a group's policy a condition that all requests meet, or that none does.
pub(super) fn change_condition(world: &mut World) -> Option<()> {
    let (namespace, name) = (world.dice.pick(&NAMESPACES), world.dice.pick(&["readers", "banned"]));
    let network = world.dice.pick(&["10.0.0.0/8", "192.0.2.0/24"]);
    let body = json!({"policy": only_from(network, &rule("+/data/*", "read"))});
    world.operate(post(format!("{namespace}sys/policies/acl/{name}"), body)).map(drop)
}

pub(super) fn change_role(world: &mut World) -> Option<()> {
    let (actor, namespace) = world.actor()?;
    let roles =
        [("auth/approle", "role/ci"), ("auth/approle", "role/joe"), ("auth/cert", "certs/web")];
    let (mount, role) = world.dice.pick(&roles);
    let body = json!({"token_type": world.dice.pick(&["batch", "batch", "service"])});
    world.send(Some(&actor), post(world.path(namespace, mount, role), body)).map(drop)
}

pub(super) fn toggle_entity(world: &mut World) -> Option<()> {
    let (namespace, name) = (world.dice.pick(&NAMESPACES), world.dice.pick(&PEOPLE));
    let path = format!("{namespace}identity/entity/name/{name}");
    let is_enabled = world.cluster.inspect(&path)?["disabled"] == false;
    world.operate(post(path, json!({"disabled": is_enabled}))).map(drop)
}

pub(super) fn enforce_mfa(world: &mut World) -> Option<()> {
    let namespace = world.dice.pick(&NAMESPACES);
    let inspect = |path: &str| world.cluster.inspect(&format!("{namespace}{path}"));
    let mount = format!("sys/{}", world.mount(namespace, "auth/approle"));
    let mut body = match world.dice.roll() % 3 {
        0 => json!({"identity_entity_ids": some_entities(world, namespace)}),
        1 => json!({"identity_group_ids": inspect("identity/group/name/readers")?["id"]}),
        _ => json!({"auth_method_accessors": inspect(&mount)?["accessor"]}),
    };
    body["mfa_method_ids"] = json!(world.people[&(namespace, "bob")].mfa_method_id);
    world.operate(post(format!("{namespace}identity/mfa/login-enforcement/mfa"), body)).map(drop)
}

/// Revokes a new certificate, and gives the CRL to the auth method.
pub(super) fn publish_crl(world: &mut World) -> Option<()> {
    let (actor, namespace) = world.actor()?;
    let call = certificate_call(world, namespace, "stored");
    let issued = world.obtain(Some(&actor), call, Origin::new(namespace, "stored"))?;
    let serial = json!({"serial_number": issued["data"]["serial_number"]});
    world.operate(post(world.path(namespace, "pki", "revoke"), serial))?;
    record_end(world, &world.newest());
    let crl = world.cluster.inspect(&world.path(namespace, "pki", "cert/crl"))?;
    let path = world.path(namespace, "auth/cert", "crls/pki");
    world.operate(post(path, json!({"crl": crl["certificate"]}))).map(drop)
}
