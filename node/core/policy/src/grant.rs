//! The capabilities and constraints of a rule.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Map, Value};

use crate::capability::{Capabilities, Capability};
use crate::conditions::{Conditions, Factor};
use crate::decision::{AccessRequest, Denial, PageLimit};
use crate::list_filter::ListFilter;
use crate::parameters::{ParameterRules, Permitted};

/// The page size parameter of LIST and SCAN.
pub(crate) const LIMIT: &str = "limit";

/// Capabilities and their constraints. A deny grant has no constraints.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Grant {
    /// The granted capabilities.
    pub capabilities: Capabilities,
    /// `allowed_parameters`. If empty, any parameter is allowed.
    pub(crate) allowed: ParameterRules,
    /// `denied_parameters`, which override allowed ones.
    pub(crate) denied: ParameterRules,
    /// `required_parameters`, in lower case.
    pub(crate) required: BTreeSet<Box<str>>,
    pub(crate) wrap_ttl_ms_min: Option<u64>,
    /// Either bound makes response wrapping mandatory.
    pub(crate) wrap_ttl_ms_max: Option<u64>,
    /// The maximum page size of a LIST or SCAN.
    pub(crate) page_max: Option<u64>,
    pub(crate) list_filter: Option<ListFilter>,
    /// Globs of the event types that `subscribe` covers.
    pub(crate) event_types: BTreeSet<Box<str>>,
    /// The usage conditions of every merged rule. All must hold.
    pub(crate) conditions: Vec<Arc<Conditions>>,
    /// Constraints of rules without capabilities. Merging them could widen access, so they are
    /// checked separately. Their list filter applies only if there is no other.
    pub(crate) unmerged: Option<Box<Grant>>,
}

impl Grant {
    pub(crate) fn deny() -> Self {
        Self { capabilities: [Capability::Deny].into_iter().collect(), ..Self::default() }
    }

    /// Removes the capabilities and keeps the constraints.
    pub(crate) fn into_constraints(mut self) -> Self {
        self.event_types.clear();
        let unmerged = Self {
            allowed: std::mem::take(&mut self.allowed),
            wrap_ttl_ms_min: self.wrap_ttl_ms_min.take(),
            list_filter: self.list_filter.take(),
            ..Self::default()
        };
        Self { capabilities: Capabilities::default(), unmerged: Some(Box::new(unmerged)), ..self }
    }

    /// Whether the capability is `deny`.
    pub fn denies(&self) -> bool {
        self.capabilities.contains(Capability::Deny)
    }

    /// Whether it denies, has conditions or constraints, or only overrides wider rules.
    pub(crate) fn restricts(&self) -> bool {
        let limits = |grant: &Self| {
            grant.wrap_ttl_ms_min.or(grant.wrap_ttl_ms_max).or(grant.page_max).is_some()
        };
        self.denies()
            || (!self.capabilities.grants_any() && self.unmerged.is_none())
            || !self.conditions.is_empty()
            || self.reads_parameters()
            || self.filter().is_some()
            || self.with_unmerged().any(limits)
    }

    /// Whether `subscribe_event_types` includes this type.
    pub fn covers_event(&self, event_type: &str) -> bool {
        self.event_types.iter().any(|glob| conclave_mount::pattern::matches_glob(glob, event_type))
    }

    /// Whether it has parameter constraints.
    pub fn reads_parameters(&self) -> bool {
        self.with_unmerged().any(|grant| !grant.allowed.is_empty())
            || !(self.denied.is_empty() && self.required.is_empty())
    }

    /// The parameter constraints, as the keys of a rule in a JSON policy.
    pub fn parameter_constraints(&self) -> Map<String, Value> {
        let allowed = self.with_unmerged().map(|grant| &grant.allowed).find(|it| !it.is_empty());
        let mut keys = Map::new();
        for (key, rules) in
            [("allowed_parameters", allowed), ("denied_parameters", Some(&self.denied))]
        {
            if let Some(rules) = rules.filter(|rules| !rules.is_empty()) {
                keys.insert(key.into(), rules.iter().collect());
            }
        }
        if !self.required.is_empty() {
            keys.insert(
                "required_parameters".into(),
                self.required.iter().map(|it| &**it).collect(),
            );
        }
        keys
    }

    /// The effective list filter.
    pub(crate) fn filter(&self) -> Option<&ListFilter> {
        self.with_unmerged().find_map(|grant| grant.list_filter.as_ref())
    }

