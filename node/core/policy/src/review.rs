//! Evaluation without a request, for access reviews: what policies allow if their conditions hold.

use std::borrow::Cow;

use serde_json::{Map, Value, json};

use crate::acl::{Acl, Found, MergedRule};
use crate::capability::Capability;
use crate::decision::{AccessRequest, Denial};
use crate::grant::Grant;
use crate::policy::{Policy, Position, Rule, RulePath};

/// A capability that a caller has on a path, provided that its request meets the constraints.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Permission<'a> {
    /// The deciding rule; `None` for the `root` policy.
    pub rule: Option<&'a MergedRule>,
    /// The constraints, including inherited ones, in policy syntax. All must hold.
    pub constraints: Vec<Value>,
}

/// One rule of a [`Policy`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RuleView<'a> {
    /// The path pattern or template.
    pub path: String,
    /// The identity values that the path uses; empty unless it is a template.
    pub selectors: Vec<&'a str>,
    /// The start of the rule.
    pub position: Position,
    /// The capabilities and constraints.
    pub grant: &'a Grant,
    /// The expiry time, in Unix milliseconds.
    pub expires_ms: Option<u64>,
}

impl Acl {
    /// Like [`Self::decide_with`], but returns the constraints on parameters, wrapping and usage
    /// instead of checking them. **Not for authorization.**
    pub fn permission(
        &self,
        request: &AccessRequest<'_>,
        variants: &[Cow<'_, str>],
    ) -> Option<Permission<'_>> {
        let mut permission = Permission { rule: None, constraints: Vec::new() };
        if !self.root {
            let rule = self.deciding_rule(request.path, request.capability)?;
            if !rule.grant.can_allow(request) {
                return None;
            }
            permission.rule = Some(rule);
            permission.constraints = rule.grant.constraints(request.capability);
        }
        for (index, ancestor) in self.ancestors.iter().enumerate() {
            let path = variants.get(index).map_or(request.path, |variant| &**variant);
            for constraint in ancestor.constraints(&AccessRequest { path, ..*request })? {
                if !permission.constraints.contains(&constraint) {
                    permission.constraints.push(constraint);
                }
            }
        }
        Some(permission)
    }

    /// The rule that allows or denies `capability` on `path`, without those of ancestors.
    pub fn deciding_rule(&self, path: &str, capability: Capability) -> Option<&MergedRule> {
        match self.find(path, capability.lists()) {
            Found::Rule(id) => Some(self.rule(id)),
            Found::Nothing | Found::Withheld(_) => None,
        }
    }

    /// The path prefixes that are denied because a template could not be rendered.
    pub fn withheld_prefixes(&self) -> impl Iterator<Item = &str> {
        self.unrendered.iter().filter_map(|rule| rule.denied_prefix.as_deref())
    }
}

impl Grant {
    /// Whether the request is allowed, or denied only for something that the client can change.
    pub(crate) fn can_allow(&self, request: &AccessRequest<'_>) -> bool {
        !matches!(
            self.check(request),
            Err(Denial::Explicit | Denial::Capability(_) | Denial::Sudo | Denial::WrapBounds)
        )
    }

    /// All that a request for `capability` must meet.
    pub(crate) fn constraints(&self, capability: Capability) -> Vec<Value> {
        let mut own =
            if capability.takes_parameters() { self.parameter_constraints() } else { Map::new() };
        let wrap_ttl_ms_min = self.with_unmerged().filter_map(|grant| grant.wrap_ttl_ms_min).max();
        for (key, limit) in [
            ("min_wrapping_ttl", wrap_ttl_ms_min.map(|ms| ms / 1000)),
            ("max_wrapping_ttl", self.wrap_ttl_ms_max.map(|ms| ms / 1000)),
            ("pagination_limit", self.page_max.filter(|_| capability.lists())),
        ] {
            if let Some(limit) = limit {
                own.insert(key.to_owned(), Value::from(limit));
            }
        }
        if capability.lists() && self.filter().is_some() {
            own.insert("filtered_keys".to_owned(), Value::Bool(true));
        }
        if capability == Capability::Subscribe {
            own.insert("subscribe_event_types".to_owned(), json!(self.event_types));
        }
        let mut all = self.usage_constraints(capability);
        if !own.is_empty() {
            all.push(Value::Object(own));
        }
        all
    }

    /// The usage conditions and approvals of `capability`.
    pub(crate) fn usage_constraints(&self, capability: Capability) -> Vec<Value> {
        let written = self.conditions.iter().filter(|conditions| !conditions.written.is_empty());
        let approvals = self.factors(capability).map(|factor| {
            json!({"control_group": {
                "factor": factor.name,
                "approvals": factor.approvals,
                "group_names": factor.group_names,
                "group_ids": factor.group_ids,
            }})
        });
        written.map(|conditions| json!(conditions.written)).chain(approvals).collect()
    }
}

impl Policy {
    /// The rules, in source order.
    pub fn rules(&self) -> impl Iterator<Item = RuleView<'_>> {
        self.rules.iter().map(view)
    }

    /// Removes the rules that `keep` rejects.
    pub fn retain(&mut self, mut keep: impl FnMut(&RuleView<'_>) -> bool) {
        self.rules.retain(|rule| keep(&view(rule)));
        self.rules.shrink_to_fit();
    }
}

fn view(rule: &Rule) -> RuleView<'_> {
    RuleView {
        path: rule.path.text(),
        selectors: match &rule.path {
            RulePath::Plain(_) => Vec::new(),
            RulePath::Template(template) => template.selectors().collect(),
        },
        position: rule.position,
        grant: &rule.grant,
        expires_ms: rule.expires_ms,
    }
}
