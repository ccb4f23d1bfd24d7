//! A parsed policy: its rules in source order, with their positions.

use std::fmt;
use std::sync::Arc;

use crate::grant::Grant;
use crate::pattern::Pattern;
use crate::template::{self, Template};

/// The name of the built-in policy that allows everything.
pub(crate) const ROOT: &str = "root";

pub(crate) const RULES_MAX: usize = 20_000;

/// A parsed policy.
#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    pub(crate) name: Arc<str>,
    pub(crate) rules: Vec<Rule>,
}

/// One `path "…" { … }`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Rule {
    pub(crate) path: RulePath,
    pub(crate) position: Position,
    pub(crate) grant: Grant,
    /// Whether `deny` overrides other capabilities of this rule.
    pub(crate) deny_hides_others: bool,
    /// The expiry time, in Unix milliseconds.
    pub(crate) expires_ms: Option<u64>,
}

/// The path of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RulePath {
    /// The same for every caller.
    Plain(Pattern),
    /// Rendered for each caller.
    Template(Template),
}

/// A one-based position in a policy document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub struct Position {
    /// The line.
    pub line: u32,
    /// The column, in characters.
    pub column: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

impl Policy {
    /// The policy that allows everything.
    pub fn root() -> Self {
        Self { name: ROOT.into(), rules: Vec::new() }
    }

    /// Makes every rule expire by `end_ms`.
    pub fn expiring_at(mut self, end_ms: u64) -> Self {
        for rule in &mut self.rules {
            rule.expires_ms = Some(rule.expires_ms.map_or(end_ms, |own_ms| own_ms.min(end_ms)));
        }
        self
    }

    /// Removes all capabilities. The rules still deny, constrain and shadow wider rules, but cannot
    /// widen another policy's rule for the same path.
    pub fn without_capabilities(mut self) -> Self {
        for rule in self.rules.iter_mut().filter(|rule| !rule.grant.denies()) {
            rule.grant = std::mem::take(&mut rule.grant).into_constraints();
        }
        self
    }

    /// Whether a rule has usage conditions, which need feature level 1.
    pub fn has_conditions(&self) -> bool {
        self.rules.iter().any(|rule| !rule.grant.conditions.is_empty())
    }

    /// Whether any path depends on the caller's identity.
    pub fn is_templated(&self) -> bool {
        self.rules.iter().any(|rule| matches!(rule.path, RulePath::Template(_)))
    }

    /// Whether any path depends on values that an auth method sets at login.
    pub fn depends_on_logins(&self) -> bool {
        self.rules.iter().any(|rule| match &rule.path {
            RulePath::Plain(_) => false,
            RulePath::Template(path) => path.selectors().any(template::is_set_at_login),
        })
    }

    /// The parser rejects this name, so only [`Policy::root`] has it.
    pub(crate) fn is_root(&self) -> bool {
        &*self.name == ROOT
    }
}

impl RulePath {
    /// The source text.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Plain(pattern) => pattern.text(),
            Self::Template(template) => template.text().into(),
        }
    }
}
