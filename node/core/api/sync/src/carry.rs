//! Prepares the syncs of a backup for a restore in place.
//!
//! The replaced state's records show what each destination has. They replace the backup's, and each
//! name that the backup would move back gets a hold. A region that cannot be compared is left to its
//! lane, which holds whatever the platform does not prove to be unchanged.

use std::collections::{BTreeMap, BTreeSet};

use conclave_barrier::NamespaceId;
use conclave_kernel::transaction::{ROWS_MAX, update};
use conclave_kernel::{Error, Kernel};
use conclave_routes::sync::Status;
use conclave_sync_state::internal::{Hold, Review};
use conclave_sync_state::{Deletion, Destination, DestinationId, store};

use crate::holds;
use crate::region::Region;
use crate::setup::{self, Setup};

/// Stores in `restored` what the destinations have received from `replaced`, and holds the copies
/// that are newer. Returns warnings that name them.
///
/// # Errors
/// The backup's list of namespaces with syncs cannot be read.
pub async fn carry(replaced: &Kernel, restored: &Kernel) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    let known = destinations(restored)?;
    for ((namespace, id), path) in &known {
        let name = describe(id, path);
        match carry_destination(replaced, restored, *namespace, id).await {
            Ok(found) => warnings.extend(found.warnings(&name, id)),
            // Damage in the replaced state is a reason to restore.
            Err(error) => warnings.push(format!(
                "{name} holds every item that may have a newer copy, because the replaced state \
                 does not show what it has: {}",
                error.message
            )),
        }
    }
    for ((namespace, id), path) in destinations(replaced).unwrap_or_default() {
        if known.contains_key(&(namespace, id.clone())) {
            continue;
        }
        let copies =
            setup::newest(replaced, namespace).and_then(|mut tx| store::copies(&mut tx, &id));
        let names = BTreeSet::from_iter(copies.unwrap_or_default().into_iter().map(|it| it.name));
        if !names.is_empty() {
            warnings.push(format!(
                "the backup lacks {}; its copies ({}) stay, and are no longer updated: {}",
                describe(&id, &path),
                names.len(),
                holds::first_names(&names)
            ));
        }
    }
    Ok(warnings)
}

/// Lists the destinations of all open namespaces, each with its namespace's path.
fn destinations(kernel: &Kernel) -> Result<BTreeMap<(NamespaceId, DestinationId), String>, Error> {
    let mut found = BTreeMap::new();
    for (namespace, _) in store::announcements(&mut kernel.transaction())? {
        let Ok(mut tx) = setup::newest(kernel, namespace) else { continue };
        let Ok(record) = setup::namespace_of(kernel, &mut tx) else { continue };
        let all = store::destinations(&mut tx).unwrap_or_default().into_iter();
        found.extend(all.map(|it| ((namespace, it.id), record.path.clone())));
    }
    Ok(found)
}

fn describe(id: &DestinationId, namespace: &str) -> String {
    match namespace {
        "" => format!("sync destination {id}"),
        _ => format!("sync destination {id} in namespace {namespace}"),
    }
}

async fn carry_destination(
    replaced: &Kernel,
    restored: &Kernel,
    namespace: NamespaceId,
    id: &DestinationId,
) -> Result<Found, Error> {
    let load = |kernel: &Kernel| Setup::load(kernel, &mut setup::newest(kernel, namespace)?, id);
    let mut found = Found::default();
    let Some(mut after) =
        load(restored)?.filter(|it| it.destination.deletion() != Deletion::Abandon)
    else {
        return Ok(found);
    };
    let before = load(replaced)?.filter(|it| it.address == after.address);
    let before =
        before.ok_or_else(|| Error::invalid("it has no such destination at this address"))?;
    // The digests of the backup's values can then be compared with the replaced state's records.
    after.settings_hash = before.settings_hash;
    let regions = |kernel: &Kernel, destination: &Destination| {
        store::regions(&mut setup::newest(kernel, namespace)?, destination)
    };
    let all = [regions(replaced, &before.destination)?, regions(restored, &after.destination)?];
    for region in BTreeSet::from_iter(all.concat()) {
        let before = Region::read(replaced, &before, &region).await?;
        if !before.holds.is_surveyed {
            return Err(Error::invalid("it has not run since an earlier restore or promotion"));
        }
        let after = Region::read(restored, &after, &region).await?;
        carry_region(&before, &after, &region, &mut found).await?;
    }
    Ok(found)
}

