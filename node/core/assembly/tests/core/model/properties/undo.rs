//! A deletion and its restore allow no request that was denied before.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::leak;
use crate::model::actions::credentials::{login_as, login_call};
use crate::model::actions::{operations, secrets, trash};
use crate::model::cluster::{delete, get, post, text};
use crate::model::record::Kind;
use crate::model::setup::{
    MOUNTS, NAMESPACES, Namespace, OPEN_ROLES, ROOT, SECRETS, TEAM, USER, rule,
};
use crate::model::world::World;

const NO_WIDER: &str = "a deletion and its restore allow no request that was denied before";
const RETURNS: &str = "an administrator's restore returns the secrets";

/// The guards that a restorer with the policy `limits` may be unable to restore.
const GUARDS: [&str; 5] = [
    "auth/cert/crls/*",
    "identity/mfa/*",
    "identity/group*",
    "identity/entity*",
    "sys/policies/acl/banned",
];

/// Deletes an object, or a container after some of its contents, and restores it.
pub(crate) fn check(world: &mut World) -> Option<()> {
    let (namespace, parent, paths) = plan(world);
    let (secret, with_user) = (secrets::choose(world, namespace)?, world.dice.one_in(4));
    let contents = |world: &World| SECRETS.map(|name| secrets::stored(world, namespace, name));
    let (before, stored) = (probe(world, namespace, secret, with_user), contents(world));

    let (deleter, (target, inside)) = (trash::deleter(world)?, paths.split_last()?);
    for path in inside {
        world.send(Some(&deleter), delete(path));
        world.cluster.tick();
    }
    let earlier = trash::entries(world, parent);
    world.send(Some(&deleter), delete(target))?;
    if world.dice.one_in(3) {
        world.note("background work runs, and the node restarts");
        world.cluster.maintain();
        operations::restart(world);
    }
    let is_new = |entry: &Value| earlier.iter().all(|it| it["id"] != entry["id"]);
    match trash::entries(world, parent).into_iter().find(is_new) {
        Some(entry) => restore(world, namespace, parent, &entry)?,
        None => world.note("the trash has no new entry"),
    }

    let after = probe(world, namespace, secret, with_user);
    for (request, _) in before.iter().filter(|(_, is_allowed)| !**is_allowed) {
        world.events.push("a denial before a deletion");
        if after[request] {
            world.violate(NO_WIDER, format!("now {request}"));
        }
    }
    if contents(world) != stored {
        world.violate(RETURNS, "they differ from those before the deletion".into());
    }
    leak::check_revoked(world);
    Some(())
}

/// Chooses the affected namespace, the one whose trash gets the entry, and the paths to delete.
fn plan(world: &World) -> (Namespace, Namespace, Vec<String>) {
    let (namespace, mount) = (world.dice.pick(&NAMESPACES), world.dice.pick(&MOUNTS));
    let some_then = |mut paths: Vec<String>, last: String| {
        let keeps_one_in = world.dice.pick(&[1, 2, 4]);
        paths.retain(|_| world.dice.one_in(keeps_one_in));
        [paths, vec![last]].concat()
    };
    match world.dice.roll() % 5 {
        0 => (namespace, namespace, vec![world.dice.pick(&trash::objects(world, namespace, None))]),
        1 | 2 => {
            let contents = trash::objects(world, namespace, Some(mount));
            (
                namespace,
                namespace,
                some_then(contents, trash::unmount_path(world, namespace, mount)),
            )
        }
        _ => {
            let mut contents = trash::objects(world, TEAM, None);
            contents.extend(MOUNTS.map(|mount| trash::unmount_path(world, TEAM, mount)));
            (TEAM, ROOT, some_then(contents, "sys/namespaces/team".into()))
        }
    }
}

/// Restores an entry as an administrator, who may have a condition or lack some permissions.
fn restore(
    world: &mut World,
    namespace: Namespace,
    parent: Namespace,
    entry: &Value,
) -> Option<()> {
    let mut policies = vec![world.dice.pick(&["admin", "office-admin"])];
    if world.dice.one_in(2) {
        let guards = GUARDS.iter().filter(|_| world.dice.one_in(2));
        let policy = String::from_iter(guards.map(|it| rule(&format!("{namespace}{it}"), "read")));
        let written = world.operate(post("sys/policies/acl/limits", json!({"policy": policy})));
        policies.extend(written.map(|_| "limits"));
    }
    let restorer = world.issue(ROOT, json!({"policies": policies}))?;
    let path = format!("{parent}sys/trash/restore/{}", text(&entry["path"]));
    let response = world.send(Some(&restorer), post(path, json!({})))?;
    world.note(&format!("warnings: {}", response["warnings"]));
    if entry["kind"] == "namespace" {
        world.events.push("a restored namespace");
    }
    Some(())
}

/// Tries every login, and reads with every token. Returns whether each request was allowed.
pub(super) fn probe(
    world: &World,
    namespace: Namespace,
    secret: &str,
    with_user: bool,
) -> BTreeMap<String, bool> {
    let people = OPEN_ROLES.into_iter().chain(with_user.then_some(USER));
    let mut logins = Vec::from_iter(people.map(|name| (name, login_as(world, namespace, name))));
    let (mut tokens, mut outcomes) = (Vec::new(), BTreeMap::new());
    for it in &world.record.credentials {
        if it.kind.is_token() {
            tokens.push((it.name.as_str(), it.secret.clone()));
        } else if matches!(it.kind, Kind::SecretId | Kind::Certificate) {
            logins.extend(login_call(world, it).map(|call| (it.name.as_str(), call)));
        }
    }
    for (name, call) in logins {
        let response = world.cluster.send(None, &call).unwrap_or_default();
        let token = text(&response["auth"]["client_token"]);
        outcomes.insert(format!("{name} logs in"), !token.is_empty());
        tokens.push((name, token.to_owned()));
    }
    let read = get(secrets::data_path(world, namespace, secret));
    for (name, token) in tokens {
        let is_allowed = world.cluster.send(Some(&token), &read).is_ok();
        outcomes.insert(format!("{name} reads {}", read.path), is_allowed);
    }
    outcomes
}
