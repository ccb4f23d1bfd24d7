//! Restrictions that a token inherits from the tokens that created it.
//!
//! An ancestor's ACL is evaluated separately, so it grants nothing and overrides no rule. The rule
//! that would decide the ancestor's own request adds its conditions and approvals.

use std::borrow::Cow;
use std::sync::Arc;

use crate::acl::{Acl, Found};
use crate::conditions::Factor;
use crate::decision::{AccessRequest, Decision, Denial};
use crate::grant::Grant;

/// The ACL of a token that created the caller's token, directly or indirectly.
#[derive(Debug, Clone)]
pub struct Ancestor {
    acl: Arc<Acl>,
    keeps_denials: bool,
    is_same_entity: bool,
}

impl Ancestor {
    /// `keeps_denials` also applies its deny rules. Only a caller with the same entity can obtain
    /// approvals, because the ancestor could otherwise approve its own request.
    pub fn new(acl: Arc<Acl>, keeps_denials: bool, is_same_entity: bool) -> Self {
        Self { acl, keeps_denials, is_same_entity }
    }

    /// Its ACL.
    pub fn acl(&self) -> &Acl {
        &self.acl
    }

    /// Its rule for `path`, or the denial that the caller inherits.
    pub(crate) fn grant(&self, path: &str, lists: bool) -> Result<Option<&Grant>, Denial<'_>> {
        match self.acl.find(path, lists) {
            Found::Nothing => Ok(None),
            Found::Withheld(fault) => Err(Denial::Template(fault)),
            Found::Rule(id) => match &self.acl.rule(id).grant {
                grant if grant.denies() && self.keeps_denials => Err(Denial::Explicit),
                grant => Ok(Some(grant)),
            },
        }
    }

    /// Whether it denies `path` or has conditions for it.
    pub(crate) fn restricts(&self, path: &str) -> bool {
        let grant = self.grant(path, false);
        !grant.is_ok_and(|grant| grant.is_none_or(|grant| grant.conditions.is_empty()))
    }
}

impl Acl {
    /// Whether a descendant would inherit any restriction.
    pub fn restricts_descendants(&self, keeps_denials: bool) -> bool {
        self.has_conditions || (keeps_denials && (self.has_denials || !self.ancestors.is_empty()))
    }

    /// This ACL with the restrictions of `ancestors`.
    pub fn inheriting(&self, ancestors: Vec<Ancestor>) -> Self {
        let has_conditions =
            self.has_conditions || ancestors.iter().any(|ancestor| ancestor.acl.has_conditions);
        let mut acl = self.clone();
        (acl.ancestors, acl.has_conditions) = (ancestors, has_conditions);
        acl
    }

    /// The ancestors whose restrictions apply.
    pub fn ancestors(&self) -> &[Ancestor] {
        &self.ancestors
    }

    /// [`Self::decide`] for a path with a case-insensitive name. `variants` has the
    /// [deciding variant](Self::deciding_variant) of each ancestor.
    pub fn decide_with(
        &self,
        request: &AccessRequest<'_>,
        variants: &[Cow<'_, str>],
    ) -> Decision<'_> {
        let own = self.decide_own(request);
        if self.ancestors.is_empty()
            || !matches!(own.denied_because, None | Some(Denial::Approval(_)))
        {
            return own;
        }
        let denial = match self.inherited_factors(request, variants) {
            Ok(factors) => match factors.iter().find(|one| !request.approved.contains(one)) {
                Some(factor) => Denial::Approval(&factor.name),
                None => return own,
            },
            Err(denial) => denial,
        };
        let denied_because = Some(denial);
        Decision { allowed: false, denied_because, names_max: None, list_filter: None, ..own }
    }

    /// All approvals that a request needs. `None` if the caller cannot obtain them.
    pub fn required_factors(
        &self,
        request: &AccessRequest<'_>,
        variants: &[Cow<'_, str>],
    ) -> Option<Vec<Factor>> {
        let own = &self.rule(self.decide_own(request).rule?).grant;
        let mut factors: Vec<Factor> = own.factors(request.capability).cloned().collect();
        for factor in self.inherited_factors(request, variants).ok()? {
            if !factors.contains(factor) {
                factors.push(factor.clone());
            }
        }
        Some(factors)
    }

    /// Checks the ancestors' conditions, and returns the approvals that they require.
    fn inherited_factors(
        &self,
        request: &AccessRequest<'_>,
        variants: &[Cow<'_, str>],
    ) -> Result<Vec<&Factor>, Denial<'_>> {
        let mut factors = Vec::new();
        for (index, ancestor) in self.ancestors.iter().enumerate() {
            let path = variants.get(index).map_or(request.path, |variant| &**variant);
            let Some(grant) = ancestor.grant(path, request.capability.lists())? else { continue };
            grant.conditions.iter().try_for_each(|conditions| conditions.check(request.usage))?;
            for factor in grant.factors(request.capability) {
                if !ancestor.is_same_entity {
                    return Err(Denial::Approval(&factor.name));
                }
                factors.push(factor);
            }
        }
        Ok(factors)
    }
}
