//! Finds the policies of a namespace that a rule limits.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::transaction::read_each;
use conclave_kernel::{Error, errors, policy_store, rows};
use conclave_lost_writes::AreaContext;
use conclave_policy::Policy;
use conclave_policy::internal::{Options, Rule, is_administrator, may_uncover};
use conclave_policy::overlap::Outline;

use crate::requests::scratch;

/// The rules of all policies.
#[derive(Default)]
pub(crate) struct Restrictions {
    rules: BTreeMap<String, Vec<Rule>>,
    /// The policies that may rewrite themselves, so that a rule that only allows cannot limit them.
    pub(crate) administrators: BTreeSet<String>,
    /// Whether a denied path depends on the caller's identity.
    pub(crate) denies_by_identity: bool,
}

impl Restrictions {
    /// Loads the rules of all policies in the namespace. It also makes the repair's commit fail if
    /// any policy or identity changes meanwhile, because that could invalidate the conclusions.
    pub(crate) async fn load(cx: &mut AreaContext<'_>) -> Result<Self, Error> {
        cx.tx.revision_of(&rows::authority()).map_err(errors::from_barrier)?;
        let (names, mut this) = (policy_store::names(&mut scratch(cx))?, Self::default());
        read_each(&cx.kernel.barrier, cx.tx, &names, |tx, name| {
            if let Some(policy) = policy_store::load_parsed(tx, name)? {
                this.add(name, policy);
            }
            Ok(())
        })
        .await?;
        Ok(this)
    }

    fn add(&mut self, name: &str, policy: Policy) {
        self.denies_by_identity |=
            policy.rules().any(|it| it.grant.denies() && !it.selectors.is_empty());
        self.rules.insert(name.into(), Rule::all_of(&policy));
        if is_administrator(name, policy) {
            self.administrators.insert(name.into());
        }
    }

    /// Lists the policies that `rule` restricts: a token with one of them may be allowed more
    /// without the rule than with it.
    pub(crate) fn limited_by(&self, rule: &Outline) -> impl Iterator<Item = &String> {
        let removed = [Rule::from(rule.clone())];
        self.rules.keys().filter(move |name| self.is_uncovered(name, &removed))
    }

    /// Whether a token with the policy `name` may gain access by losing the rules `removed`.
    fn is_uncovered(&self, name: &str, removed: &[Rule]) -> bool {
        let is_administrator = self.administrators.contains(name);
        may_uncover(removed, &self.rules[name], Options { is_administrator, ..Options::default() })
    }

    /// Returns the rules of all policies except `name`. Of an administrator's policy, it returns
    /// only the rules that restrict.
    pub(crate) fn rules_beside(&self, name: &str) -> Vec<&Outline> {
        let others = self.rules.iter().filter(|(other, _)| *other != name);
        others
            .flat_map(|(other, rules)| {
                rules
                    .iter()
                    .map(|it| &it.outline)
                    .filter(move |it| it.restricts || !self.administrators.contains(other))
            })
            .collect()
    }

    /// Returns the policies that the policies `taken` restrict: a token with one of them may gain
    /// access by losing `taken`.
    pub(crate) fn uncovered_by(&self, taken: &[String]) -> BTreeSet<String> {
        let mut uncovered = BTreeSet::new();
        for name in taken.iter().map(|name| stored_name(name)) {
            let Some(removed) = self.rules.get(&name) else { continue };
            let others = self.rules.keys().filter(|other| **other != name);
            uncovered.extend(others.filter(|other| self.is_uncovered(other, removed)).cloned());
        }
        uncovered
    }
}

/// Whether giving this policy to a token can only remove access.
pub(crate) fn only_denies(policy: &Policy) -> bool {
    policy.rules().next().is_some() && policy.rules().all(|rule| rule.grant.denies())
}

pub(crate) fn stored_name(name: &str) -> String {
    name.trim().to_lowercase()
}

pub(crate) fn policy_path(name: &str) -> String {
    format!("sys/policies/acl/{name}")
}
