//! Compares a person's access before and after they get roles.
//!
//! Only the most specific rule decides a request. So a new role can lift a restriction or take
//! access away, which are conflicts, or be overridden itself, which is a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_kernel::policy_store::{self, DEFAULT_POLICY};
use conclave_kernel::{Error, identity};
use conclave_policy::Capability::{self, List, Scan, Subscribe, Sudo};
use conclave_policy::internal::{Example, Rule, Shift, example_paths};
use conclave_policy::overlap::OTHER_NAME;
use conclave_policy::{AccessRequest, Acl, IdentityView, MergedRule, ROOT_POLICY};
use conclave_ports::yield_once;

use super::directory::Directory;
use super::person::Person;
use crate::role::Role;

pub(super) type Policies = BTreeSet<String>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Finding {
    Lifts,
    Loses,
    TooLarge,
    LosesSettings,
    Overridden,
    RestrictionOverridden,
}

impl Finding {
    pub(super) fn is_conflict(self) -> bool {
        self <= Self::TooLarge
    }
}

/// Compares the person's access before and after they get new roles, and describes the first
/// finding of each kind. `logins` has the policies that each of the person's logins keeps, and
/// `roles` has the policies of each new role.
pub(super) async fn compare(
    directory: &Directory<'_>,
    person: &Person,
    logins: &BTreeSet<Policies>,
    roles: &[Policies],
) -> Result<BTreeMap<Finding, String>, Error> {
    let (added, mut parsed) =
        (Policies::from_iter(roles.iter().flatten().cloned()), BTreeMap::new());
    for name in logins.iter().flatten().chain(&added) {
        if name != ROOT_POLICY && !parsed.contains_key(name) {
            let policy = policy_store::load_parsed(&mut directory.begin()?, name)?;
            parsed.insert(name.clone(), policy.map(Arc::new));
            yield_once().await;
        }
    }
    let view = identity_of(directory, person)?;
    let compile = |names: &Policies| {
        let policies = Vec::from_iter(names.iter().filter_map(|name| parsed.get(name)?.clone()));
        Acl::compile(&policies, Some(&view), directory.now_ms)
    };
    let (mut findings, mut pairs, none) = (BTreeMap::new(), 0, Policies::new());
    for kept in logins {
        let (after, new) = (compile(&(kept | &added)), compile(&added));
        pairs += new.rules().len() * after.rules().len();
        let paths = if pairs > PAIRS_MAX { None } else { paths(&new, &after).await };
        let Some(paths) = paths else {
            findings
                .insert(Finding::TooLarge, "the policies have too many rules to compare".into());
            break;
        };
        // New roles can also conflict with each other.
        for role in [&none].into_iter().chain(roles) {
            let (before, alone) = (compile(&(kept | role)), compile(role));
            for path in &paths {
                for capability in Example::CAPABILITIES {
                    let request = AccessRequest::new(path, capability);
                    let found =
                        [conflict(&before, &after, &request), overridden(&alone, &after, &request)];
                    for (finding, text) in found.into_iter().flatten() {
                        findings.entry(finding).or_insert(text);
                    }
                }
                yield_once().await;
            }
        }
    }
    Ok(findings)
}

fn identity_of(directory: &Directory<'_>, person: &Person) -> Result<IdentityView, Error> {
    let mut found = None;
    if !person.entity.id.is_empty() {
        found = identity::resolve(&mut directory.begin()?, &person.entity.id)?;
    }
    let (id, name) = (OTHER_NAME.into(), person.name().into());
    Ok(found.map_or_else(|| IdentityView { id, name, ..IdentityView::default() }, |it| it.view))
}

/// Returns example paths for each overlap between a rule of `new` and a rule of `all`, on which the
/// ACLs are then compared. Returns `None` if there are too many.
async fn paths(new: &Acl, all: &Acl) -> Option<BTreeSet<String>> {
    let (others, mut paths) =
        (Vec::from_iter(all.rules().iter().map(Rule::of_merged)), BTreeSet::new());
    for rule in new.rules().iter().map(Rule::of_merged) {
        paths.extend(others.iter().flat_map(|other| example_paths(&rule, other)));
        if paths.len() > PATHS_MAX {
            return None;
        }
        yield_once().await;
    }
    Some(paths)
}

fn conflict(before: &Acl, after: &Acl, request: &AccessRequest<'_>) -> Option<(Finding, String)> {
    let rule = after.deciding_rule(request.path, request.capability)?;
    let (finding, effect) = match Shift::of(before, after, request) {
        Shift::Lifted => (Finding::Lifts, "lifts another policy's deny or condition for"),
        Shift::Lost if !rule.grant.denies() => (
            loss(rule, request.path, request.capability)?,
            "overrides a broader rule, and takes away",
        ),
        _ => return None,
    };
    let (policy, capability) = (&rule.sources.first()?.policy, request.capability.name());
    Some((finding, format!("the policy {policy} {effect} '{capability}' on {}", request.path)))
}

fn overridden(role: &Acl, after: &Acl, request: &AccessRequest<'_>) -> Option<(Finding, String)> {
    let (path, capability) = (request.path, request.capability);
    let policy = &role.deciding_rule(path, capability)?.sources.first()?.policy;
    let winner = after.deciding_rule(path, capability);
    // Everyone's rules for their own token are more specific than most others.
    let is_common = |rule: &MergedRule| {
        !rule.grant.denies() && rule.sources.iter().all(|it| &*it.policy == DEFAULT_POLICY)
    };
    let shift = Shift::of(role, after, request);
    let (finding, verb) = if winner.is_some_and(is_common) {
        return None;
    } else if shift == Shift::Lifted {
        (Finding::RestrictionOverridden, "restrict")
    } else if shift == Shift::Lost
        && winner.is_none_or(|rule| loss(rule, path, capability) == Some(Finding::Loses))
    {
        (Finding::Overridden, "give")
    } else {
        return None;
    };
    let capability = capability.name();
    Some((
        finding,
        format!(
            "the policy {policy} does not {verb} '{capability}' on {path}: another policy overrides it"
        ),
    ))
}

/// Classifies the loss of `capability` on `path` that `rule` causes. Returns `None` if the loss has
/// no effect: a project's rules omit operations that do not exist, such as a write to `subkeys/`.
fn loss(rule: &MergedRule, path: &str, capability: Capability) -> Option<Finding> {
    let is_of_project = rule.sources.iter().all(|it| Role::from_group(&it.policy).is_some());
    // Few rules name these, so their loss is only a warning.
    if matches!(capability, Scan | Subscribe | Sudo) {
        return (!is_of_project).then_some(Finding::LosesSettings);
    }
    let is_in =
        |prefix: &str| path.starts_with(prefix) && !path.ends_with('/') && capability != List;
    if !is_of_project || is_in("secret/data/") {
        return Some(Finding::Loses);
    }
    (is_in("secret/metadata/") || is_in("identity/")).then_some(Finding::LosesSettings)
}

const PAIRS_MAX: usize = 4_000_000;
const PATHS_MAX: usize = 10_000;
