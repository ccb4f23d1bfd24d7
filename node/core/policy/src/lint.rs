//! Warnings about valid rules that are probably mistakes.

use std::collections::BTreeMap;

use crate::capability::Capability;
use crate::pattern::Pattern;
use crate::policy::{Policy, Position, Rule, RulePath};
use crate::template;
use crate::trie::{Rank, Trie};

/// The top-level parameters of a KV v2 request.
const KV_FIELDS: [&str; 4] = ["data", "options", "version", "*"];

/// The limit per rule, because each warning repeats the path.
const UNKNOWN_SELECTORS_MAX: usize = 4;

/// A rule that is probably a mistake.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{position}: path {path:?}: {kind}")]
pub struct Warning {
    /// The start of the rule.
    pub position: Position,
    /// The rule's path.
    pub path: String,
    /// The problem.
    pub kind: WarningKind,
}

/// The problem with a rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WarningKind {
    /// A wider rule with higher priority shadows it.
    #[error("never applies, because {0:?} has priority and covers all its paths; narrow that rule")]
    Unreachable(String),
    /// `*` appears before the end of the path.
    #[error("'*' is a wildcard only at the end of a path; use '+' for one segment")]
    LiteralStar,
    /// `+` shares a segment with other characters.
    #[error("'+' is a wildcard only as a whole segment")]
    LiteralPlus,
    /// An earlier rule has the same path.
    #[error("is also defined at {0}; the rules are merged, so combine them")]
    Duplicate(Position),
    /// `deny` is combined with other capabilities.
    #[error("'deny' overrides the other capabilities; remove one or the other")]
    DenyHidesOthers,
    /// The rule has no capabilities.
    #[error("grants nothing and shadows broader rules; add capabilities or 'deny'")]
    GrantsNothing,
    /// The path has a trailing slash, but the rule grants neither `list` nor `scan`.
    #[error("a trailing slash matches only LIST and SCAN; remove it, or grant 'list'")]
    SlashWithoutList,
    /// Parameter constraints name fields inside the `data` of a KV v2 request.
    #[error("parameter rules see 'data' and 'options' of KV v2, not the fields inside 'data'")]
    KvParameters,
    /// A template selector that never resolves.
    #[error("unknown template parameter '{0}'")]
    UnknownSelector(String),
}

impl Policy {
    /// All warnings, in source order.
    pub fn warnings(&self) -> Vec<Warning> {
        let mut found = self.unreachable();
        found.extend(self.duplicates());
        for rule in &self.rules {
            let mut kinds = Vec::new();
            match &rule.path {
                RulePath::Plain(pattern) => kinds.extend(pattern_warnings(pattern, rule)),
                RulePath::Template(template) => {
                    let unknown = template.selectors().filter(|name| !template::is_known(name));
                    let unknown = unknown.take(UNKNOWN_SELECTORS_MAX);
                    kinds.extend(unknown.map(|name| WarningKind::UnknownSelector(name.into())));
                }
            }
            if rule.deny_hides_others {
                kinds.push(WarningKind::DenyHidesOthers);
            }
            if rule.grant.capabilities.is_empty() {
                kinds.push(WarningKind::GrantsNothing);
            }
            if looks_inside_kv_data(rule) {
                kinds.push(WarningKind::KvParameters);
            }
            found.extend(kinds.into_iter().map(|kind| warning(rule, kind)));
        }
        found.sort_by_key(|warning| warning.position);
        found
    }

    /// Only a `+` rule can be shadowed. Its text is looked up as a path, whose `+` segments only
    /// wildcards match.
    fn unreachable(&self) -> Vec<Warning> {
        let mut ranked: Vec<(&Pattern, &Rule)> =
            self.plain().filter(|(pattern, _)| !pattern.is_exact()).collect();
        ranked.sort_by_key(|(pattern, _)| pattern.precedence());
        let mut trie = Trie::new();
        for (rank, (pattern, _)) in (0..).map(Rank).zip(&ranked) {
            trie.insert(pattern, rank, false);
        }
        let first = |pattern: &Pattern| Some(ranked[trie.best(pattern.literal())?.0 as usize].0);
        ranked
            .iter()
            .filter(|(pattern, _)| pattern.has_wildcard())
            .filter_map(|(pattern, rule)| {
                let by = first(pattern).filter(|by| by != pattern && by.covers(pattern))?;
                Some(warning(rule, WarningKind::Unreachable(by.text())))
            })
            .collect()
    }

    fn duplicates(&self) -> Vec<Warning> {
        let mut first: BTreeMap<String, Position> = BTreeMap::new();
        let mut found = Vec::new();
        for rule in &self.rules {
            let known = *first.entry(rule.path.text()).or_insert(rule.position);
            if known != rule.position {
                found.push(warning(rule, WarningKind::Duplicate(known)));
            }
        }
        found
    }

    fn plain(&self) -> impl Iterator<Item = (&Pattern, &Rule)> {
        self.rules.iter().filter_map(|rule| match &rule.path {
            RulePath::Plain(pattern) => Some((pattern, rule)),
            RulePath::Template(_) => None,
        })
    }
}

fn pattern_warnings(pattern: &Pattern, rule: &Rule) -> Vec<WarningKind> {
    let mut kinds = Vec::new();
    if pattern.literal().contains('*') {
        kinds.push(WarningKind::LiteralStar);
    }
    if pattern.literal().split('/').any(|segment| segment != "+" && segment.contains('+')) {
        kinds.push(WarningKind::LiteralPlus);
    }
    let capabilities = rule.grant.capabilities;
    let lists = [Capability::List, Capability::Scan].iter().any(|c| capabilities.contains(*c));
    if !pattern.is_glob() && pattern.literal().ends_with('/') && capabilities.grants_any() && !lists
    {
        kinds.push(WarningKind::SlashWithoutList);
    }
    kinds
}

/// Whether a rule for `MOUNT/data/…` names parameters that no KV v2 request has outside `data`.
fn looks_inside_kv_data(rule: &Rule) -> bool {
    let grant = &rule.grant;
    let mut names = (grant.allowed.names())
        .chain(grant.denied.names())
        .chain(grant.required.iter().map(|name| &**name));
    rule.path.text().split('/').nth(1) == Some("data")
        && names.any(|name| !KV_FIELDS.contains(&name))
}

fn warning(rule: &Rule, kind: WarningKind) -> Warning {
    Warning { position: rule.position, path: rule.path.text(), kind }
}
