//! The removals of access that a restore has undone, and that an operator may repeat.
//!
//! A restore is often meant to undo a deletion, so it repeats none by itself. Each becomes an *offer*:
//! a finding whose lost row stays stored. Accepting it queues that row again, for the hooks that
//! remove access. Acknowledging the report ends all offers.

use conclave_barrier::Transaction;
use conclave_kernel::errors::{from_barrier, from_ledger};
use conclave_kernel::internal::lineage::Lineage;
use conclave_kernel::transaction::{aside, has_children, update};
use conclave_kernel::{Error, Kernel, rows};
use conclave_mount::internal::{CHANGED_PASSWORD, REPLACED_CREDENTIAL, RESTRICTION};
use conclave_mount::repair::{ACCESS, Finding};
use conclave_routes::lost_writes::{RepeatRequest, Repeated};
use prost::Message;

use crate::findings::{self, StoredFinding};
use crate::journal;
use crate::layout::{Branch, OFFERS, Part, cluster};
use crate::phase::Phase;
use crate::upload::queue_last;

/// The offers of one lost row. Tags are never reused.
#[derive(Clone, PartialEq, Message)]
struct Offers {
    #[prost(enumeration = "Phase", tag = "1")]
    phase: i32,
    #[prost(message, repeated, tag = "2")]
    all: Vec<Offer>,
}

#[derive(Clone, PartialEq, Message)]
struct Offer {
    #[prost(string, tag = "1")]
    finding_id: String,
    /// The path of its namespace.
    #[prost(string, tag = "2")]
    namespace: String,
    #[prost(string, tag = "3")]
    object: String,
    /// Whether an operator has accepted it, so that its row is queued.
    #[prost(bool, tag = "4")]
    is_chosen: bool,
}

