//! Compares a person's access before and after they get roles.
//!
//! Only the most specific rule decides a request. So a new role can lift a restriction or take
//! access away, which are conflicts, or be overridden itself, which is a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::sync::Arc;

use conclave_kernel::policy_store::{self, DEFAULT_POLICY};
use conclave_kernel::{Error, identity};
use conclave_policy::Capability::{self, List, Scan, Subscribe, Sudo};
use conclave_policy::internal::{
    self as widening, Change, Comparison, Example, Options, Rule, Shift, example_paths,
};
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
        let [new, all] =
            [&new, &after].map(|it| Vec::from_iter(it.rules().iter().map(Rule::of_merged)));
        let paths = if pairs > PAIRS_MAX { None } else { paths(&new, &all).await };
        let Some(paths) = paths else {
            findings
                .insert(Finding::TooLarge, "the policies have too many rules to compare".into());
            break;
        };
        // New roles can also conflict with each other.
        for role in [&none].into_iter().chain(roles) {
            let (before, alone) = (compile(&(kept | role)), compile(role));
            if let Some(text) = lifted(&new, &all, &before, &after).await {
                findings.entry(Finding::Lifts).or_insert(text);
            }
            for path in &paths {
                for capability in Example::CAPABILITIES {
                    let request = AccessRequest::new(path, capability);
                    let found =
                        [lost(&before, &after, &request), overridden(&alone, &after, &request)];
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
async fn paths(new: &[Rule], all: &[Rule]) -> Option<BTreeSet<String>> {
    let mut paths = BTreeSet::new();
    for rule in new {
        paths.extend(all.iter().flat_map(|other| example_paths(rule, other)));
        if paths.len() > PATHS_MAX {
            return None;
        }
        yield_once().await;
    }
    Some(paths)
}

/// Describes the first request, by path, for which a rule of `new` lifts a restriction. It compares
/// one rule at a time with `all` rules, so that it can yield in between.
async fn lifted(new: &[Rule], all: &[Rule], before: &Acl, after: &Acl) -> Option<String> {
    let (options, mut examples) =
        (Options { exempts_grants: true, ..Options::default() }, Vec::new());
    for rule in new {
        let change =
            Change { kept: all, removed: &[], added: from_ref(rule), acls: Some([before, after]) };
        if let Comparison::Wider(example) = widening::compare(&change, options) {
            examples.push(example);
        }
        yield_once().await;
    }
    let first = examples.iter().min_by_key(|example| &example.path)?;
    let rule = after.deciding_rule(&first.path, first.capability)?;
    describe(rule, "lifts another policy's deny or condition for", &first.request())
}

/// Describes a request that is no longer allowed, unless a rule denies it on purpose.
fn lost(before: &Acl, after: &Acl, request: &AccessRequest<'_>) -> Option<(Finding, String)> {
    let rule = after.deciding_rule(request.path, request.capability)?;
    if rule.grant.denies() || Shift::of(before, after, request) != Shift::Lost {
        return None;
    }
    let finding = loss(rule, request.path, request.capability)?;
    Some((finding, describe(rule, "overrides a broader rule, and takes away", request)?))
}

fn describe(rule: &MergedRule, effect: &str, request: &AccessRequest<'_>) -> Option<String> {
    let (policy, capability) = (&rule.sources.first()?.policy, request.capability.name());
    Some(format!("the policy {policy} {effect} '{capability}' on {}", request.path))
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