/// Stores the records and holds of one region, and then its review for the next epoch.
async fn carry_region(
    before: &Region<'_>,
    after: &Region<'_>,
    region: &str,
    found: &mut Found,
) -> Result<(), Error> {
    let names = [before, after]
        .into_iter()
        .flat_map(|side| side.items.keys().chain(side.holds.rows().keys()))
        .chain(after.inventory.names().keys());
    let names = BTreeSet::from_iter(names);
    let mut changes = Vec::new();
    for name in names {
        let (item, (hold, status)) = (before.items.get(name), compare(before, after, name));
        match status {
            Some(Status::Orphaned) => found.orphaned.insert(name.clone()),
            Some(_) => found.held.insert(name.clone()),
            None => false,
        };
        if item != after.items.get(name) || hold.as_ref() != after.holds.rows().get(name) {
            changes.push((name.as_str(), item, hold));
        }
    }
    let (kernel, setup) = (after.reader.kernel, after.reader.setup);
    let namespace = setup.namespace.id()?;
    for batch in changes.chunks(ROWS_MAX / 2) {
        update(&kernel.barrier, |tx, _| {
            kernel.enter(tx, namespace)?;
            for (name, item, hold) in batch {
                store::put_item(tx, setup.id(), (region, name), *item)?;
                Hold::put(tx, setup.id(), (region, name), hold.as_ref())?;
            }
            Ok(())
        })
        .await?;
    }
    let Review { epoch, is_exact, is_searched, is_released, .. } = before.holds.review;
    let is_exact = is_exact || is_released;
    let review = Review { epoch: epoch + 1, is_exact, is_searched, ..Review::default() };
    update(&kernel.barrier, |tx, _| {
        kernel.enter(tx, namespace)?;
        review.store(tx, setup.id(), region)
    })
    .await
}

/// Returns the hold that a name needs after the restore, and its status if the hold stands against
/// a change at once.
fn compare(before: &Region<'_>, after: &Region<'_>, name: &str) -> (Option<Hold>, Option<Status>) {
    let item = before.item(name);
    let (had, has_copy) = (before.inventory.holder(&item), holds::has_copy(&item));
    let earlier = before.holds.rows().get(name).filter(|_| !before.holds.review.is_released);
    let copy = match (earlier, had) {
        (Some(earlier), _) if has_copy => earlier.copy.clone(),
        (None, Some(had)) if had.digest == item.digest => had.fingerprint.to_vec(),
        _ => Vec::new(),
    };
    let Some(wanted) = after.inventory.holder(&item) else {
        let is_staying = had.is_some()
            || before.inventory.keeps(&item)
            || before.holds.against(&before.reader, &before.inventory, &item).is_some();
        let is_orphan = has_copy && is_staying && !after.inventory.keeps(&item);
        let hold = match is_orphan {
            true => holds::of_orphan(after.reader.setup, &item),
            false => holds::of_unknown(&item),
        };
        let hold = Hold { copy, is_verified: true, ..hold };
        return (Some(hold), is_orphan.then_some(Status::Orphaned));
    };
    let is_same_source = had.is_some_and(|had| had.fingerprint == wanted.fingerprint);
    let is_unsent = after.items.get(name) == Some(&item) && !after.holds.rows().contains_key(name);
    let is_safe =
        earlier.is_none() && (is_same_source || is_unsent || item.digest == wanted.digest);
    if is_safe || copy == wanted.fingerprint {
        return (None, None);
    }
    let is_verified = !is_same_source || earlier.is_some_and(|it| it.is_verified);
    (Some(Hold { copy, is_verified, ..holds::of_value(&item, wanted) }), Some(Status::Held))
}

/// The names at one destination that wait for a user.
#[derive(Default)]
struct Found {
    held: BTreeSet<String>,
    orphaned: BTreeSet<String>,
}

impl Found {
    fn warnings(&self, destination: &str, id: &DestinationId) -> Vec<String> {
        let held = (
            &self.held,
            "copies that are newer than the backup",
            format!("they are held until `conclave sync reconcile -release-held {id}`"),
        );
        let orphaned = (
            &self.orphaned,
            "copies without a source in the backup",
            format!(
                "they stay until `conclave sync reconcile -delete-orphaned {id}`, and `conclave \
                 sync import` reads them back if the platform allows that"
            ),
        );
        let all = [held, orphaned].into_iter().filter(|(names, ..)| !names.is_empty());
        all.map(|(names, kind, advice)| {
            let (count, names) = (names.len(), holds::first_names(names));
            format!("{destination} has {kind} ({count}): {names}; {advice}")
        })
        .collect()
    }
}
