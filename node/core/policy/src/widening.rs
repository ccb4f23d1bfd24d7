//! Decides whether adding or removing rules gives a token more access.
//!
//! The most specific rule decides a request alone. Removing a rule, even one that only allows, can
//! therefore uncover a wider rule, and adding one can take access away.
//!
//! [`compare`] first finds the pairs of rules that might interact, from their outlines. That step
//! misses nothing, whatever the caller's identity and the request's parameters are. It then looks
//! for a request that proves the widening, with the code that decides real requests.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::acl::{Acl, MergedRule};
use crate::capability::Capability;
use crate::decision::AccessRequest;
use crate::grant::Grant;
use crate::overlap::{OTHER_NAME, Outline, overlaps};
use crate::pattern::Pattern;
use crate::policy::{self, Policy, Position, RulePath};
use crate::review::RuleView;

/// A change of a token's rules.
pub struct Change<'a, R> {
    /// The rules that the token has before and after.
    pub kept: &'a [R],
    /// The rules that it loses.
    pub removed: &'a [R],
    /// The rules that it gains.
    pub added: &'a [R],
    /// The token's ACLs before and after, if its identity is known. They decide the examples, so
    /// rules with templates, conditions or constraints can yield one too, and all are tried.
    pub acls: Option<[&'a Acl; 2]>,
}

/// The exceptions that a comparison makes. The default makes none.
#[derive(Clone, Copy, Default)]
pub struct Options<'a> {
    /// Ignores the rules that touch none of these path patterns.
    pub area: Option<&'a [String]>,
    /// The token [may rewrite](is_administrator) its kept rules, so a rule that only allows cannot
    /// limit it: it could add any capability to that rule's path.
    pub is_administrator: bool,
    /// A rule that delegates users or roles below `auth/` counts as one that only allows, for an
    /// administrator. Its constraints only bound its own grant.
    pub exempts_delegations: bool,
    /// The rules of the policy `default` cannot be lost, because nobody can delete it.
    pub exempts_default: bool,
    /// An added rule is meant to grant, so an example must [lift](Shift::Lifted) a restriction.
    pub exempts_grants: bool,
    /// The most removed rules that are compared. More may widen access, whatever they are.
    pub removed_max: Option<usize>,
}

/// How a change affects a token's access.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Comparison {
    /// Every request gets the same decision.
    Same,
    /// No denied request becomes allowed, and an allowed one may be denied.
    Narrower,
    /// This request was denied, and is now allowed.
    Wider(Example),
    /// A denied request may become allowed. That depends on an identity, on conditions or
    /// constraints, or on a request that was not tried.
    Unknown,
}

/// A request without parameters. `…` in its path stands for a name that no rule mentions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Example {
    /// Its path.
    pub path: String,
    /// The capability that it needs. `sudo` stands for a root-protected request.
    pub capability: Capability,
}

/// What a comparison knows of a rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    /// Its pattern and capabilities.
    pub outline: Outline,
    /// Whether it is a `deny` for exactly the outline's pattern.
    is_plain_denial: bool,
    /// Whether it is a template that may be less specific than the outline's pattern.
    may_rank_lower: bool,
    /// Whether it is known to belong to the policy `default`.
    is_of_default: bool,
}

/// Compares a token's access before and after a change.
pub fn compare<R: Borrow<Rule>>(change: &Change<'_, R>, options: Options<'_>) -> Comparison {
    if change.may_widen(options) {
        return change.prove(options).map_or(Comparison::Unknown, Comparison::Wider);
    }
    let reverse = Change::new(change.kept, change.added, change.removed);
    if reverse.may_widen(options) { Comparison::Narrower } else { Comparison::Same }
}

/// Whether a token that loses `removed` and keeps `kept` may gain access. It is the first step of
/// [`compare`], which decides that, without the costly search for an example.
pub fn may_uncover<R: Borrow<Rule>>(removed: &[R], kept: &[R], options: Options<'_>) -> bool {
    Change::new(kept, removed, &[]).may_widen(options)
}

/// Whether a policy allows rewriting itself.
pub fn is_administrator(name: &str, policy: Policy) -> bool {
    let (acl, path) = (Acl::compile(&[policy.into()], None, 0), format!("sys/policies/acl/{name}"));
    acl.decide(&AccessRequest::new(&path, Capability::Update)).allowed
}

/// A path for each way in which two rules overlap. Only there can one change what the other decides.
pub fn example_paths(one: &Rule, other: &Rule) -> impl Iterator<Item = String> + use<> {
    overlaps(&one.outline.pattern, &other.outline.pattern).into_iter().map(|common| {
        let segments = common.split('/').map(|it| if it == "+" { OTHER_NAME } else { it });
        Vec::from_iter(segments).join("/").replace('*', OTHER_NAME)
    })
}

