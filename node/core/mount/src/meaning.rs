//! How a field of a role restricts access.

use schemars::Schema;
use schemars::transform::Transform;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Hint, Route};

/// How a field restricts: `#[schemars(transform = Meaning::Limit)]`.
///
/// After a forced promotion, the core applies the old cluster's changes of a role as far as they
/// only restrict. Every field of a role must declare this, or a test fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Meaning {
    /// The policies that a token gets.
    Policies,
    /// The policies from which a token's creator chooses. An empty list allows all of the creator's.
    AllowedPolicies,
    /// A request must match one entry, so an empty list allows nobody.
    AllowList,
    /// A request must match one entry, but an empty list may allow everyone.
    Bound,
    /// CIDR blocks that must contain the client's address. An empty list allows every address.
    BoundNetworks,
    /// The names that a credential may have. Whether an empty list allows all or none depends on
    /// other fields.
    Scope,
    /// A [`Self::Scope`] of CIDR blocks.
    ScopeNetworks,
    /// A [`Self::Scope`] of domains, which may include their subdomains.
    ScopeDomains,
    /// `true` restricts.
    Requirement,
    /// `false` restricts.
    Permission,
    /// A smaller number restricts, but 0 selects a default.
    Limit,
    /// It has no effect on access.
    Neutral,
    /// A change may restrict or grant, so an operator must decide.
    Other,
}

impl Meaning {
    /// The meaning that the request type of `route` declares for a field.
    pub fn of(route: &Route, field: &str) -> Option<Self> {
        let mut hints = route.bodies.iter().filter_map(|body| body.hints(Some(field)));
        hints.find_map(|hints| Self::deserialize(hints.get(KEY)?).ok())
    }
}

impl Transform for Meaning {
    fn transform(&mut self, schema: &mut Schema) {
        schema.ensure_object().entry(Hint::KEY).or_insert(Value::Null)[KEY] = json!(self);
    }
}

const KEY: &str = "meaning";