impl Offer {
    fn is_below(&self, path: &str) -> bool {
        let own = [&*self.namespace, &self.object].concat();
        let rest = own.strip_prefix(path.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', ' ']))
    }
}

/// Whether a hook's finding is about removed access, rather than about something that it has kept.
pub(crate) fn is_removal(finding: &Finding) -> bool {
    matches!(&*finding.kind, ACCESS | RESTRICTION | CHANGED_PASSWORD | REPLACED_CREDENTIAL)
}

/// Returns the revision of the rows that the last restore installed, while the journal shows what
/// has changed since. In the scratch cluster of a restore, that is the backup's last revision.
pub(crate) fn restored_revision(tx: &Transaction) -> Result<Option<u64>, Error> {
    let view = &**tx.view();
    let began = match Lineage::offered_since(view)? {
        None => view.recovery().map_err(from_ledger)?,
        restore => restore,
    };
    Ok(journal::unexpired(began, view).map(|next| next - 1))
}

/// Lists the objects of a row whose removal an operator has chosen to repeat.
pub(crate) fn chosen(
    tx: &mut Transaction,
    part: &Part,
    row_id: &str,
) -> Result<Vec<String>, Error> {
    let offers = rows::read::<Offers>(tx, &part.offers(row_id))?.unwrap_or_default();
    Ok(offers.all.into_iter().filter(|it| it.is_chosen).map(|it| it.object).collect())
}

/// Updates a row's offers after its hooks have run: removes the chosen ones, and adds `offered`.
pub(crate) fn record(
    tx: &mut Transaction,
    part: &Part,
    row_id: &str,
    phase: Phase,
    offered: &[StoredFinding],
) -> Result<(), Error> {
    let row = part.offers(row_id);
    let stored = rows::read::<Offers>(tx, &row)?;
    if stored.is_none() && offered.is_empty() {
        return Ok(());
    }
    let (done, mut all): (Vec<_>, _) =
        stored.unwrap_or_default().all.into_iter().partition(|it| it.is_chosen);
    for offer in done {
        findings::take(tx, &offer.finding_id)?;
    }
    for finding in offered {
        if all.iter().all(|it| it.finding_id != finding.id) {
            finding.store(tx)?;
            let StoredFinding { id, namespace, object, .. } = finding.clone();
            all.push(Offer { finding_id: id, namespace, object, is_chosen: false });
        }
    }
    match all.is_empty() {
        true => tx.delete(&row).map_err(from_barrier),
        false => rows::write(tx, &row, &Offers { phase: phase as i32, all }),
    }
}

/// Accepts all offers except those at or below the paths `except`. Returns how many it has queued.
///
/// # Errors
/// `InvalidRequest` if one of the paths has no offer.
pub async fn order_all(kernel: &Kernel, except: &[String]) -> Result<u64, Error> {
    let mut request = RepeatRequest { except: Some(except.to_vec()), ..RepeatRequest::default() };
    let mut total = 0;
    loop {
        let Repeated { queued, next } =
            update(&kernel.barrier, |tx, _| order(kernel, tx, &request)).await?;
        (total, request.after) = (total + queued, next);
        if request.after.is_none() {
            return Ok(total);
        }
    }
}

/// Accepts one batch of the offers that `request` selects, and queues their rows.
pub(crate) fn order(
    kernel: &Kernel,
    tx: &mut Transaction,
    request: &RepeatRequest,
) -> Result<Repeated, Error> {
    let [paths, except] = [&request.paths, &request.except].map(|it| it.as_deref().unwrap_or(&[]));
    let (after, reader) =
        (request.after.as_deref().unwrap_or_default(), aside(&kernel.barrier, tx));
    let open = load_open(reader)?;
    let has_offer =
        |path: &&String| open.iter().flat_map(|it| &it.2.all).any(|it| it.is_below(path));
    if let Some(path) = paths.iter().chain(except).find(|it| after.is_empty() && !has_offer(it)) {
        return Err(Error::invalid(format!(
            "no undone removal is at or below {path:?}; use the paths of the findings, with their \
             namespace. Nothing was changed"
        )));
    }
    if !open.is_empty() && restored_revision(tx)?.is_none() {
        return Err(Error::invalid(
            "removals can be repeated for 90 days after a restore; delete or revoke each object",
        ));
    }
    let is_excepted = |offer: &Offer| except.iter().any(|path| offer.is_below(path));
    let is_wanted = |offer: &Offer| paths.is_empty() || paths.iter().any(|it| offer.is_below(it));
    let (mut repeated, mut batch_rows) = (Repeated::default(), 0);
    for (branch, name, seen) in open {
        let position = format!("{branch}/{name}");
        if position.as_str() <= after
            || !seen.all.iter().any(|it| is_wanted(it) && !is_excepted(it))
        {
            continue;
        }
        let (part, row_id) = Part::of_entry(&branch, &name)?;
        let Some(mut offers) = rows::read::<Offers>(tx, &part.offers(row_id))? else { continue };
        // Only the hooks of the mount and namespace tables can apply a part of a row.
        let is_divisible = offers.phase() == Phase::Tables;
        if !is_divisible && offers.all.iter().any(is_excepted) {
            continue;
        }
        for offer in offers.all.iter_mut().filter(|it| !it.is_chosen) {
            offer.is_chosen = !is_divisible || is_wanted(offer) && !is_excepted(offer);
            repeated.queued += u64::from(offer.is_chosen);
        }
        rows::write(tx, &part.offers(row_id), &offers)?;
        rows::write(tx, &part.queued(offers.phase, row_id), &0_u64)?;
        queue_last(tx, &branch)?;
        batch_rows += 1;
        if batch_rows == BATCH_ROWS {
            repeated.next = Some(position);
            break;
        }
    }
    Ok(repeated)
}

/// Counts the offers that an operator has neither accepted nor acknowledged.
pub(crate) fn count(tx: Transaction) -> Result<u64, Error> {
    let open = load_open(tx)?;
    Ok(open.iter().flat_map(|it| &it.2.all).filter(|it| !it.is_chosen).count() as u64)
}

/// Loads the offers of all unacknowledged restores, each with its branch and its name, in that order.
fn load_open(mut tx: Transaction) -> Result<Vec<(String, String, Offers)>, Error> {
    let mut open = Vec::new();
    for (branch, _) in Branch::of_restores(&mut tx)?.into_iter().filter(|it| !it.1.is_released()) {
        let names =
            tx.list(&cluster(&[OFFERS, &branch]), None, usize::MAX).map_err(from_barrier)?;
        for name in names.names {
            let offers = rows::read(&mut tx, &cluster(&[OFFERS, &branch, &name]))?;
            open.extend(offers.map(|offers| (branch.clone(), name, offers)));
        }
    }
    open.sort_by_cached_key(|(branch, name, _)| format!("{branch}/{name}"));
    Ok(open)
}

/// Ends the offers of all restores so far, and lets the nodes delete the replaced states.
pub(crate) fn release(tx: &mut Transaction) -> Result<(), Error> {
    for (name, mut branch) in Branch::of_restores(tx)? {
        if let Some(replaced) = branch.replaced.as_mut().filter(|it| !it.is_released) {
            replaced.is_released = true;
            rows::write(tx, &Branch::row(&name), &branch)?;
        }
    }
    Ok(())
}

/// Closes one batch of the offers that have ended, and returns whether there was one. Accepted
/// offers are applied first.
pub(crate) async fn close_released(kernel: &Kernel) -> Result<bool, Error> {
    let mut tx = kernel.transaction();
    if !has_children(&mut tx, &cluster(&[OFFERS]))? {
        return Ok(false);
    }
    for (branch, _) in Branch::of_restores(&mut tx)?.into_iter().filter(|it| it.1.is_released()) {
        let names = tx.scan(&cluster(&[OFFERS, &branch]), BATCH_ROWS).map_err(from_barrier)?.names;
        if names.is_empty() || has_children(&mut tx, &cluster(&["queue", &branch]))? {
            continue;
        }
        drop(tx);
        let close = |tx: &mut Transaction, name: &String| {
            let row = cluster(&[OFFERS, &branch, name]);
            for offer in rows::read::<Offers>(tx, &row)?.unwrap_or_default().all {
                findings::take(tx, &offer.finding_id)?.map(|it| it.decline(tx)).transpose()?;
            }
            tx.delete(&row).map_err(from_barrier)
        };
        update(&kernel.barrier, |tx, _| names.iter().try_for_each(|name| close(tx, name))).await?;
        return Ok(true);
    }
    Ok(false)
}

/// The most rows whose offers one log entry changes.
const BATCH_ROWS: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_is_stable() {
        let [finding_id, namespace, object] = ["i", "n", "o"].map(String::from);
        let all = vec![Offer { finding_id, namespace, object, is_chosen: true }];
        let encoded = Offers { phase: Phase::Tables as i32, all }.encode_to_vec();
        assert_eq!(hex::encode(encoded), "0806120b0a016912016e1a016f2001");
    }
}
