//! Backups, promotions and wrong clocks: whatever moves the cluster through time.

use conclave_barrier::ledger::LedgerError;
use conclave_core::history::Flush;
use conclave_kernel::testing::finish;
use serde_json::{Value, json};

use super::{credentials, operations, trash};
use crate::model::cluster::{DAY_MS, delete, items, post};
use crate::model::properties::{blocks, losses, repair, revocations};
use crate::model::timeline::Checkpoint;
use crate::model::world::World;

const LOST_WRITES: &str = "sys/storage/raft/region/lost-writes";

pub(super) fn back_up(world: &mut World) -> Option<()> {
    let backup = (world.cluster.back_up(), Checkpoint::new(world));
    world.past.backups.insert(world.dice.roll(), backup);
    Some(())
}

/// Restores a backup, unless a promotion awaits its repair, which a restore would prevent.
pub(super) fn restore(world: &mut World) -> Option<()> {
    let id = world.dice.among(world.past.backups.keys().copied())?;
    let (backup, checkpoint) =
        world.past.old.is_none().then(|| world.past.backups.remove(&id))??;
    // Few cases would otherwise have a lease to lose.
    if world.dice.one_in(3) {
        credentials::create_lease(world);
    }
    // A replica that was cut off catches up.
    world.past.replica = None;
    world.cluster.flush(Flush::Now);
    if world.dice.one_in(4) {
        world.note("the leader is killed before the commit");
        world.cluster.bench.preview_restore(&backup.state, &[("repeat_removals", "true")]).unwrap();
        world.cluster.restart();
        revocations::check(world);
    }
    let lost = checkpoint.rewind(world);
    let repeats_at_once = world.dice.one_in(3);
    let query = [("repeat_removals", if repeats_at_once { "true" } else { "false" })];
    let outcome = world.cluster.bench.restore_with(backup.state, &query).unwrap();
    world.note(&format!("the restore with {query:?} warns of {}", outcome["warnings"]));
    if world.dice.one_in(2) {
        world.note("the leader is killed after the commit");
        world.cluster.restart();
    }
    world.cluster.bench.maintain(1);
    blocks::after_repair(world, &lost);
    let undone = revocations::undone(world, &lost.revocations);
    world.events.extend(lost.revocations.iter().map(|_| "a revocation since a restored backup"));
    world.events.extend(lost.writes.iter().map(|_| "a write since a restored backup"));
    world.events.extend(lost.leases.iter().map(|_| "a lease since a restored backup"));
    if !repeats_at_once && world.dice.one_in(2) {
        repeat_removals(world);
    }
    let report = latest_findings(world)?;
    revocations::check_repair(world, &lost, &undone, &report);
    losses::check_repair(world, &lost, &report);
    // An unacknowledged report must outlive the next restore.
    if world.dice.one_in(2) {
        world.operate(delete(LOST_WRITES));
    }
    revocations::check(world)
}

/// Accepts the offers of a restore, and kills the leader while it applies them.
fn repeat_removals(world: &mut World) {
    let before = repair::Access::probe(world);
    world.note("the removals are repeated");
    world.operate(post(format!("{LOST_WRITES}/repeat"), json!({})));
    finish(world.cluster.bench.core.repair_lost_writes()).unwrap();
    world.cluster.restart();
    world.cluster.bench.lost_writes();
    before.check_after_repair(world);
}

/// Reads the report, without the findings of earlier epochs, which could pass for this one's.
fn latest_findings(world: &mut World) -> Option<Value> {
    let mut report = world.cluster.inspect(&format!("{LOST_WRITES}?limit=1000"))?;
    let epoch = world.cluster.bench.transaction().view().epoch();
    report["findings"].as_array_mut()?.retain(|it| it["epoch"] == epoch);
    for it in items(&report["findings"]) {
        let fields = ["status", "namespace", "object", "consequence"];
        world.note(&fields.map(|field| it[field].to_string()).join(" "));
    }
    Some(report)
}

/// Cuts a replica off. The steps up to its promotion write to the old side of the fork.
pub(super) fn fork(world: &mut World) -> Option<()> {
    (world.past.replica.is_none() && world.past.old.is_none()).then_some(())?;
    world.past.replica = Some((world.cluster.freeze(), Checkpoint::new(world)));
    Some(())
}

