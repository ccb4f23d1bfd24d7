//! Explains a decision: the deciding rule, and why each other match lost.
//!
//! This scans every rule, so request authorization does not use it.

use std::fmt;

use serde::Serialize;

use crate::acl::{Acl, Found, MergedRule, RuleId, Source};
use crate::decision::AccessRequest;
use crate::pattern::Pattern;
use crate::policy::{Position, ROOT};

/// A decision with its reasons.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// The request path.
    pub path: String,
    /// The capability that the operation needs.
    pub(crate) capability: &'static str,
    pub(crate) allowed: bool,
    /// Whether the caller has `sudo` on the path.
    pub(crate) sudo: bool,
    /// The reason for a denial.
    pub(crate) denied_because: Option<String>,
    /// The rule that decided.
    pub(crate) decided_by: Option<ExplainedRule>,
    /// The other matching rules.
    pub(crate) lost: Vec<LostRule>,
    /// Templated rules that have no path for this caller.
    pub(crate) unrendered: Vec<UnrenderedTemplate>,
}

/// A merged rule and its sources.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct ExplainedRule {
    /// Its path, rendered for the caller.
    pub(crate) path: String,
    pub(crate) capabilities: Vec<&'static str>,
    pub(crate) sources: Vec<ExplainedSource>,
}

/// One rule of one policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct ExplainedSource {
    pub(crate) policy: String,
    #[serde(flatten)]
    pub(crate) position: Position,
    pub(crate) capabilities: Vec<&'static str>,
}

/// A matching rule that another one overrides.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct LostRule {
    #[serde(flatten)]
    pub(crate) rule: ExplainedRule,
    pub(crate) reason: Loss,
}

/// A templated rule that has no path for this caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct UnrenderedTemplate {
    /// The template's source text.
    pub(crate) path: String,
    pub(crate) source: ExplainedSource,
    /// Why rendering failed.
    pub(crate) reason: String,
    /// Whether it causes the denial.
    pub(crate) refuses: bool,
}

/// Why a rule lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Loss {
    /// An exact rule precedes wildcard rules.
    #[error("the deciding rule matches this path exactly")]
    NotExact,
    /// Priority rule 1.
    #[error("its first wildcard comes earlier")]
    EarlierWildcard,
    /// Priority rule 2.
    #[error("it ends in '*' and the deciding rule does not")]
    Glob,
    /// Priority rule 3.
    #[error("it has more '+' segments")]
    MoreSegments,
    /// Priority rule 4.
    #[error("it is shorter")]
    Shorter,
    /// Priority rule 5.
    #[error("it sorts before the deciding rule")]
    SortsEarlier,
    /// LIST and SCAN match with and without the trailing slash.
    #[error("it matches the LIST path only with, or only without, its trailing slash")]
    #[serde(rename = "other_spelling")]
    TrailingSlash,
    /// An unrendered template denies the path.
    #[error("a templated rule that could not be rendered denies this path")]
    Withheld,
}

impl Acl {
    /// Authorizes a request and explains the result.
    pub fn explain(&self, request: &AccessRequest<'_>) -> Explanation {
        let decision = self.decide(request);
        let found = if self.root {
            Found::Nothing
        } else {
            self.find(request.path, request.capability.lists())
        };
        let winner = match found {
            Found::Rule(id) => Some(id),
            Found::Nothing | Found::Withheld(_) => None,
        };
        let is_withheld = matches!(found, Found::Withheld(_));
        let inherited = self.inherited_denial(request);
        let origin = if inherited.is_some() { "inherited from the token's creator: " } else { "" };
        Explanation {
            path: request.path.into(),
            capability: request.capability.name(),
            allowed: decision.allowed,
            sudo: decision.sudo,
            denied_because: decision.denied_because.map(|denial| format!("{origin}{denial}")),
            decided_by: match inherited.or(winner.map(|id| self.rule(id))) {
                Some(rule) => Some(explained(rule)),
                None => self.root.then(explained_root),
            },
            lost: self.lost(request, winner),
            unrendered: self.unrendered(request.path, is_withheld),
        }
    }