    /// Merges a rule with the same pattern. Capabilities and parameters are combined, the smaller
    /// wrapping bounds and page size win, and `deny` overrides everything.
    pub(crate) fn merge(&mut self, other: &Self) {
        if self.denies() || other.denies() {
            *self = Self::deny();
            return;
        }
        self.capabilities = self.capabilities.union(other.capabilities);
        self.conditions.extend_from_slice(&other.conditions);
        self.event_types.extend(other.event_types.iter().cloned());
        self.allowed.merge(&other.allowed);
        self.denied.merge(&other.denied);
        for name in &other.required {
            self.require(name);
        }
        self.wrap_ttl_ms_min = smaller(self.wrap_ttl_ms_min, other.wrap_ttl_ms_min);
        self.wrap_ttl_ms_max = smaller(self.wrap_ttl_ms_max, other.wrap_ttl_ms_max);
        self.page_max = smaller(self.page_max, other.page_max);
        if self.list_filter.is_none() {
            self.list_filter.clone_from(&other.list_filter);
        }
        if let Some(unmerged) = &other.unmerged {
            self.unmerged.get_or_insert_default().merge(unmerged);
        }
    }

    pub(crate) fn require(&mut self, name: &str) {
        self.required.insert(name.to_lowercase().into());
    }

    /// Checks a request, and returns the page size to apply.
    pub(crate) fn check(&self, request: &AccessRequest<'_>) -> Result<Option<u64>, Denial<'_>> {
        if self.denies() {
            return Err(Denial::Explicit);
        }
        if !self.capabilities.contains(request.capability) {
            return Err(Denial::Capability(request.capability));
        }
        if request.needs_sudo && !self.capabilities.contains(Capability::Sudo) {
            return Err(Denial::Sudo);
        }
        self.check_wrapping(request.wrap_ttl_ms)?;
        if request.capability.takes_parameters() {
            self.check_parameters(request.parameters)?;
        }
        let page = if request.capability.lists() { self.page(request.limit)? } else { None };
        self.conditions.iter().try_for_each(|conditions| conditions.check(request.usage))?;
        // Checked last, so that only an otherwise allowed request waits for approval.
        match self.factors(request.capability).find(|one| !request.approved.contains(one)) {
            Some(factor) => Err(Denial::Approval(&factor.name)),
            None => Ok(page),
        }
    }

    /// The approvals that a capability needs.
    pub fn factors(&self, capability: Capability) -> impl Iterator<Item = &Factor> {
        let all = self.conditions.iter().flat_map(|conditions| &conditions.factors);
        all.filter(move |factor| factor.controls(capability))
    }

    /// Whether this wrapping TTL is allowed.
    pub fn may_wrap(&self, ttl_ms: u64) -> bool {
        self.check_wrapping(Some(ttl_ms)).is_ok()
    }

    fn check_wrapping(&self, ttl_ms: Option<u64>) -> Result<(), Denial<'_>> {
        let min = self.with_unmerged().filter_map(|grant| grant.wrap_ttl_ms_min).max();
        let max = self.wrap_ttl_ms_max;
        if min.is_none() && max.is_none() {
            return Ok(());
        }
        if let (Some(min), Some(max)) = (min, max)
            && max < min
        {
            return Err(Denial::WrapBounds);
        }
        let ttl_ms = ttl_ms.ok_or(Denial::WrapMissing)?;
        match (min, max) {
            (_, Some(max)) if ttl_ms > max => Err(Denial::WrapTooLong(max)),
            (Some(min), _) if ttl_ms < min => Err(Denial::WrapTooShort(min)),
            _ => Ok(()),
        }
    }

    /// A required parameter must be in lower case and not `null`, as its handler reads it. Allowed
    /// and denied names are case-insensitive.
    fn check_parameters(&self, parameters: Option<&Map<String, Value>>) -> Result<(), Denial<'_>> {
        for name in &self.required {
            if parameters.and_then(|parameters| parameters.get(&**name)).is_none_or(Value::is_null)
            {
                return Err(Denial::ParameterMissing(name));
            }
        }
        for (name, value) in parameters.into_iter().flatten() {
            if let Some(name) = self.denied.forbids(name, value) {
                return Err(Denial::ParameterDenied(name));
            }
        }
        for (name, value) in parameters.into_iter().flatten() {
            for grant in self.with_unmerged() {
                match grant.allowed.permits(name, value) {
                    Permitted::Yes => {}
                    Permitted::ValueMissing(name) => return Err(Denial::ValueNotAllowed(name)),
                    Permitted::NameMissing => return Err(Denial::ParameterNotAllowed),
                }
            }
        }
        Ok(())
    }

    pub(crate) fn with_unmerged(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.unmerged.as_deref())
    }

    /// The page size to apply. A requested 0 means all keys, so it exceeds every limit.
    fn page(&self, limit: PageLimit) -> Result<Option<u64>, Denial<'_>> {
        let Some(max) = self.page_max else { return Ok(None) };
        match limit {
            PageLimit::Absent if self.required.contains(LIMIT) => {
                Err(Denial::ParameterMissing(LIMIT))
            }
            PageLimit::Absent | PageLimit::Max => Ok(Some(max)),
            PageLimit::Count(count) if (1..=max).contains(&count) => Ok(None),
            PageLimit::Count(_) | PageLimit::Unreadable => Err(Denial::PageLimit(max)),
        }
    }
}

fn smaller(a: Option<u64>, b: Option<u64>) -> Option<u64> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        _ => a.or(b),
    }
}
