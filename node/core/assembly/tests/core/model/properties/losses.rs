//! Nothing that the cluster has acknowledged is lost without a record.

use std::collections::BTreeSet;

use conclave_kernel::Error;
use serde_json::{Value, json};

use crate::model::actions::{operations, secrets, trash};
use crate::model::cluster::{items, post, text};
use crate::model::record::Credential;
use crate::model::setup::NAMESPACES;
use crate::model::timeline::{Lost, Write};
use crate::model::world::World;

const RECORDED: &str = "nothing acknowledged is lost without a record";

/// Requires that a repair has a finding about each lost secret, or about its mount or namespace,
/// and that it adopts, revokes or reports each lost lease.
pub(crate) fn check_repair(world: &mut World, lost: &Lost, report: &Value) {
    let objects =
        Vec::from_iter(items(&report["findings"]).map(|it| {
            [text(&it["namespace"]), text(&it["object"])].concat().replace("-moved", "")
        }));
    for write in &lost.writes {
        let is_about = |object: &String| {
            let object = object.replace("sys/mounts/", "").replace("sys/namespaces/", "");
            (path(write) + "/").starts_with(&format!("{}/", object.trim_end_matches('/')))
        };
        if objects.iter().any(is_about) {
            world.events.push("a lost write in a repair's report");
        } else if !secrets::has(world, write) {
            world.violate(RECORDED, format!("a version of {} is gone", path(write)));
        }
    }
    for lease in &lost.leases {
        world.events.push("a lease that a promotion lost");
        let is_orphaned =
            |world: &World| is_unmanaged(world, lease) && !lease.is_named_in(&report.to_string());
        if is_orphaned(world) {
            operations::finish_revocations(world);
        }
        if is_orphaned(world) {
            world.violate(RECORDED, format!("the account of {} has no lease", lease.name));
        }
    }
}

/// Returns the paths in the trash of all namespaces.
pub(crate) fn trash(world: &World) -> BTreeSet<String> {
    let entries = NAMESPACES.into_iter().flat_map(|namespace| {
        let entries = trash::entries(world, namespace).into_iter();
        entries.map(move |it| [namespace, text(&it["path"])].concat())
    });
    entries.collect()
}

/// Requires that the trash is as it was `before` a start with a wrong clock, as no time has passed.
pub(crate) fn check_wrong_clock(world: &mut World, before: &BTreeSet<String>) {
    world.events.extend(before.iter().map(|_| "an entry in the trash at a clock jump"));
    if let Some(path) = before.difference(&trash(world)).next() {
        world.violate(RECORDED, format!("{path} has left the trash"));
    }
}

/// Whether a lease's account exists although the cluster does not show the lease.
fn is_unmanaged(world: &World, lease: &Credential) -> bool {
    world.cluster.database.has(&lease.secret) && look_up(world, lease).is_err()
}

pub(super) fn look_up(world: &World, lease: &Credential) -> Result<Value, Error> {
    let (cluster, namespace) = (&world.cluster, lease.origin.namespace);
    let body = json!({"lease_id": lease.response["lease_id"]});
    let lookup = post(format!("{namespace}sys/leases/lookup"), body);
    cluster.send(Some(&cluster.bench.root_token), &lookup)
}

fn path(write: &Write) -> String {
    format!("{}kv/{}", write.namespace, write.name)
}