    fn lost(&self, request: &AccessRequest<'_>, winner: Option<RuleId>) -> Vec<LostRule> {
        let path = &*self.full_path(request.path);
        let bare = path.strip_suffix('/').filter(|_| request.capability.lists());
        let winner = winner.map(|id| &self.rule(id).pattern);
        self.rules
            .iter()
            .filter(|rule| Some(&rule.pattern) != winner)
            .filter(|rule| {
                rule.pattern.matches(path) || bare.is_some_and(|bare| rule.pattern.matches(bare))
            })
            .map(|rule| LostRule {
                rule: explained(rule),
                reason: winner.map_or(Loss::Withheld, |winner| loss(winner, &rule.pattern)),
            })
            .collect()
    }

    fn unrendered(&self, path: &str, is_withheld: bool) -> Vec<UnrenderedTemplate> {
        let covers = |prefix: &str| is_withheld && self.full_path(path).starts_with(prefix);
        self.unrendered
            .iter()
            .map(|rule| UnrenderedTemplate {
                path: rule.template.to_string(),
                source: explained_source(&rule.source),
                reason: rule.fault.to_string(),
                refuses: rule.denied_prefix.as_deref().is_some_and(covers),
            })
            .collect()
    }
}

fn explained(rule: &MergedRule) -> ExplainedRule {
    ExplainedRule {
        path: rule.pattern.text(),
        capabilities: rule.grant.capabilities.names(),
        sources: rule.sources.iter().map(explained_source).collect(),
    }
}

fn explained_source(source: &Source) -> ExplainedSource {
    ExplainedSource {
        policy: source.policy.to_string(),
        position: source.position,
        capabilities: source.capabilities.names(),
    }
}

fn explained_root() -> ExplainedRule {
    ExplainedRule { path: "*".into(), capabilities: vec![ROOT], sources: Vec::new() }
}

fn loss(winner: &Pattern, loser: &Pattern) -> Loss {
    match (winner.is_exact(), loser.is_exact()) {
        (true, false) => return Loss::NotExact,
        (true, true) | (false, true) => return Loss::TrailingSlash,
        (false, false) => {}
    }
    let (winner, loser) = (winner.precedence(), loser.precedence());
    if loser > winner {
        Loss::TrailingSlash
    } else if loser.first_wildcard != winner.first_wildcard {
        Loss::EarlierWildcard
    } else if loser.has_no_glob != winner.has_no_glob {
        Loss::Glob
    } else if loser.segments != winner.segments {
        Loss::MoreSegments
    } else if loser.length != winner.length {
        Loss::Shorter
    } else {
        Loss::SortsEarlier
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.allowed { "allowed" } else { "denied" };
        write!(f, "{} {}: {verdict}", self.capability, self.path)?;
        if let Some(because) = &self.denied_because {
            write!(f, ", {because}")?;
        }
        if let Some(rule) = &self.decided_by {
            write!(f, "\n  decided by {rule}")?;
        }
        for lost in &self.lost {
            write!(f, "\n  lost: {}: {}", lost.rule, lost.reason)?;
        }
        for template in &self.unrendered {
            let cost = if template.refuses { "denies this path" } else { "has no effect here" };
            let UnrenderedTemplate { path, source, reason, .. } = template;
            write!(f, "\n  not rendered: path {path:?} ({source}): {reason}; it {cost}")?;
        }
        Ok(())
    }
}

impl fmt::Display for ExplainedRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "path {:?} [{}]", self.path, self.capabilities.join(", "))?;
        for source in &self.sources {
            write!(f, " ({source})")?;
        }
        Ok(())
    }
}

impl fmt::Display for ExplainedSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "policy {:?} at {}", self.policy, self.position)
    }
}