/// What a change of rules does to one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shift {
    /// It stays allowed or denied.
    None,
    /// No rule allowed it, and one does now.
    Granted,
    /// Another rule decides it now, without a denial or a constraint that applied before.
    Lifted,
    /// It was allowed, and no longer is.
    Lost,
}

impl Shift {
    /// Compares the decisions of two ACLs, assuming that the request meets all constraints.
    pub fn of(before: &Acl, after: &Acl, request: &AccessRequest<'_>) -> Self {
        let pattern = |acl: &Acl| {
            acl.deciding_rule(request.path, request.capability).map(|it| it.pattern.text())
        };
        // Rules with the same pattern are merged, which keeps their denials and conditions.
        let has_other_rule = || pattern(before) != pattern(after);
        match (before.permission(request, &[]), after.permission(request, &[])) {
            (Some(_), None) => Self::Lost,
            (None, Some(_)) if before.denies(request.path) && has_other_rule() => Self::Lifted,
            (None, Some(_)) => Self::Granted,
            (Some(old), Some(new))
                if old.constraints.iter().any(|it| !new.constraints.contains(it))
                    && has_other_rule() =>
            {
                Self::Lifted
            }
            _ => Self::None,
        }
    }
}

impl Comparison {
    /// Whether a denied request may become allowed.
    pub fn may_widen(&self) -> bool {
        matches!(self, Self::Wider(_) | Self::Unknown)
    }
}

impl Example {
    /// The capabilities that a request can need.
    pub const CAPABILITIES: [Capability; 9] = {
        use Capability::{Create, Delete, List, Patch, Read, Scan, Subscribe, Sudo, Update};
        [Read, Update, Create, Patch, Delete, List, Scan, Subscribe, Sudo]
    };

    /// The request.
    pub fn request(&self) -> AccessRequest<'_> {
        AccessRequest::new(&self.path, self.capability)
    }
}

impl<'a, R: Borrow<Rule>> Change<'a, R> {
    /// A change of a token whose identity is not known.
    pub fn new(kept: &'a [R], removed: &'a [R], added: &'a [R]) -> Self {
        Self { kept, removed, added, acls: None }
    }

    fn may_widen(&self, options: Options<'a>) -> bool {
        !options.compares(self.removed.len()) || self.suspects(options).next().is_some()
    }

    /// The pairs of a changed rule and a rule that may allow more because of it.
    fn suspects(&self, options: Options<'a>) -> impl Iterator<Item = (&'a Rule, &'a Rule)> {
        let within = move |rules: &'a [R]| {
            rules.iter().map(R::borrow).filter(move |rule| options.includes(rule))
        };
        let (kept, added) = (self.kept, self.added);
        let uncovered = within(self.removed).filter(move |rule| options.counts(rule));
        let uncovered = uncovered.flat_map(move |rule| {
            within(kept).filter(|wider| rule.limits(wider)).map(move |wider| (rule, wider))
        });
        // Allowed parameters and wrapping bounds merge with those of another rule for the path.
        let granting = within(added).filter(|rule| !rule.is_plain_denial);
        // What an added rule lifts shows only where it meets another one.
        let lifted = granting.clone().filter(move |_| options.exempts_grants);
        let lifted = lifted.flat_map(move |rule| within(kept).map(move |other| (rule, other)));
        uncovered.chain(granting.map(|rule| (rule, rule))).chain(lifted)
    }

    /// Finds the first request, by path, where two suspects overlap and that only the changed rules
    /// allow.
    fn prove(&self, options: Options<'a>) -> Option<Example> {
        let pairs_max = if self.acls.is_some() { usize::MAX } else { PROOFS_MAX };
        let pairs = self.suspects(options).take(pairs_max);
        let paths = BTreeSet::from_iter(pairs.flat_map(|(one, other)| example_paths(one, other)));
        paths.into_iter().find_map(|path| match self.acls {
            Some([before, after]) => options.example(before, after, path),
            None => {
                let (before, after) =
                    (self.acl(self.removed, &path)?, self.acl(self.added, &path)?);
                options.example(&before, &after, path)
            }
        })
    }

    /// Compiles the kept rules and `changed`, as far as they touch `path`. Returns `None` if the
    /// outline of one does not tell all about it.
    fn acl(&self, changed: &[R], path: &str) -> Option<Acl> {
        let rules = self.kept.iter().chain(changed).map(R::borrow);
        let rules = rules.filter(|rule| rule.outline.touches(path)).map(Rule::restored);
        let policy = Policy { name: "".into(), rules: rules.collect::<Option<_>>()? };
        Some(Acl::compile(&[Arc::new(policy)], None, 0))
    }
}

