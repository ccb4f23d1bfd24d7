//! Rules for case-insensitive names.
//!
//! `auth/approle/role/Shop` and `auth/approle/role/shop` are the same role. A request is checked
//! against the case variant with the most specific rule.

use std::collections::BTreeSet;

use crate::acl::{Acl, Found};
use crate::capability::Capability;
use crate::pattern::Pattern;

impl Acl {
    /// The case variants of `path` that match a rule with upper-case letters.
    pub fn case_variants(&self, path: &str) -> BTreeSet<String> {
        let full_path = self.full_path(path);
        let patterns = self.capitalized.iter().map(|id| &self.rule(*id).pattern);
        let variants = patterns.filter_map(|pattern| match_case(pattern, &full_path));
        variants.filter_map(|path| path.strip_prefix(&*self.base).map(str::to_owned)).collect()
    }

    /// The variant whose rule decides. Among equally specific rules a deny wins, then one with
    /// usage conditions, then one that grants the capability.
    pub fn deciding_variant(
        &self,
        variants: impl IntoIterator<Item = String>,
        capability: Capability,
    ) -> Option<String> {
        variants.into_iter().max_by_key(|path| match self.find(path, capability.lists()) {
            Found::Nothing => (false, None),
            Found::Withheld(_) => (true, None),
            Found::Rule(id) => {
                let rule = self.rule(id);
                let mut precedence = rule.pattern.precedence();
                precedence.text = "";
                let grants = rule.grant.capabilities.contains(capability);
                let grants = (rule.grant.conditions.len(), grants);
                (false, Some((rule.pattern.is_exact(), precedence, rule.grant.denies(), grants)))
            }
        })
    }
}

fn match_case(pattern: &Pattern, path: &str) -> Option<String> {
    let mut parts = pattern.literal().split('/');
    let convert_segment = |segment: &str| {
        let part = parts.next().unwrap_or_default();
        match segment.strip_prefix(&part.to_lowercase()) {
            Some(rest) => [part, rest].concat(),
            None => match segment.split_at_checked(part.len()) {
                Some((stem, rest)) if stem.eq_ignore_ascii_case(part) => [part, rest].concat(),
                _ => segment.to_owned(),
            },
        }
    };
    let variant = path.split('/').map(convert_segment).collect::<Vec<_>>().join("/");
    pattern.matches(&variant).then_some(variant)
}
