//! Removes capabilities from a policy that no other action uses.

use serde_json::json;

use crate::model::cluster::{get, post, text};
use crate::model::properties::revocations;
use crate::model::setup::{INVENTORY, INVENTORY_PATHS, NAMESPACES, Namespace, inventory_policy};
use crate::model::timeline::Revocation;
use crate::model::world::World;

/// Removes `read` from one rule. It keeps only the reads that succeed, so it never grants one.
///
/// The rule itself stays. A repair leaves an open finding for a deleted rule, which would excuse a
/// read that still succeeds.
pub(super) fn narrow(world: &mut World) -> Option<()> {
    let namespace = world.dice.pick(&NAMESPACES);
    let mut paths = readable(world, namespace);
    let removed = world.dice.among(paths.iter().copied())?;
    paths.retain(|path| *path != removed);
    world.operate(post(path(namespace), json!({"policy": inventory_policy(&paths)})))?;
    world.record.acknowledged.revocations.insert(Revocation::Rule(namespace, removed));
    revocations::check(world)
}

/// Returns those of [`INVENTORY_PATHS`] that a new token with the policy reads.
pub(crate) fn readable(world: &World, namespace: Namespace) -> Vec<&'static str> {
    let cluster = &world.cluster;
    let body = json!({"policies": [INVENTORY], "type": "batch"});
    let create = post(format!("{namespace}auth/token/create"), body);
    let created = cluster.send(Some(&cluster.bench.root_token), &create).unwrap_or_default();
    let token = text(&created["auth"]["client_token"]);
    let reads = |path: &str| cluster.send(Some(token), &get(format!("{namespace}{path}"))).is_ok();
    INVENTORY_PATHS.into_iter().filter(|path| reads(path)).collect()
}

/// The policy's full path.
pub(crate) fn path(namespace: Namespace) -> String {
    format!("{namespace}sys/policies/acl/{INVENTORY}")
}

#[test]
fn a_lost_narrowing_is_a_violation_unless_it_is_repaired() {
    let mut world = World::new();
    for name in ["fork", "narrow a policy", "promote the replica"] {
        (super::named(name).run)(&mut world).unwrap();
    }
    assert!(world.violations.is_empty());

    // A repair that does nothing and reports nothing.
    let (old, lost) = world.past.old.take().unwrap();
    revocations::check_repair(&mut world, &lost, &[], &json!({}));
    assert!(world.violations.pop().unwrap().evidence.contains(INVENTORY));

    world.past.old = Some((old, lost));
    super::recovery::repair(&mut world).unwrap();
    let transcript = world.transcript.join("\n");
    assert!(world.violations.is_empty(), "{transcript}");
    assert!(world.events.contains(&"a lost narrowing that a repair repeats"), "{transcript}");
}
