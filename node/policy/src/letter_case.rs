//! Rules about names that ignore case.
//!
//! A rule on `auth/approle/role/Shop` and one on `auth/approle/role/shop` are about the same role. A
//! request is checked in the spelling with the most specific rule, whichever spelling it used.

use std::collections::BTreeSet;

use crate::acl::{Acl, Found};
use crate::capability::Capability;
use crate::pattern::Pattern;

impl Acl {
    /// `path` in the letter case of each rule that has capitals and would match it so.
    pub fn case_variants(&self, path: &str) -> BTreeSet<String> {
        let whole = self.whole(path);
        let patterns = self.capitalized.iter().map(|id| &self.rule(*id).pattern);
        let spellings = patterns.filter_map(|pattern| respell(pattern, &whole));
        spellings.filter_map(|path| path.strip_prefix(&*self.base).map(str::to_owned)).collect()
    }

    /// The spelling whose rule decides. Equally specific rules act as if they were merged: a deny wins,
    /// then one with usage conditions, then one that grants the capability.
    pub fn deciding_variant(
        &self,
        spellings: impl IntoIterator<Item = String>,
        capability: Capability,
    ) -> Option<String> {
        spellings.into_iter().max_by_key(|path| match self.find(path, capability.lists()) {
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

fn respell(pattern: &Pattern, path: &str) -> Option<String> {
    let mut parts = pattern.literal().split('/');
    let respell_segment = |segment: &str| {
        let part = parts.next().unwrap_or_default();
        match segment.strip_prefix(&part.to_lowercase()) {
            Some(rest) => [part, rest].concat(),
            None => match segment.split_at_checked(part.len()) {
                Some((stem, rest)) if stem.eq_ignore_ascii_case(part) => [part, rest].concat(),
                _ => segment.to_owned(),
            },
        }
    };
    let spelled = path.split('/').map(respell_segment).collect::<Vec<_>>().join("/");
    pattern.matches(&spelled).then_some(spelled)
}
