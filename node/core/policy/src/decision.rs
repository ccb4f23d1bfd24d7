//! The input and result of an [`Acl`](super::Acl) check.

use serde_json::{Map, Value};

use crate::acl::RuleId;
use crate::capability::Capability;
use crate::conditions::{Factor, Usage};
use crate::list_filter::ListFilter;

/// A request to authorize.
#[derive(Debug, Clone, Copy)]
pub struct AccessRequest<'a> {
    /// The canonical path, relative to the namespace; that of a LIST or SCAN ends in a slash.
    pub path: &'a str,
    /// The required capability.
    pub capability: Capability,
    /// Whether the route is root-protected.
    pub needs_sudo: bool,
    /// The body fields, or the query if there is no body, exactly as the handler sees them.
    pub parameters: Option<&'a Map<String, Value>>,
    /// The requested wrapping TTL.
    pub wrap_ttl_ms: Option<u64>,
    /// The requested page size of a LIST or SCAN.
    pub limit: PageLimit,
    /// The input of usage conditions. If `None`, a rule with conditions allows nothing.
    pub usage: Option<&'a Usage>,
    /// The approvals that this request has received.
    pub approved: &'a [Factor],
}

impl<'a> AccessRequest<'a> {
    /// A request without parameters or wrapping.
    pub fn new(path: &'a str, capability: Capability) -> Self {
        Self {
            path,
            capability,
            needs_sudo: false,
            parameters: None,
            wrap_ttl_ms: None,
            limit: PageLimit::Absent,
            usage: None,
            approved: &[],
        }
    }
}

/// The parameter `limit` of a LIST or SCAN.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PageLimit {
    /// Not specified.
    #[default]
    Absent,
    /// `max`: the policy's limit.
    Max,
    /// A number of keys; 0 for all.
    Count(u64),
    /// Negative, fractional, too large or not a number.
    Unreadable,
}

impl PageLimit {
    /// Parses the parameter.
    pub fn of(value: Option<&Value>) -> Self {
        match value {
            None => Self::Absent,
            Some(Value::String(text)) if text == "max" => Self::Max,
            Some(Value::String(text)) => text.parse().map_or(Self::Unreadable, Self::Count),
            Some(value) => value.as_u64().map_or(Self::Unreadable, Self::Count),
        }
    }
}

/// The result of an [`AccessRequest`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Decision<'a> {
    /// Whether the request is allowed.
    pub allowed: bool,
    /// Whether the caller has `sudo` on the path.
    pub sudo: bool,
    /// Whether the policy `root` decided.
    pub root: bool,
    /// The deciding rule; `None` if no rule matched, and for `root`.
    pub rule: Option<RuleId>,
    /// The reason for a denial.
    pub denied_because: Option<Denial<'a>>,
    /// The policy's page size, if the caller specified no number.
    pub names_max: Option<u64>,
    /// The filter for listed keys.
    pub list_filter: Option<&'a ListFilter>,
}

/// The reason for a denial. It contains names from policies, never caller input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Denial<'a> {
    /// No rule matches the path.
    #[error("no policy has a rule for this path; add one")]
    NoRule,
    /// The deciding rule says `deny`.
    #[error("the rule denies this path; remove 'deny', or add a more specific rule")]
    Explicit,
    /// The deciding rule lacks the capability.
    #[error("the rule does not grant '{}'; add it to the rule's capabilities", .0.name())]
    Capability(Capability),
    /// The route is protected and the deciding rule lacks `sudo`.
    #[error("this path is protected; add 'sudo' to the rule's capabilities")]
    Sudo,
    /// A template that might match could not be rendered.
    #[error("a templated rule that may cover this path could not be rendered; {0}")]
    Template(TemplateFault),
    /// The rule requires response wrapping.
    #[error("the rule requires response wrapping; set a wrap TTL")]
    WrapMissing,
    /// The wrapping TTL exceeds the maximum.
    #[error("the rule allows a wrap TTL of at most {} seconds", .0 / 1000)]
    WrapTooLong(u64),
    /// The wrapping TTL is below the minimum.
    #[error("the rule requires a wrap TTL of at least {} seconds", .0 / 1000)]
    WrapTooShort(u64),
    /// The merged minimum wrapping TTL exceeds the maximum.
    #[error("min_wrapping_ttl is above max_wrapping_ttl once the policies are merged; correct one")]
    WrapBounds,
    /// A parameter is missing.
    #[error("the rule requires the parameter '{0}'")]
    ParameterMissing(&'a str),
    /// A parameter is forbidden, or its value is.
    #[error("denied_parameters forbids the value of '{0}'")]
    ParameterDenied(&'a str),
    /// A parameter's value is not among the allowed ones.
    #[error("allowed_parameters does not allow the value of '{0}'")]
    ValueNotAllowed(&'a str),
    /// A parameter is not among the allowed ones.
    #[error("the request has a parameter that is not in allowed_parameters")]
    ParameterNotAllowed,
    /// The page size exceeds the policy's limit or is not a positive integer.
    #[error("the rule lists at most {0} names at once; send a limit from 1 to {0}, or 'max'")]
    PageLimit(u64),
    /// The client address is outside the allowed networks.
    #[error("the client's address is not in the rule's source_cidrs")]
    SourceNetwork,
    /// The request is outside the allowed time windows.
    #[error("the time is outside the rule's time_windows")]
    TimeWindow,
    /// The token was issued by an auth method that is not allowed.
    #[error("the token was not issued by one of the rule's auth_methods")]
    AuthMethod,
    /// The named approval is missing.
    #[error("the rule's control_group requires approval by the factor '{0}'")]
    Approval(&'a str),
}

/// Why a templated rule could not be rendered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum TemplateFault {
    /// The caller has no such entity, alias, group or metadata, or the selector is unknown.
    #[error("the caller's identity lacks a value that the template uses")]
    Missing,
    /// The value would change what the rule covers, or exceeds a limit.
    #[error(
        "a value of the caller's identity is too long or contains a character that is not allowed \
         in a path rule"
    )]
    Forbidden,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn page_limits_are_non_negative_integers() {
        let cases = [
            (json!(3), PageLimit::Count(3)),
            (json!("3"), PageLimit::Count(3)),
            (json!("0"), PageLimit::Count(0)),
            (json!("max"), PageLimit::Max),
            (json!("MAX"), PageLimit::Unreadable),
            (json!(-1), PageLimit::Unreadable),
            (json!("-1"), PageLimit::Unreadable),
            (json!(1e30), PageLimit::Unreadable),
            (json!("1e3"), PageLimit::Unreadable),
            (json!(1.5), PageLimit::Unreadable),
            (json!(null), PageLimit::Unreadable),
            (json!([1]), PageLimit::Unreadable),
        ];
        for (value, expected) in cases {
            assert_eq!(PageLimit::of(Some(&value)), expected, "{value}");
        }
        assert_eq!(PageLimit::of(None), PageLimit::Absent);
    }
}
