//! Decides whether a change of policies only removes access, whatever other policies a token has.
//!
//! The most specific rule decides alone. Removing a rule, even one that only allows, therefore
//! *uncovers* the wider rules of the token's other policies.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::capability::{Capabilities, Capability};
use crate::grant::Grant;
use crate::overlap::{Outline, reach};
use crate::pattern::Pattern;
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

/// An edit of a policy, whose restrictions are to be applied to another version.
pub struct Edit<'a> {
    /// The policy before the edit.
    pub base: &'a Policy,
    /// The policy after it.
    pub changed: &'a Policy,
    /// The source of `changed`.
    pub text: &'a str,
    /// The rules of the other policies that a token may have.
    pub others: &'a [&'a Outline],
}

/// A policy with the restrictions of an [`Edit`].
#[non_exhaustive]
pub struct Narrowed {
    /// It allows nothing that the earlier text refused.
    pub text: String,
    /// Whether it may refuse a request that both versions allow.
    pub is_excessive: bool,
}

/// Edits a policy's text: its rules lose the capabilities that `edit` took, and it gets the denials
/// and constraints that `edit` added. Returns `None` if the text cannot be edited. For `is_covering`,
/// see [`only_removes`].
pub fn narrow(
    text: &str,
    edit: &Edit<'_>,
    is_covering: impl Fn(&Outline) -> bool,
) -> Option<Narrowed> {
    let current = Policy::parse("policy", text).ok()?;
    let (base, changed, own) = (Rules::of(edit.base), Rules::of(edit.changed), Rules::of(&current));
    let outlines = Vec::from_iter(own.0.iter().map(Outline::of));
    let is_json = text.trim_start().starts_with('{');
    let (mut edited, mut parts, mut is_excessive) = (text.to_owned(), String::new(), false);
    for rule in Vec::from_iter(current.rules()).iter().rev().filter(|rule| !rule.grant.denies()) {
        let (had, has) = (granted(base.at(&rule.path)), granted(changed.deciding(rule)));
        let names = rule.grant.capabilities.names().into_iter();
        let (kept, taken): (Vec<_>, Vec<_>) =
            names.partition(|it| has.contains(it) || !had.contains(it));
        if let ([before], [after]) = (base.at(&rule.path), changed.at(&rule.path))
            && is_tightened(before, after, rule)
            && let Some((from, to)) = span(edit.text, after).zip(span(text, rule))
        {
            edited.replace_range(to.clone(), &edit.text[from]);
            set_capabilities(&mut edited, to.start, &kept)?;
        } else if !taken.is_empty() {
            set_capabilities(&mut edited, offset(text, rule.position)?, &kept)?;
        }
        if taken.is_empty() {
            continue;
        }
        let outline = Outline::of(rule);
        let grants_taken = |it: &Outline| {
            it.grants.iter().any(|name| taken.contains(&name.as_str()))
                && it.touches(&outline.pattern)
        };
        let is_removed = changed.at(&rule.path).is_empty();
        for part in changed.0.iter().filter(|it| grants_taken(&Outline::of(it))) {
            let is_overridden = |by: &[RuleView<'_>], it: &RuleView<'_>| {
                by.iter().any(|by| outranks(&by.path, &it.path))
            };
            if is_overridden(own.deciding(part), rule)
                || is_overridden(changed.deciding(rule), part)
            {
                continue;
            }
            let rivals = outlines.iter().chain(edit.others.iter().copied());
            match shared_part(rule, part, rivals).filter(|_| !is_json) {
                Some(stanza) => parts.push_str(&stanza),
                None => is_excessive = true,
            }
        }
        // A rule that grants nothing still overrides wider ones.
        let is_wider =
            |it: &Outline| outranks(&outline.pattern, &it.pattern) && it.touches(&outline.pattern);
        let is_needed = !kept.is_empty()
            || is_covering(&outline)
            || outline.restricts
            || own.at(&rule.path).len() > 1
            || outlines.iter().any(is_wider);
        match span(&edited, rule).filter(|_| is_removed && !is_needed) {
            Some(stanza) => edited.replace_range(stanza, ""),
            None => {
                is_excessive |=
                    is_removed && edit.others.iter().any(|it| is_wider(it) && grants_taken(it))
            }
        }
    }
    if !is_json {
        edited.push_str(&changed.denials_missing_from([&base, &own]));
    }
    edited.push_str(&parts);
    if edited.trim().is_empty() {
        edited = "# All rules were removed.\n".into();
    }
    let before = Policy::parse("policy", &[text, &parts].concat()).ok()?;
    only_removes(&before, &Policy::parse("policy", &edited).ok()?, is_covering)
        .then_some(Narrowed { text: edited, is_excessive })
}

/// A rule for what both `whole` and the narrower `part` allow. `None` if it would override a rival
/// that decides differently.
fn shared_part<'a>(
    whole: &RuleView<'_>,
    part: &RuleView<'_>,
    rivals: impl Iterator<Item = &'a Outline>,
) -> Option<String> {
    let is_plain = |it: &RuleView<'_>| {
        !Outline::of(it).restricts && it.expires_ms.is_none() && it.grant.event_types.is_empty()
    };
    let (had, names) = (whole.grant.capabilities.names(), part.grant.capabilities.names());
    let (shared, added): (Vec<_>, Vec<_>) = names.into_iter().partition(|it| had.contains(it));
    let differs = |it: &Outline| {
        let grants = |name: &&str| it.grants.iter().any(|it| it == name);
        it.restricts
            || (outranks(&it.pattern, &whole.path) && !shared.iter().all(grants))
            || (!outranks(&whole.path, &it.pattern) && added.iter().any(grants))
    };
    let mut overridden =
        rivals.filter(|it| it.touches(&part.path) && !outranks(&it.pattern, &part.path));
    let is_inside = Pattern::derived(&whole.path).covers(&Pattern::derived(&part.path))
        && outranks(&part.path, &whole.path);
    (is_inside && is_plain(whole) && is_plain(part) && !overridden.any(differs))
        .then(|| stanza(&part.path, &shared))
}