impl Options<'_> {
    /// Whether this many removed rules are within [`Self::removed_max`].
    pub fn compares(&self, removed: usize) -> bool {
        self.removed_max.is_none_or(|max| removed <= max)
    }

    /// Finds a request to `path` that counts as wider access.
    fn example(&self, before: &Acl, after: &Acl, path: String) -> Option<Example> {
        let widens = |capability: &Capability| match Shift::of(
            before,
            after,
            &AccessRequest::new(&path, *capability),
        ) {
            Shift::Lifted => true,
            Shift::Granted => !self.exempts_grants,
            Shift::None | Shift::Lost => false,
        };
        let capability = Example::CAPABILITIES.into_iter().find(widens)?;
        Some(Example { path, capability })
    }

    fn includes(&self, rule: &Rule) -> bool {
        self.area.is_none_or(|area| area.iter().any(|pattern| rule.outline.touches(pattern)))
    }

    /// Whether the rule can limit the token at all.
    fn counts(&self, Rule { outline, is_of_default, .. }: &Rule) -> bool {
        if self.exempts_default && *is_of_default {
            return false;
        }
        let delegates = outline.pattern.starts_with("auth/") && !outline.grants.is_empty();
        !self.is_administrator || (outline.restricts && !(self.exempts_delegations && delegates))
    }
}

impl Rule {
    /// A rule of the policy with this name.
    pub fn of(policy: &str, rule: &RuleView<'_>) -> Self {
        let before_template = rule.path.split_once("{{").map(|(before, _)| before);
        Self {
            outline: Outline::of(rule),
            is_plain_denial: rule.grant.denies() && before_template.is_none(),
            may_rank_lower: before_template.is_some_and(|before| before.contains('+')),
            is_of_default: policy == DEFAULT_POLICY,
        }
    }

    /// The rules of a policy.
    pub fn all_of(policy: &Policy) -> Vec<Self> {
        policy.rules().map(|rule| Self::of(&policy.name, &rule)).collect()
    }

    /// A rule of a compiled ACL, whose templates are rendered.
    pub fn of_merged(rule: &MergedRule) -> Self {
        let (path, position) = (rule.pattern.text(), NO_POSITION);
        let selectors = Vec::new();
        Self::of("", &RuleView { path, selectors, position, grant: &rule.grant, expires_ms: None })
    }

    /// A rule that allows everything, which stands for policies that are not known.
    pub fn everything() -> Self {
        let mut outline = Outline { pattern: "*".into(), ..Outline::default() };
        outline.grants.extend(Example::CAPABILITIES.map(|it| it.name().to_owned()));
        outline.into()
    }

    /// Whether a token with both rules might be denied a request that `wider` alone allows.
    fn limits(&self, wider: &Self) -> bool {
        let (own, other) = (&self.outline, &wider.outline);
        let lacks_any = || other.grants.iter().any(|name| !own.grants.contains(name));
        own.limits(other) || (wider.may_rank_lower && lacks_any() && own.touches(&other.pattern))
    }

    /// The rule as a policy has it; `None` if it has a template, conditions or constraints.
    fn restored(&self) -> Option<policy::Rule> {
        let grant = if self.is_plain_denial {
            Grant::deny()
        } else if self.outline.restricts {
            return None;
        } else {
            let is_granted =
                |it: &Capability| self.outline.grants.iter().any(|name| name == it.name());
            let capabilities = Example::CAPABILITIES.into_iter().filter(is_granted).collect();
            Grant { capabilities, ..Grant::default() }
        };
        let path = RulePath::Plain(Pattern::derived(&self.outline.pattern));
        let (position, deny_hides_others, expires_ms) = (NO_POSITION, false, None);
        Some(policy::Rule { path, position, grant, deny_hides_others, expires_ms })
    }
}

/// A stored outline does not say how its rule restricts.
impl From<Outline> for Rule {
    fn from(outline: Outline) -> Self {
        Self { outline, is_plain_denial: false, may_rank_lower: false, is_of_default: false }
    }
}

/// The policy that every token has unless its creator opts out.
pub const DEFAULT_POLICY: &str = "default";
/// The most pairs of rules for which a comparison compiles ACLs to look for an example.
const PROOFS_MAX: usize = 8;
const NO_POSITION: Position = Position { line: 0, column: 0 };
