//! Finds the deleted policies that cannot restrict any token.
//!
//! A rule that only allows still restricts if it takes precedence over another rule. Whether one token
//! has both is unknown, because batch tokens are not stored, so all policies are compared.

use std::collections::{BTreeMap, BTreeSet};

use conclave_barrier::Transaction;
use conclave_kernel::restorable::{self, Guard, Restorable};
use conclave_kernel::transaction::read_each;
use conclave_kernel::{Error, Kernel, policy_store, rows};
use conclave_policy::{Grant, Policy, RuleView};

use super::policy::DeletedPolicy;

/// The most deleted rules that are compared with all others.
const RULES_MAX: usize = 256;

/// The entry IDs of the harmless policies among `guards`.
pub(super) async fn policies(
    kernel: &Kernel,
    tx: &mut Transaction,
    guards: &[Guard],
) -> Result<BTreeSet<String>, Error> {
    let (mut harmless, mut room) = (BTreeMap::new(), RULES_MAX);
    read_each(&kernel.barrier, tx, guards, |tx, guard| {
        if let Some(policy) = deleted(tx, guard)?
            && policy.rules().all(|rule| only_allows(&rule))
            && let Some(left) = room.checked_sub(policy.rules().count())
        {
            room = left;
            harmless
                .insert(guard.entry.id.clone(), Vec::from_iter(policy.rules().map(|it| it.path)));
        }
        Ok(())
    })
    .await?;
    if harmless.is_empty() {
        return Ok(BTreeSet::new());
    }
    let mut compare = |other_id: &str, other: Option<Policy>| {
        for rule in other.iter().flat_map(Policy::rules).filter(|rule| !rule.grant.denies()) {
            harmless.retain(|id, paths| {
                id == other_id || !paths.iter().any(|it| compete(it, &rule.path))
            });
        }
    };
    // The restore may bring these back.
    read_each(&kernel.barrier, tx, guards, |tx, guard| {
        deleted(tx, guard).map(|it| compare(&guard.entry.id, it))
    })
    .await?;
    let names = policy_store::names(tx)?;
    read_each(&kernel.barrier, tx, &names, |tx, name| {
        policy_store::load_parsed(tx, name).map(|it| compare("", it))
    })
    .await?;
    Ok(harmless.into_keys().collect())
}

/// The guard's policy, if the trash still has it.
fn deleted(tx: &mut Transaction, Guard { entry, .. }: &Guard) -> Result<Option<Policy>, Error> {
    if entry.kind != DeletedPolicy::KIND {
        return Ok(None);
    }
    let record = rows::read::<DeletedPolicy>(tx, &restorable::record_row(entry))?;
    Ok(record.and_then(|it| Policy::parse(&entry.name, &it.policy.text).ok()))
}

fn only_allows(rule: &RuleView<'_>) -> bool {
    let mut plain = Grant::default();
    plain.capabilities = rule.grant.capabilities;
    *rule.grant == plain && !plain.denies() && rule.selectors.is_empty()
}

/// Whether one pattern might take precedence over the other. Equal patterns are merged instead.
fn compete(one: &str, other: &str) -> bool {
    // Some paths ignore letter case.
    let is_literal = |byte: u8| byte.is_ascii() && !b"*+{".contains(&byte);
    let pairs = one.trim_matches('/').bytes().zip(other.trim_matches('/').bytes());
    let mut literal = pairs.take_while(|&(a, b)| is_literal(a) && is_literal(b));
    one != other && literal.all(|(a, b)| a.eq_ignore_ascii_case(&b))
}
