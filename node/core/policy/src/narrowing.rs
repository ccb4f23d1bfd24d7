//! Decides whether a change of policies only removes access, whatever other policies a token has.
//!
//! The most specific rule decides alone. Removing a rule, even one that only allows, therefore
//! *uncovers* the wider rules of the token's other policies.

use std::collections::BTreeSet;

use crate::capability::{Capabilities, Capability};
use crate::grant::Grant;
use crate::overlap::Outline;
use crate::policy::{Policy, Position};
use crate::review::RuleView;

/// Whether `after` allows nothing that `before` refuses. `is_covering` says whether a rule might
/// limit a rule of another policy.
pub fn only_removes(
    before: &Policy,
    after: &Policy,
    is_covering: impl Fn(&Outline) -> bool,
) -> bool {
    let (before, after) = (Rules::of(before), Rules::of(after));
    let remaining = Vec::from_iter(after.0.iter().map(Outline::of));
    let paths = BTreeSet::from_iter(before.0.iter().chain(&after.0).map(|rule| &rule.path));
    paths.into_iter().all(|path| match (before.at(path), after.at(path)) {
        (_, new) if new.iter().any(is_lasting_denial) => true,
        ([], new) => new.iter().all(|rule| rule.grant.denies()),
        (old, []) => old
            .iter()
            .map(Outline::of)
            .all(|rule| !is_covering(&rule) && !remaining.iter().any(|wider| rule.limits(wider))),
        (old, new) => {
            old.len() == new.len() && old.iter().zip(new).all(|(old, new)| is_within(new, old))
        }
    })
}

/// Edits a policy's text: its rules lose the capabilities that `changed` took from `base`, and it
/// gets the denials that `changed` added. No rule is removed. Returns `None` if the text cannot be
/// edited, and otherwise one that [only removes](only_removes) access.
pub fn narrow(text: &str, base: &Policy, changed: &Policy) -> Option<String> {
    let current = Policy::parse("policy", text).ok()?;
    let (base, changed, own) = (Rules::of(base), Rules::of(changed), Rules::of(&current));
    let mut edited = text.to_owned();
    for rule in Vec::from_iter(current.rules()).iter().rev().filter(|rule| !rule.grant.denies()) {
        let (had, has) = (base.granted(&rule.path), changed.granted(&rule.path));
        let mut kept = rule.grant.capabilities.names();
        kept.retain(|name| has.contains(name) || !had.contains(name));
        if kept != rule.grant.capabilities.names() {
            let find = |start: usize, part: &str| Some(start + edited.get(start..)?.find(part)?);
            let start = find(find(offset(text, rule.position)?, "capabilities")?, "[")?;
            let end = find(start, "]")?;
            edited.replace_range(start..=end, &format!("{kept:?}"));
        }
    }
    let is_denied = |rules: &Rules<'_>, path: &str| rules.at(path).iter().any(is_lasting_denial);
    for RuleView { path, .. } in changed.0.iter().filter(|rule| is_lasting_denial(rule)) {
        if !is_denied(&base, path) && !is_denied(&own, path) && !text.trim_start().starts_with('{')
        {
            edited = format!("{edited}\npath {path:?} {{\n  capabilities = [\"deny\"]\n}}\n");
        }
    }
    only_removes(&current, &Policy::parse("policy", &edited).ok()?, |_| true).then_some(edited)
}

/// Sorted by path.
struct Rules<'a>(Vec<RuleView<'a>>);

impl<'a> Rules<'a> {
    fn of(policy: &'a Policy) -> Self {
        let mut rules = Vec::from_iter(policy.rules());
        rules.sort_by(|one, other| one.path.cmp(&other.path));
        Self(rules)
    }

    fn at(&self, path: &str) -> &[RuleView<'a>] {
        let start = self.0.partition_point(|rule| rule.path.as_str() < path);
        &self.0[start..self.0.partition_point(|rule| rule.path.as_str() <= path)]
    }

    fn granted(&self, path: &str) -> Vec<&'static str> {
        self.at(path).iter().flat_map(|rule| rule.grant.capabilities.names()).collect()
    }
}

fn is_lasting_denial(rule: &RuleView<'_>) -> bool {
    rule.grant.denies() && rule.expires_ms.is_none()
}

/// Constraints must be equal, because they are merged with those of other policies.
fn is_within(new: &RuleView<'_>, old: &RuleView<'_>) -> bool {
    let capabilities: Capabilities = old.grant.capabilities.union(new.grant.capabilities);
    new.expires_ms == old.expires_ms
        && capabilities.contains(Capability::Deny) == new.grant.denies()
        && *old.grant == Grant { capabilities, ..new.grant.clone() }
}

fn offset(text: &str, Position { line, column }: Position) -> Option<usize> {
    let lines = text.split_inclusive('\n').take((line as usize).checked_sub(1)?);
    let start: usize = lines.map(str::len).sum();
    Some(start + text[start..].char_indices().nth((column as usize).checked_sub(1)?)?.0)
}
