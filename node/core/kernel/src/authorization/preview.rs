//! Checks the policies of a token that need not exist. It never creates a `Permit`.

use conclave_barrier::Transaction;
use conclave_policy::{AccessRequest, Capability, Denial};
use serde_json::Value;

use super::{deciding_acl, letter_case, limit, parameters, rights_of, usage};
use crate::routing::{Location, Target};
use crate::system_route::TokenRule;
use crate::tokens::TokenRecord;
use crate::{Error, ErrorCode, Kernel, Request};

/// A routed request, of which some parameter values are unknown.
pub(crate) struct Preview<'a> {
    pub(crate) request: &'a Request,
    pub(crate) location: &'a Location<'a>,
    pub(crate) target: &'a Target,
    pub(crate) capability: Capability,
    /// The lower-case names of those parameters.
    pub(crate) unknown: &'a [String],
}

/// What the policies would decide, and why.
pub(crate) enum Forecast {
    Allowed,
    Denied(String),
    Unknown(String),
}

impl Preview<'_> {
    /// Follows `authorize`. A test compares the two on random requests.
    pub(crate) fn decide(
        &self,
        kernel: &Kernel,
        token: &TokenRecord,
        now_ms: u64,
        tx: &mut Transaction,
    ) -> Result<Forecast, Error> {
        let &Self { request, location, target, capability, unknown } = self;
        let rights = match rights_of(kernel, token, &location.namespace, now_ms, tx) {
            Err(error) if error.code == ErrorCode::PermissionDenied => {
                return Ok(Forecast::Unknown(NO_RIGHTS.into()));
            }
            rights => rights?,
        };
        let requested = AccessRequest::new(location.path.as_str(), capability);
        let acl = deciding_acl(kernel, &requested, token, &rights, now_ms, tx)?;
        let path = letter_case::for_policy(&acl, requested.path, Some(target), capability, tx)?;
        let parameters = acl.reads_parameters().then(|| parameters(request, None)).transpose()?;
        let usage = acl.has_conditions.then(|| usage(kernel, request, token, tx)).transpose()?;
        let decision = acl.decide(&AccessRequest {
            usage: usage.as_ref(),
            needs_sudo: target.needs_sudo(),
            parameters: parameters.as_ref(),
            wrap_ttl_ms: request.wrap.map(|wrap| wrap.ttl_ms),
            limit: limit(request),
            ..AccessRequest::new(&path, capability)
        });
        let rule = decision.rule.map(|rule| acl.rule(rule).grant.parameter_constraints());
        let rule = rule.map(Value::Object).unwrap_or_default();
        let is_undecided = |name: &str| {
            let lists = [&rule["allowed_parameters"][name], &rule["denied_parameters"][name]];
            unknown.iter().any(|it| it == name)
                && lists.iter().any(|values| values.get(0).is_some())
        };
        let depends_on = |name: &str| {
            Forecast::Unknown(format!("the policy checks the value of '{name}', which is hashed"))
        };
        let is_composite = matches!(target, Target::System { route, .. }
            if matches!(route.token, TokenRule::NeedsNoGrant));
        Ok(match decision.denied_because {
            None => unknown
                .iter()
                .find(|it| is_undecided(it))
                .map_or(Forecast::Allowed, |it| depends_on(it)),
            Some(Denial::ValueNotAllowed(name) | Denial::ParameterDenied(name))
                if is_undecided(name) =>
            {
                depends_on(name)
            }
            Some(Denial::PageLimit(_)) if unknown.iter().any(|it| it == "limit") => {
                depends_on("limit")
            }
            Some(Denial::AuthMethod | Denial::TimeWindow) => {
                Forecast::Unknown("the policy checks the time or the token's auth method".into())
            }
            Some(Denial::NoRule | Denial::Capability(_)) if is_composite && !acl.denies(&path) => {
                Forecast::Unknown("this route authorizes each of its steps".into())
            }
            Some(denial) => Forecast::Denied(denial.to_string()),
        })
    }
}

const NO_RIGHTS: &str = "the token's entity is missing or disabled here, or of another namespace";
