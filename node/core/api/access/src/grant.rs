//! A subject's access to a path, with the reasons for it.

use conclave_budget::Charge;
use conclave_kernel::Error;
use conclave_kernel::wall_time::WallTime;
use conclave_policy::{Capability, MergedRule, Permission, ROOT_POLICY, Source, weight};
use serde_json::{Value, json};

use crate::evaluator::{Caller, Evaluator};
use crate::groups::Groups;
use crate::subject::Subject;

/// Capabilities on one path that have the same rule and conditions.
pub(crate) struct Grant {
    pub(crate) path: String,
    pub(crate) capabilities: Vec<Capability>,
    /// `None` for the `root` policy.
    rule: Option<String>,
    sources: Vec<Source>,
    conditions: Vec<Value>,
}

impl Grant {
    pub(crate) fn new(
        path: String,
        capability: Capability,
        permission: Permission<'_>,
        caller: &Caller,
    ) -> Self {
        let Permission { rule, constraints: mut conditions, .. } = permission;
        if !caller.assumed.is_empty() {
            conditions.push(json!({"identity": caller.assumed}));
        }
        let sources = rule.map(|rule| rule.sources.clone()).unwrap_or_default();
        Self {
            path,
            capabilities: vec![capability],
            rule: rule.map(|rule| rule.pattern.text()),
            sources,
            conditions,
        }
    }

    /// No access to a part of what other rules grant.
    pub(crate) fn denial(path: String, rule: Option<&MergedRule>) -> Self {
        let sources = rule.map(|rule| rule.sources.clone()).unwrap_or_default();
        Self {
            rule: Some(path.clone()),
            path,
            capabilities: vec![Capability::Deny],
            sources,
            conditions: Vec::new(),
        }
    }

    /// The approximate size in bytes, including that of one [`Self::view`].
    pub(crate) fn weight(&self) -> usize {
        let sources = self.sources.iter().map(|source| VIEW_BYTES + source.policy.len());
        VIEW_BYTES
            + 4 * self.path.len()
            + sources.sum::<usize>()
            + weight::of_values(&self.conditions)
    }

    /// Adds it to `grants`, merged with one that differs only in its capabilities.
    pub(crate) fn add_to(self, grants: &mut Vec<Self>, memory: &mut Charge) -> Result<(), Error> {
        let is_alike = |other: &&mut Self| {
            (&other.path, &other.rule, &other.conditions)
                == (&self.path, &self.rule, &self.conditions)
                && other
                    .sources
                    .iter()
                    .map(|one| &one.policy)
                    .eq(self.sources.iter().map(|one| &one.policy))
        };
        match grants.iter_mut().find(is_alike) {
            Some(other) => other.capabilities.extend(self.capabilities),
            None => {
                memory.add(self.weight())?;
                grants.push(self);
            }
        }
        Ok(())
    }

    pub(crate) fn view(
        &self,
        subject: &Subject,
        evaluator: &Evaluator,
        groups: &Groups,
        wall: WallTime,
    ) -> Value {
        let contributes = |source: &&Source| {
            self.capabilities.iter().any(|one| source.capabilities.contains(*one))
        };
        let sources = self.sources.iter().filter(contributes).map(|source| {
            let policy = &*source.policy;
            let is_direct = subject.direct_policies.iter().any(|name| name == policy);
            let via = if is_direct { Vec::new() } else { groups.chain(&subject.groups, policy) };
            let mut view = json!({"policy": policy, "line": source.position.line, "via": via});
            if let Some(expiry_ms) = evaluator.expiry_ms(source) {
                view["expiration"] = wall.format(expiry_ms).into();
            }
            view
        });
        let root =
            self.rule.is_none().then(|| json!({"policy": ROOT_POLICY, "line": 0, "via": []}));
        let networks =
            (!subject.bound_cidrs.is_empty()).then(|| json!({"bound_cidrs": subject.bound_cidrs}));
        let capabilities: Vec<_> = self.capabilities.iter().map(|one| one.name()).collect();
        let mut view = json!({"path": self.path, "capabilities": capabilities, "rule": self.rule.as_deref().unwrap_or("*")});
        view["sources"] = sources.chain(root).collect();
        view["conditions"] = self.conditions.iter().cloned().chain(networks).collect();
        view
    }
}

/// The size of a small JSON object.
const VIEW_BYTES: usize = 768;