/// Whether the first pattern decides a path that both match.
fn outranks(one: &str, other: &str) -> bool {
    let (one, other) = (Pattern::derived(one), Pattern::derived(other));
    (one.is_exact(), one.precedence()) > (other.is_exact(), other.precedence())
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

    fn denials_missing_from(&self, known: [&Self; 2]) -> String {
        let is_new = |path: &str| !known.iter().flat_map(|it| it.at(path)).any(is_lasting_denial);
        let denials = self.0.iter().filter(|it| is_lasting_denial(it) && is_new(&it.path));
        denials.map(|it| stanza(&it.path, &["deny"])).collect()
    }

    /// The rules with the path of `rule`, or else the lasting ones that cover it most closely.
    fn deciding(&self, rule: &RuleView<'_>) -> &[RuleView<'a>] {
        if let same @ [_, ..] = self.at(&rule.path) {
            return same;
        }
        let inner = Pattern::derived(&reach(rule));
        let lasting = self.0.iter().filter(|it| it.selectors.is_empty() && it.expires_ms.is_none());
        let covering = lasting.filter(|it| Pattern::derived(&it.path).covers(&inner));
        let closest =
            covering.reduce(|best, it| if outranks(&it.path, &best.path) { it } else { best });
        closest.map(|it| self.at(&it.path)).unwrap_or_default()
    }
}

fn granted(rules: &[RuleView<'_>]) -> Vec<&'static str> {
    rules.iter().flat_map(|rule| rule.grant.capabilities.names()).collect()
}

fn is_lasting_denial(rule: &RuleView<'_>) -> bool {
    rule.grant.denies() && rule.expires_ms.is_none()
}

fn is_within(new: &RuleView<'_>, old: &RuleView<'_>) -> bool {
    let capabilities: Capabilities = old.grant.capabilities.union(new.grant.capabilities);
    new.expires_ms == old.expires_ms
        && capabilities.contains(Capability::Deny) == new.grant.denies()
        && capabilities == old.grant.capabilities
        && keeps_constraints(new.grant, old.grant)
}

/// Conditions, and denied and required parameters, may be added. The other constraints must be equal:
/// one more allowed parameter, for example, widens another policy's rule for the path.
fn keeps_constraints(new: &Grant, old: &Grant) -> bool {
    let Grant { capabilities, conditions, denied, required, .. } = old.clone();
    let keeps_denials = denied.iter().all(|(name, values)| {
        new.denied.iter().filter(|(it, _)| *it == name).any(|(_, now)| {
            now.is_empty() || (!values.is_empty() && values.iter().all(|it| now.contains(it)))
        })
    });
    keeps_denials
        && conditions.iter().all(|it| new.conditions.contains(it))
        && required.is_subset(&new.required)
        && *old == Grant { capabilities, conditions, denied, required, ..new.clone() }
}

/// Whether `after` adds constraints to `before`, and has all those of `own`.
fn is_tightened(before: &RuleView<'_>, after: &RuleView<'_>, own: &RuleView<'_>) -> bool {
    after.expires_ms == own.expires_ms
        && !keeps_constraints(before.grant, after.grant)
        && keeps_constraints(own.grant, before.grant)
        && keeps_constraints(after.grant, own.grant)
}

fn stanza(path: &str, capabilities: &[&str]) -> String {
    format!("\npath {path:?} {{\n  capabilities = {capabilities:?}\n}}\n")
}

fn set_capabilities(text: &mut String, rule_start: usize, names: &[&str]) -> Option<()> {
    let find = |start: usize, part: &str| Some(start + text.get(start..)?.find(part)?);
    let start = find(find(rule_start, "capabilities")?, "[")?;
    let end = find(start, "]")?;
    text.replace_range(start..=end, &format!("{names:?}"));
    Some(())
}

/// The source of a rule, if it is a block of its own.
fn span(text: &str, rule: &RuleView<'_>) -> Option<Range<usize>> {
    const BRACES_MAX: usize = 32;
    let start = offset(text, rule.position)?;
    let ends = text[start..].match_indices('}').take(BRACES_MAX);
    ends.map(|(at, brace)| start..start + at + brace.len()).find(|span| {
        Policy::parse("policy", &text[span.clone()]).is_ok_and(|it| it.rules.len() == 1)
    })
}

fn offset(text: &str, Position { line, column }: Position) -> Option<usize> {
    let lines = text.split_inclusive('\n').take((line as usize).checked_sub(1)?);
    let start: usize = lines.map(str::len).sum();
    Some(start + text[start..].char_indices().nth((column as usize).checked_sub(1)?)?.0)
}
