//! Checks one complete path against the constraints of its CAs.

use super::{Budget, Fault, Link, Options, Refusal, describe, rules};
use crate::policies::{Extensions, Policies};
use crate::{ConstraintFault, ServerConstraints, name_constraints, oid};

/// Checks a path from the leaf to the anchor. **The leaf must have passed its own checks, and each
/// certificate must be signed by the next.**
pub(super) fn check(
    chain: &[&Link<'_>],
    options: &Options,
    now: u64,
    budget: &mut Budget,
) -> Result<(), Refusal> {
    if !budget.add_cost(cost(chain)) {
        return Err(chain[0].refuse(Fault::TooComplex));
    }
    let anchor = chain.len() - 1;
    for (index, ca) in chain.iter().enumerate().skip(1) {
        ca.check_dates(now)
            .and_then(|()| ca.check_as_issuer(index == anchor, options))
            .map_err(|fault| ca.refuse(fault))?;
    }
    let counts = |ca: &Link<'_>| options.counts_rollovers || !ca.is_self_issued(options);
    if let Some((ca, limit)) = rules::exceeded_path_length(chain[1..].iter().copied(), 0, counts) {
        return Err(ca.refuse(Fault::PathLength(limit)));
    }
    for (index, ca) in chain.iter().enumerate().skip(1) {
        match options.constrains_names_as_go {
            true => check_names_as_go(ca, &chain[..index], budget)?,
            false => check_names(ca, &chain[..index], options)?,
        }
    }
    check_policies(&chain[..anchor], options)
}

/// Estimates the bytes that the checks parse and compare.
fn cost(chain: &[&Link<'_>]) -> usize {
    let bytes: usize = chain.iter().map(|link| link.der().len()).sum();
    let constraints = chain.iter().filter_map(|ca| ca.value(oid::NAME_CONSTRAINTS));
    let subtrees: usize = constraints.map(|value| 1 + value.len() / 16).sum();
    (subtrees + 16).saturating_mul(bytes)
}

fn check_names(ca: &Link<'_>, below: &[&Link<'_>], options: &Options) -> Result<(), Refusal> {
    let Some(constraints) = ca.value(oid::NAME_CONSTRAINTS) else { return Ok(()) };
    for (index, link) in below.iter().enumerate() {
        // A CA's certificate for its own new key is exempt.
        if index == 0 || !link.is_self_issued(options) {
            let alt_names = link.value(oid::SUBJECT_ALT_NAME);
            name_constraints::check(ca.subject(), constraints, link.subject(), alt_names, false)
                .map_err(|error| link.refuse(Fault::NameConstraint(error.to_string())))?;
        }
    }
    Ok(())
}

fn check_names_as_go(
    ca: &Link<'_>,
    below: &[&Link<'_>],
    budget: &mut Budget,
) -> Result<(), Refusal> {
    let id = oid::NAME_CONSTRAINTS;
    let Some(extension) = ca.extension(id) else { return Ok(()) };
    let constraints = ServerConstraints::parse(extension.value, extension.critical);
    let constraints = constraints.map_err(|fault| match fault {
        ConstraintFault::Unsupported => ca.refuse(Fault::UnknownExtension(id.to_string())),
        ConstraintFault::Malformed => ca.refuse(Fault::MalformedExtension(id)),
    })?;
    for link in below {
        budget.name_comparisons += link.alt_names().len() * constraints.count();
        if budget.name_comparisons > name_constraints::COMPARISONS_MAX {
            return Err(link.refuse(Fault::TooComplex));
        }
        if link.value(oid::SUBJECT_ALT_NAME).is_some_and(|names| !constraints.permit(names)) {
            let cause = format!("it is outside the name constraints of {}", describe(ca.subject()));
            return Err(link.refuse(Fault::NameConstraint(cause)));
        }
    }
    Ok(())
}

/// Processes the policies of a path without its anchor, whose own policy constraints do not apply.
fn check_policies(path: &[&Link<'_>], options: &Options) -> Result<(), Refusal> {
    let mut policies = Policies::default();
    for (index, &link) in path.iter().enumerate().rev() {
        let refuse = |cause| link.refuse(Fault::Policy(cause));
        let is_rollover = index > 0 && link.is_self_issued(options);
        policies.add(link, is_rollover).map_err(refuse)?;
        match index {
            0 => policies.finish(link).map_err(refuse)?,
            _ => policies.descend(link, is_rollover).map_err(refuse)?,
        }
    }
    Ok(())
}
