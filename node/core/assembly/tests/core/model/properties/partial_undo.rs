//! A restore that undoes only one of two changes allows no request that was denied before both.

use serde_json::json;

use super::who_can::log_in_as;
use crate::model::actions::credentials::login_as;
use crate::model::actions::{secrets, trash};
use crate::model::cluster::{Call, delete, get, post, text};
use crate::model::setup::{NAMESPACES, Namespace, ROOT, TEAM, USER, only_from, rule};
use crate::model::world::World;

const NO_WIDER: &str = "a restore allows no request that was denied before and after the deletion";

/// Deletes what a read needs, lifts a restriction, and restores only the former.
pub(crate) fn check(world: &mut World) -> Option<()> {
    let namespace = world.dice.pick(&NAMESPACES);
    let secret = secrets::choose(world, namespace)?;
    let read = get(secrets::data_path(world, namespace, secret));
    let is_edit = world.dice.one_in(3);
    let restrict = if is_edit { restricted_until_edit } else { restricted };
    let (token, person, lift) = restrict(world, namespace, &read.path)?;
    // A change of a role reaches only new tokens.
    let login = lift.path.contains("/role/").then(|| login_as(world, namespace, person));
    let reads = |world: &World| {
        let new = login.as_ref().and_then(|call| world.cluster.send(None, call).ok());
        let token = new.as_ref().map_or(token.as_str(), |it| text(&it["auth"]["client_token"]));
        world.cluster.send(Some(token), &read).is_ok()
    };
    let targets = [
        (namespace, read.path.clone()),
        (namespace, world.path(namespace, "kv", &format!("metadata/{secret}"))),
        (namespace, trash::unmount_path(world, namespace, "kv")),
        (namespace, format!("{namespace}sys/policies/acl/readers")),
        (namespace, format!("{namespace}identity/entity/name/{person}")),
        (ROOT, "sys/namespaces/team".into()),
    ];
    let (parent, target) = match world.dice.one_in(2) {
        true if person == USER => targets[4].clone(),
        true if !lift.path.starts_with(namespace) => targets[5].clone(),
        _ => world.dice.pick(&targets),
    };
    // A write that grants access before the deletion is meant to outlast it.
    let is_grant = person == USER || is_edit;
    let (is_lifted_first, read_before) = (!is_grant && world.dice.one_in(2), reads(world));
    if is_lifted_first {
        send_alone(world, lift.clone())?;
    }
    let earlier = trash::entries(world, parent);
    send_alone(world, delete(&target))?;
    let mut entries = trash::entries(world, parent).into_iter();
    let entry = entries.find(|entry| earlier.iter().all(|it| it["id"] != entry["id"]))?;
    if !is_lifted_first && (person != USER || target.ends_with(USER)) {
        send_alone(world, lift);
    }

    let was_denied = !read_before && !reads(world);
    let path = format!("{parent}sys/trash/restore/{}", text(&entry["path"]));
    let is_refused = world.operate(post(&path, json!({}))).is_none();
    if was_denied && reads(world) {
        world.violate(NO_WIDER, format!("now the restricted token reads {}", read.path));
    } else if is_refused {
        world.operate(post(path, json!({"allow_wider_access": true})))?;
        if was_denied && reads(world) {
            world.events.push("a refused restore that widens access");
        }
    }
    Some(())
}

/// A token that should be unable to read `path`, its entity, and the request that changes this.
fn restricted(
    world: &mut World,
    at: Namespace,
    path: &str,
) -> Option<(String, &'static str, Call)> {
    let group = |name| format!("{at}identity/group/name/{name}");
    let (person, lift) = match world.dice.roll() % 8 {
        0 => ("dan", delete(group("banned"))),
        1 => ("dan", delete(format!("{at}sys/policies/acl/banned"))),
        2 => {
            let field = world.dice.pick(&["policies", "member_entity_ids"]);
            ("dan", post(group("banned"), json!({field: []})))
        }
        3 | 4 => {
            world.operate(post(group("readers"), json!({"policies": []})))?;
            let id = world.cluster.inspect(&group("readers"))?["id"].take();
            let outer =
                post(group("outer"), json!({"policies": "readers", "member_group_ids": id}));
            (
                USER,
                world.dice.pick(&[outer, post(group("readers"), json!({"policies": "readers"}))]),
            )
        }
        _ => {
            // A more specific rule restricts even if it only allows.
            let home = if at == TEAM { world.dice.pick(&NAMESPACES) } else { ROOT };
            let policy = rule(&path[home.len()..], world.dice.pick(&["deny", "update"]));
            let fence = format!("{home}sys/policies/acl/fence");
            world.operate(post(&fence, json!({"policy": policy})))?;
            let token = world.issue(home, json!({"policies": ["readers", "fence"]}))?;
            return Some((token.secret, "joe", delete(fence)));
        }
    };
    Some((log_in_as(world, at, person)?.secret, person, lift))
}

/// Like [`restricted`], but the request rewrites a policy or a role.
fn restricted_until_edit(
    world: &mut World,
    at: Namespace,
    path: &str,
) -> Option<(String, &'static str, Call)> {
    if world.dice.one_in(3) {
        let role = world.path(at, "auth/approle", "role/joe");
        world.operate(post(&role, json!({"token_policies": "readers,tool,banned"})))?;
        let route = role + world.dice.pick(&["", "/policies"]);
        let lift = post(route, json!({"token_policies": "readers,tool"}));
        return Some((log_in_as(world, at, "joe")?.secret, "joe", lift));
    }
    let home = if at == TEAM { world.dice.pick(&NAMESPACES) } else { ROOT };
    let [deny, read] = ["deny", "read"].map(|it| rule(&path[home.len()..], it));
    let write =
        |text: String| post(format!("{home}sys/policies/acl/fence"), json!({"policy": text}));
    let before = world.dice.pick(&[deny, only_from("203.0.113.0/24", &read)]);
    let after = world.dice.pick(&[only_from("0.0.0.0/0", &read), read, rule("other", "deny")]);
    world.operate(write(before))?;
    let token = world.issue(home, json!({"policies": ["readers", "fence"]}))?;
    Some((token.secret, "joe", write(after)))
}

/// Sends a request with a token of its own, so that no restore includes it as contents.
fn send_alone(world: &mut World, call: Call) -> Option<()> {
    let token = trash::deleter(world)?;
    world.cluster.tick();
    world.send(Some(&token), call).map(drop)
}