/// Stops the cluster, and continues the case on the replica.
pub(super) fn promote(world: &mut World) -> Option<()> {
    let (replica, checkpoint) = world.past.replica.take()?;
    let lost = checkpoint.rewind(world);
    // The record can go back only to its own past.
    world.past.backups.retain(|_, (backup, _)| backup.revision <= replica.bench.ledger.revision());
    let promoted = replica.promote(&world.cluster);
    world.past.old = Some((std::mem::replace(&mut world.cluster, promoted), lost));
    revocations::check(world)
}

/// Lets a node of the old cluster return. If the repair cannot finish, a later step repeats it.
pub(super) fn repair(world: &mut World) -> Option<()> {
    let (old, lost) = world.past.old.take()?;
    let before = repair::Access::probe(world);
    let undone = revocations::undone(world, &lost.revocations);
    world.cluster.bench.repair_from(&old.bench);
    // The repair waits for the revocations of leases.
    world.cluster.bench.tend();
    world.cluster.bench.lost_writes();
    before.check_after_repair(world);
    let report = latest_findings(world)?;
    if report["complete"] != true {
        world.note(&format!("the report is incomplete: {}", report["incomplete"]));
        world.past.old = Some((old, lost));
        return None;
    }
    revocations::check_repair(world, &lost, &undone, &report);
    losses::check_repair(world, &lost, &report);
    blocks::after_repair(world, &lost);
    world.operate(delete(LOST_WRITES));
    revocations::check(world)
}

/// Starts the node once with a clock that is ahead, and then with the right one.
pub(super) fn start_with_wrong_clock(world: &mut World) -> Option<()> {
    let ahead_ms = world.dice.pick(&[DAY_MS / 12, 365 * DAY_MS, 365 * DAY_MS]).cast_signed();
    if losses::trash(world).is_empty() {
        trash::delete_object(world);
    }
    let before = losses::trash(world);
    world.note(&format!("the clock is {} h ahead", ahead_ms / 3_600_000));
    world.cluster.flush(Flush::Last);
    world.cluster.bench.step_wall_clock_ms(ahead_ms);
    world.cluster.restart();
    world.cluster.maintain();
    // The cluster time stays ahead of the corrected clock.
    world.cluster.bench.step_wall_clock_ms(-ahead_ms);
    operations::restart(world);
    world.cluster.maintain();
    losses::check_wrong_clock(world, &before);
    if world.dice.one_in(2) {
        set_time_back(world);
    }
    revocations::check(world)
}

/// Sets the running node's wall clock two hours back or forward.
pub(super) fn step_clock(world: &mut World) -> Option<()> {
    let hours = world.dice.pick(&[-2, 2]);
    world.note(&format!("by {hours} h"));
    world.cluster.bench.step_wall_clock_ms(hours * 3_600_000);
    revocations::check(world)
}

/// Ends a clock hold, even if the wall clock has been corrected since.
pub(super) fn confirm_time(world: &mut World) -> Option<()> {
    world.operate(post("sys/clock/confirm", json!({"force": true})))?;
    world.cluster.maintain();
    revocations::check(world)
}

/// Sets the cluster time back. In half of the cases, the leader fails before it has finished.
pub(super) fn set_time_back(world: &mut World) -> Option<()> {
    // The two sides of a fork share one time in this model.
    (world.past.replica.is_none() && world.past.old.is_none()).then_some(())?;
    (world.cluster.clock_lag_ms() > 0).then_some(())?;
    let (before, fails) = (losses::trash(world), world.dice.one_in(2));
    let (ledger, mut commits) = (world.cluster.bench.ledger.clone(), world.dice.pick(&[1, 2, 3]));
    world.cluster.bench.before_commit(move || {
        commits -= 1;
        if fails && commits == 0 {
            ledger.faults.lock().unwrap().commit = Some(LedgerError::NotLeader);
        }
    });
    let done = world.operate(post("sys/clock/set-back", json!({})));
    world.cluster.bench.clear_before_commit();
    world.cluster.bench.ledger.faults.lock().unwrap().commit = None;
    if done?["data"]["finished"] == false {
        world.events.push("a failover during a set-back");
        operations::restart(world);
    }
    world.cluster.maintain();
    losses::check_wrong_clock(world, &before);
    revocations::check(world)
}
