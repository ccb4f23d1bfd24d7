//! No destination gets a value older than one it had, unless a plan was confirmed.

use crate::model::destination::Delivery;
use crate::model::setup::Namespace;
use crate::model::timeline::Lost;
use crate::model::world::World;

const NOT_OLDER: &str = "no destination gets a value older than one it had";

/// Records the copies that have a write which a restore or promotion is about to lose.
pub(crate) fn before_step_back(world: &mut World, lost: &Lost) {
    for copy in world.cluster.receivers.copies() {
        let is_lost = lost.writes.iter().any(|write| {
            (write.namespace, write.name) == (copy.namespace, copy.name.as_str())
                && copy.passwords.iter().any(|it| it.number == write.password)
        });
        if is_lost {
            world.events.push("a copy that is newer than its source");
            world.record.newer_copies.insert((copy.namespace, copy.name), copy.passwords);
        }
    }
}

/// Records that a secret has a new value, which may replace any copy.
pub(crate) fn after_write(world: &mut World, namespace: Namespace, name: &str) {
    world.record.newer_copies.remove(&(namespace, name.to_owned()));
}

/// Records that a user has allowed a namespace's destination to get old values.
pub(crate) fn after_confirmation(world: &mut World, namespace: Namespace) {
    world.record.newer_copies.retain(|(of, _), _| *of != namespace);
}

/// Requires that a delivery does not replace a newer copy.
pub(crate) fn check(world: &mut World, delivery: &Delivery) {
    let Delivery { namespace, name, passwords } = delivery;
    let newer = world.record.newer_copies.get(&(*namespace, name.clone()));
    if newer.is_some_and(|newer| newer != passwords) {
        world.violate(NOT_OLDER, format!("{namespace}kv/{name} was sent"));
    }
}
