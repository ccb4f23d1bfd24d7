//! Once a removed person's tasks are done, nothing that they made, read or wrote opens anything, and
//! no application has lost access that was not listed.

use conclave_kernel::{Error, ErrorCode};
use serde_json::{Value, json};

use super::leak::{check_revoked, works};
use super::losses::look_up;
use crate::model::actions::{operations, secrets};
use crate::model::cluster::{items, post, text};
use crate::model::record::{Credential, Kind, Password};
use crate::model::setup::{NAMESPACES, Namespace, ROOT, SECRETS, USER};
use crate::model::world::World;

const ENDS: &str = "a departure's tasks end when they are done";
const CLOSED: &str = "after a departure, nothing that the person made works";
const ROTATED: &str = "after a departure, no secret has a password that the person knows";
const LISTED: &str = "a departure stops no application without listing it";

/// Ending a credential can leave a lease to confirm, and a rotation an old version to destroy.
const ROUNDS_MAX: usize = 4;

pub(crate) fn check(world: &mut World) -> Option<()> {
    let (entity, all) = (&world.people[&(ROOT, USER)].entity_id, &world.record.credentials);
    let own =
        Vec::from_iter(all.iter().filter(|it| it.auth("entity_id") == entity).map(|it| it.id));
    let theirs = world.record.descendants(&own, |_| true);
    let is_theirs = |credential: &Credential| theirs.iter().any(|it| it.id == credential.id);
    let before = working(world);
    // The account of a lease that has ended already is deleted in the background.
    // Its namespace may be in the trash. A locked namespace keeps its leases.
    let is_unknown = |it: Error| it.message == "invalid lease" || it.code == ErrorCode::NotFound;
    let has_ended = |it: &Credential| {
        it.kind == Kind::Lease
            && (world.record.spent.contains(&it.id) || look_up(world, it).is_err_and(is_unknown))
    };
    let others = Vec::from_iter(before.iter().filter(|it| !is_theirs(it) && !has_ended(it)));
    let removal =
        world.operate(post(format!("sys/people/{USER}/remove"), json!({"force": true})))?;
    let (after, mut tasks) = (working(world), removal["data"]["tasks"].clone());
    for it in before.iter().filter(|it| is_theirs(it) && serves_application(it, &own)) {
        if after.iter().all(|other| other.id != it.id) && !it.is_named_in(&tasks.to_string()) {
            world.violate(LISTED, format!("{} no longer works", it.name));
        }
    }
    for _ in 0..ROUNDS_MAX {
        items(&tasks).for_each(|task| carry_out(world, task));
        operations::finish_revocations(world);
        tasks =
            world.operate(post(format!("sys/people/{USER}/tasks"), json!({})))?["data"]["tasks"]
                .take();
        if tasks == json!([]) {
            break;
        }
    }
    if tasks != json!([]) {
        world.violate(ENDS, format!("these remain: {tasks}"));
    }
    world.events.push("a finished departure");
    check_others(world, others.into_iter());
    world.record.revoked.extend(theirs.iter().map(|it| (it.id, CLOSED)));
    check_revoked(world);
    let known = world.record.seen_by(&theirs);
    for (namespace, name) in all_secrets() {
        let stored = secrets::stored(world, namespace, name);
        if stored.iter().any(|it| known.iter().any(|seen| seen.number == it.number)) {
            world.violate(ROTATED, format!("{} has one", world.path(namespace, "kv", name)));
        }
    }
    Some(())
}

/// Returns the credentials that work now. A login can use up a secret ID, so it tries them on a copy.
fn working(world: &mut World) -> Vec<Credential> {
    world.on_copy(|copy| {
        let all = copy.record.credentials.iter().filter(|it| it.kind != Kind::WrappingToken);
        all.filter(|it| works(copy, it)).cloned().collect()
    })
}

/// Whether a credential does not depend on the person's sessions, whose IDs are `own`.
fn serves_application(credential: &Credential, own: &[u64]) -> bool {
    let is_orphan = credential.response["auth"]["orphan"] == true && !own.contains(&credential.id);
    is_orphan || matches!(credential.kind, Kind::SecretId | Kind::Certificate)
}

/// Requires that the credentials which the person never had still work.
fn check_others<'a>(world: &mut World, others: impl Iterator<Item = &'a Credential>) {
    let now = working(world);
    // The tasks take hours, which a short-lived token does not last.
    for other in others.filter(|it| it.response["auth"]["lease_duration"] != 3600) {
        world.events.push("a credential that outlasts a departure");
        if now.iter().all(|it| it.id != other.id) && !has_short_lived_source(world, other) {
            world.violate(LISTED, format!("{}, which was not theirs, no longer works", other.name));
        }
    }
}

fn has_short_lived_source(world: &World, credential: &Credential) -> bool {
    credential.origin.sources.iter().map(|id| world.record.credential(*id)).any(|it| {
        it.response["auth"]["lease_duration"] == 3600 || has_short_lived_source(world, it)
    })
}

/// Does what a task says, and nothing more.
fn carry_out(world: &mut World, task: &Value) {
    let path = text(&task["path"]);
    let secret = all_secrets().find(|(namespace, name)| world.path(namespace, "kv", name) == path);
    let secret =
        secret.filter(|(namespace, name)| !secrets::stored(world, namespace, name).is_empty());
    match (text(&task["kind"]), secret) {
        ("credential", _) if text(&task["action"]).contains("access leak revoke") => {
            let entity = &world.people[&(ROOT, USER)].entity_id;
            world.operate(post("sys/access/leak/revoke", json!({"entity": entity})));
        }
        ("credential" | "administrative_credential", _) => {
            world.events.push("a task for a credential");
            let body = json!({"ids": [task["credential"]]});
            world.operate(post(format!("sys/people/{USER}/made/end"), body));
        }
        ("secret", Some((namespace, name))) => {
            world.events.push("a task for a secret");
            secrets::put(world, namespace, name, Password::generate(&world.dice));
        }
        ("old_version", Some((namespace, name))) => {
            let newest = text(&task["action"]).split([' ', ',']).find_map(|it| it.parse().ok());
            let versions = Vec::from_iter(1..=newest.unwrap_or(0_u64));
            let path = world.path(namespace, "kv", &format!("destroy/{name}"));
            world.operate(post(path, json!({"versions": versions})));
        }
        // Only a person can judge these, or a value that no secret has any more.
        ("review" | "secret", _) => {
            let body = json!({"ids": task["id"], "reason": "reviewed"});
            world.operate(post(format!("sys/people/{USER}/tasks/dismiss"), body));
        }
        _ => world.violate(ENDS, format!("nothing in this case calls for {task}")),
    }
}

fn all_secrets() -> impl Iterator<Item = (Namespace, &'static str)> {
    NAMESPACES.into_iter().flat_map(|namespace| SECRETS.map(|name| (namespace, name)))
}
