//! A leak report lists every copy of a leaked value, also those that a sync has made.

use serde_json::Value;

use super::leak;
use crate::model::actions::sync;
use crate::model::cluster::{items, post, text};
use crate::model::destination::{DESTINATION, Delivery};
use crate::model::timeline::covers;
use crate::model::world::World;

const LISTED: &str = "every copy of a leaked value is listed";

/// Requests a report, and compares it with the secrets and the destinations. A synced copy is
/// listed by the row of its secret, because rotating the secret replaces the copy. If a restore has
/// discarded its write, a task of its destination names it.
pub(crate) fn check(world: &mut World) -> Option<()> {
    sync::run(world);
    let subject = leak::choose_subject(world)?;
    let (base, (body, leaked)) = (subject.origin.namespace, leak::identify(world, &subject));
    let report = world.operate(post(format!("{base}sys/access/leak/report"), body))?["data"].take();
    let reasons = Vec::from_iter(items(&report["unknown"]).map(|it| it["reason"].to_string()));
    world.note(&format!("unknown: {}", reasons.join(", ")));
    // Every other reason admits that the history lacks records.
    reasons.iter().all(|it| it.contains("changed_")).then_some(())?;

    let all = world.record.descendants(&leaked, |_| true);
    let seen = world.record.seen_by(&all);
    let mut authors = world.record.acknowledged.authors.values().flatten();
    if authors.any(|id| all.iter().any(|it| it.id == *id)) {
        world.events.push("a leak that added a sync source");
    }
    for Delivery { namespace, name, passwords } in world.cluster.receivers.copies() {
        let path = format!("{namespace}kv/{name}");
        let Some(path) = path.strip_prefix(base) else { continue };
        if passwords.iter().any(|it| seen.contains(it)) {
            world.events.push("a leaked value at a destination");
            let rows = &report["secrets"];
            let is_row = |it: &Value| text(&it["path"]).replace("-moved", "") == path;
            let is_task = |it: &Value| {
                [base, text(&it["path"])].concat() == [namespace, DESTINATION].concat()
                    && text(&it["action"]).contains(&format!("{name:?}"))
            };
            if items(rows).any(is_row) {
                continue;
            }
            if world.record.newer_copies.contains_key(&(namespace, name.clone()))
                && items(&report["manual"]).any(is_task)
            {
                world.events.push("a leaked value that only a destination has");
            } else {
                world.violate(LISTED, format!("{path} has a synced one, and `secrets` is {rows}"));
            }
        }
    }
    leak::check_secrets(world, LISTED, &all, base, &report);
    Some(())
}

/// Records a delivery as a read by the token that added its source, if it has only one source.
pub(crate) fn record_delivery(world: &mut World, delivery: &Delivery) {
    let mut sources = sync::sources(world, delivery.namespace);
    sources.retain(|path| covers(path, &delivery.name));
    if let [path] = sources[..]
        && let Some(&Some(id)) = world.record.acknowledged.authors.get(&(delivery.namespace, path))
    {
        world.record.seen.extend(delivery.passwords.iter().map(|it| (id, it.clone())));
    }
}
