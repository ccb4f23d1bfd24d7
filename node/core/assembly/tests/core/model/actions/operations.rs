//! What operators, time and failures do to the cluster.

use conclave_core::history::Flush;
use serde_json::json;

use super::trash;
use crate::model::cluster::{DAY_MS, post};
use crate::model::properties::leak;
use crate::model::record::{Credential, Kind};
use crate::model::setup::{MOUNTS, NAMESPACES, ROOT, TEAM};
use crate::model::world::World;

const HISTORY: &str = "sys/config/access-history";
const LOCK: &str = "sys/namespaces/api-lock/lock/team";
const UNLOCK: &str = "sys/namespaces/api-lock/unlock/team";

pub(super) fn remount(world: &mut World) -> Option<()> {
    let (namespace, mount) = (world.dice.pick(&NAMESPACES), world.dice.pick(&MOUNTS));
    let from = world.mount(namespace, mount);
    let to = if from == mount { format!("{mount}-moved") } else { mount.to_owned() };
    world.operate(post(format!("{namespace}sys/remount"), json!({"from": from, "to": to})))?;
    // A move revokes the mount's leases.
    let is_revoked = |it: &&Credential| {
        it.kind == Kind::Lease && (it.origin.namespace, mount) == (namespace, "db")
    };
    world.record.spent.extend(world.record.credentials.iter().filter(is_revoked).map(|it| it.id));
    if !world.moved.remove(&(namespace, mount)) {
        world.moved.insert((namespace, mount));
    }
    Some(())
}

pub(super) fn toggle_lock(world: &mut World) -> Option<()> {
    world.operate(post(world.dice.pick(&[LOCK, UNLOCK]), json!({}))).map(drop)
}

pub(super) fn toggle_pause(world: &mut World) -> Option<()> {
    world.operate(post(world.dice.pick(&["sys/pause", "sys/resume"]), json!({}))).map(drop)
}

pub(super) fn toggle_database(world: &mut World) -> Option<()> {
    let is_down = !world.dice.one_in(3);
    world.cluster.database.set_down(is_down);
    world.note(if is_down { "it is down" } else { "it is up" });
    Some(())
}

pub(super) fn toggle_history(world: &mut World) -> Option<()> {
    world.operate(post(HISTORY, json!({"enabled": world.dice.one_in(2)}))).map(drop)
}

/// Floods a namespace with writes, reads and credentials. With long paths, a few are enough.
pub(super) fn evict_by_size(world: &mut World) -> Option<()> {
    let namespace = world.dice.pick(&NAMESPACES);
    world.operate(post(HISTORY, json!({"max_bytes": 65_536})))?;
    world.note(&format!("root floods the namespace {namespace:?}"));
    let (bench, padding) = (&world.cluster.bench, format!("/{}", "x".repeat(950)).repeat(4));
    for number in 0..12 {
        let secret = world.path(namespace, "kv", &format!("data/{number}{padding}"));
        bench.write(&secret, &json!({"data": {"filler": true}})).ok()?;
        bench.get(&secret).ok()?;
        bench.get(&world.path(namespace, "db", &format!("keys/1/1{padding}"))).ok()?;
        bench.wait_ms(1);
    }
    pass(world, 2 * DAY_MS)
}

pub(super) fn evict_by_age(world: &mut World) -> Option<()> {
    world.operate(post(HISTORY, json!({"retention": "1h"})))?;
    pass(world, 2 * DAY_MS)
}

/// The longer times end short-lived tokens, and then the trash's retention.
pub(super) fn wait(world: &mut World) -> Option<()> {
    pass(world, world.dice.pick(&[60_000, 60_000, DAY_MS / 12, DAY_MS / 12, 8 * DAY_MS]))
}

fn pass(world: &mut World, ms: u64) -> Option<()> {
    world.note(&format!("{} min pass", ms / 60_000));
    world.cluster.maintain();
    world.cluster.bench.wait_ms(ms);
    world.cluster.maintain();
    Some(())
}

pub(crate) fn restart(world: &mut World) -> Option<()> {
    world.cluster.flush(Flush::Last);
    crash(world)
}

pub(super) fn crash(world: &mut World) -> Option<()> {
    world.cluster.restart();
    Some(())
}

/// Lets the revocations of leases succeed, and waits for their next attempt.
pub(crate) fn finish_revocations(world: &mut World) {
    resume(world);
    pass(world, DAY_MS / 48);
}

fn resume(world: &mut World) {
    world.cluster.database.set_down(false);
    world.operate(post("sys/resume", json!({})));
}

/// Removes whatever could hide that a revoked credential still works.
pub(crate) fn reopen(world: &mut World) -> Option<()> {
    resume(world);
    trash::restore_all(world, ROOT);
    world.operate(post(UNLOCK, json!({})));
    trash::restore_all(world, TEAM);
    leak::check_revoked(world);
    Some(())
}
