//! A policy as it was written: its rules in order, each with the place where it stands.

use std::fmt;
use std::sync::Arc;

use crate::grant::Grant;
use crate::pattern::Pattern;
use crate::template::{self, Template};

/// The name of the policy that may do everything. It has no text.
pub(crate) const ROOT: &str = "root";

/// The most rules in one policy.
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
    /// What it is about.
    pub(crate) path: RulePath,
    /// Where it begins.
    pub(crate) position: Position,
    /// What it gives.
    pub(crate) grant: Grant,
    /// Whether `deny` stood beside other capabilities, which it leaves without effect.
    pub(crate) deny_hides_others: bool,
    /// From when on it says nothing, in milliseconds since the epoch.
    pub(crate) expires_ms: Option<u64>,
}

/// The path of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RulePath {
    /// The same for every caller.
    Plain(Pattern),
    /// Made for each caller.
    Template(Template),
}

/// A place in a policy's text; both count from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub struct Position {
    /// The line.
    pub line: u32,
    /// The character in it.
    pub column: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

impl Policy {
    /// The policy that may do everything.
    pub fn root() -> Self {
        Self { name: ROOT.into(), rules: Vec::new() }
    }

    /// The same, saying nothing from `end_ms` on.
    pub fn expiring_at(mut self, end_ms: u64) -> Self {
        for rule in &mut self.rules {
            rule.expires_ms = Some(rule.expires_ms.map_or(end_ms, |own_ms| own_ms.min(end_ms)));
        }
        self
    }

    /// The same without capabilities: its rules still deny, set conditions, and go before wider ones. Nothing
    /// is left that would widen another policy's rule for the same path.
    pub fn without_capabilities(mut self) -> Self {
        for rule in self.rules.iter_mut().filter(|rule| !rule.grant.denies()) {
            rule.grant = std::mem::take(&mut rule.grant).into_conditions();
        }
        self
    }

    /// Whether a rule has usage conditions, which version 0.1.0 cannot parse.
    pub fn has_conditions(&self) -> bool {
        self.rules.iter().any(|rule| !rule.grant.conditions.is_empty())
    }

    /// Whether a path in it depends on who asks.
    pub fn is_templated(&self) -> bool {
        self.rules.iter().any(|rule| matches!(rule.path, RulePath::Template(_)))
    }

    /// Whether a path in it depends on what an auth method tells of the caller at a login.
    pub fn depends_on_logins(&self) -> bool {
        self.rules.iter().any(|rule| match &rule.path {
            RulePath::Plain(_) => false,
            RulePath::Template(path) => path.selectors().any(template::is_told_at_logins),
        })
    }

    /// Parsing refuses the name, so only [`Policy::root`] makes one that is it.
    pub(crate) fn is_root(&self) -> bool {
        &*self.name == ROOT
    }
}

impl RulePath {
    /// As the policy has it.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Plain(pattern) => pattern.text(),
            Self::Template(template) => template.text().into(),
        }
    }
}
