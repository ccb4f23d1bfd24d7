//! Derives guards from the versions of policies: a rule that was edited out counts as deleted.
//!
//! A write therefore stores nothing for the trash, and writing the rule again undoes the loss.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_kernel::restorable::{Guard, Lifted};
use conclave_kernel::transaction::{aside, read_each};
use conclave_kernel::trash::Entry;
use conclave_kernel::{Error, policy_store};
use conclave_policy::Policy;
use conclave_policy::overlap::Outline;
use conclave_routes::trash::Kind;

use super::policy::PREFIX;
use super::scope::Scope;
use crate::policy_versions::History;

/// The most bytes of one namespace's policies that are compared. Further edits count as restricting.
const COMPARED_BYTES_MAX: usize = 8 << 20;

/// Returns the time of the earliest deletion that the entry's restore undoes. An earlier edit took
/// effect while the entry existed, so the restore does not change what it allowed.
pub(super) fn absent_since_ms(entry: &Entry) -> u64 {
    entry.deleted_ms.saturating_sub(entry.contents_lead_ms)
}

/// Derives one guard for each policy that has lost rules since the entry or its contents were
/// deleted.
pub(super) async fn guards(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    entry: &Entry,
) -> Result<Vec<Guard>, Error> {
    let tx = &mut aside(&scope.kernel.barrier, tx);
    let (names, mut guards, mut bytes) = (policy_store::names(tx)?, Vec::new(), 0);
    read_each(&scope.kernel.barrier, tx, &names, |tx, name| {
        let lifted = lifted(tx, name, entry, scope.call.now_ms, &mut bytes)?;
        if lifted.as_ref().is_none_or(|it| !it.rules.is_empty()) {
            let mut guard = Guard::default().lifting(lifted);
            (guard.entry.kind, guard.entry.name) =
                (Kind::Policy.name().into(), format!("{PREFIX}{name}"));
            guard.is_edit = true;
            guards.push(guard);
        }
        Ok(())
    })
    .await?;
    Ok(guards)
}

/// Collects the rules that one policy had when the entry or its contents were deleted, and no
/// longer has. Returns `None` if a version is gone or does not parse, or if the compared text,
/// which `bytes` counts, exceeds its limit.
fn lifted(
    tx: &mut Transaction,
    name: &str,
    entry: &Entry,
    now_ms: u64,
    bytes: &mut usize,
) -> Result<Option<Lifted>, Error> {
    let mut lifted = Lifted::default();
    let Some((record, history)) = History::load(tx, name)? else { return Ok(Some(lifted)) };
    let numbers = history.replaced_during(absent_since_ms(entry), entry.deleted_ms);
    let Some(numbers) = numbers else { return Ok(None) };
    let has_expired = (1..=now_ms).contains(&record.expires_ms);
    for number in numbers {
        let Some(text) = history.text(tx, &record, number)? else { return Ok(None) };
        if text == record.text && !has_expired {
            continue;
        }
        *bytes += text.len() + record.text.len();
        let parse =
            |text| (*bytes <= COMPARED_BYTES_MAX).then(|| Policy::parse(name, text).ok())?;
        let Some((old, new)) = parse(&text).zip(parse(&record.text)) else { return Ok(None) };
        lifted.rules.extend(lost_rules(&old, (!has_expired).then_some(&new)));
    }
    Ok(Some(lifted))
}

/// Returns the rules of `old` that `new` has lost. A rule counts as kept if `new` has one for the
/// same path that lasts as long, and that denies it or has the same restrictions, whatever its
/// capabilities.
pub(super) fn lost_rules(old: &Policy, new: Option<&Policy>) -> Vec<Outline> {
    let mut by_path = BTreeMap::<_, Vec<_>>::new();
    for rule in new.into_iter().flat_map(Policy::rules) {
        by_path.entry(rule.path.clone()).or_default().push(rule);
    }
    let lost = old.rules().filter(|rule| {
        let (mut grant, restricts) = (rule.grant.clone(), Outline::of(rule).restricts);
        !by_path.get(&rule.path).into_iter().flatten().any(|now| {
            if !rule.grant.denies() && rule.grant.capabilities.grants_any() {
                grant.capabilities = now.grant.capabilities;
            }
            let lasts = now.expires_ms.unwrap_or(u64::MAX) >= rule.expires_ms.unwrap_or(u64::MAX);
            lasts && (!restricts || now.grant.denies() || *now.grant == grant)
        })
    });
    lost.map(|rule| Outline::of(&rule)).collect()
}
