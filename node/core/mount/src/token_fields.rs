//! The `token_*` settings that the users and roles of every auth method have.

mod unprefixed;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::fields::{Boolean, DurationMs, Integer, StringList, present};
use crate::internal::Meaning;
use crate::{EngineError, ErrorCode, Hint, Login, Networks, Response, TokenKind};

pub use unprefixed::DeprecatedTokenFields;

/// Each name counts as at least 32 bytes, for the cost of loading its policy.
const POLICY_BYTES_MAX: usize = 64 << 10;
const POLICIES_MAX: usize = POLICY_BYTES_MAX / 32;
const NETWORKS_MAX: usize = 128;
/// The longest policy name or CIDR block.
const ENTRY_BYTES_MAX: usize = 256;

/// The token settings as they are stored in a user's or role's record. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TokenFields {
    /// Policy names as the client wrote them. [`Self::policy_names`] normalizes them.
    #[prost(string, repeated, tag = "1")]
    pub policies: Vec<String>,
    /// The initial TTL; 0 means the mount's default.
    #[prost(uint64, tag = "2")]
    pub ttl_ms: u64,
    /// The maximum TTL; 0 means the mount's maximum.
    #[prost(uint64, tag = "3")]
    pub max_ttl_ms: u64,
    /// If not 0, the token is periodic: each renewal resets its TTL to this value.
    #[prost(uint64, tag = "4")]
    pub period_ms: u64,
    /// If not 0, a hard limit on the token's lifetime.
    #[prost(uint64, tag = "5")]
    pub explicit_max_ttl_ms: u64,
    /// The number of uses; 0 means unlimited.
    #[prost(uint64, tag = "6")]
    pub num_uses: u64,
    /// Valid CIDR blocks or addresses, in the order that the client wrote them.
    #[prost(string, repeated, tag = "7")]
    pub bound_cidrs: Vec<String>,
    /// Whether the `default` policy is omitted.
    #[prost(bool, tag = "8")]
    pub no_default_policy: bool,
    /// The token type: 0 for the mount's default, 1 for service, 2 for batch.
    #[prost(uint32, tag = "9")]
    pub kind: u32,
    /// Whether the token is bound to the IP address of its login.
    #[prost(bool, tag = "10")]
    pub strictly_bind_ip: bool,
}

/// The token settings in a request body. Omitted fields keep their values.
#[derive(Debug, Default, Deserialize, JsonSchema)]
pub struct TokenFieldsBody {
    /// Policies attached to issued tokens.
    #[serde(default, deserialize_with = "present")]
    #[schemars(transform = Hint::Essential(8), transform = Hint::policies())]
    #[schemars(transform = Meaning::Policies)]
    token_policies: Option<StringList>,
    /// Initial TTL of issued tokens.
    #[schemars(transform = Hint::Essential(9), transform = Meaning::Limit)]
    token_ttl: Option<DurationMs>,
    /// Maximum TTL of issued tokens, including renewals.
    #[schemars(transform = Meaning::Limit)]
    token_max_ttl: Option<DurationMs>,
    /// If set, tokens are periodic: each renewal resets the TTL to this value.
    #[schemars(transform = Meaning::Limit)]
    token_period: Option<DurationMs>,
    /// Hard limit on the lifetime of issued tokens, periodic ones included.
    #[schemars(transform = Meaning::Limit)]
    token_explicit_max_ttl: Option<DurationMs>,
    /// Number of times a token can be used; 0 means unlimited.
    #[schemars(transform = Meaning::Limit)]
    token_num_uses: Option<Integer>,
    /// CIDR blocks from which clients can log in and use the token.
    #[serde(default, deserialize_with = "present")]
    #[schemars(transform = Meaning::BoundNetworks)]
    token_bound_cidrs: Option<StringList>,
    /// Do not attach the `default` policy.
    #[serde(default, deserialize_with = "present")]
    #[schemars(transform = Meaning::Other)]
    token_no_default_policy: Option<Boolean>,
    /// Token type: `service`, `batch` or `default`.
    #[schemars(transform = Hint::OneOf(&["service", "batch", "default"]))]
    #[schemars(transform = Meaning::Other)]
    token_type: Option<String>,
    /// Bind each token to the IP address of its login.
    #[schemars(transform = Meaning::Requirement)]
    token_strictly_bind_ip: Option<Boolean>,
}

/// The token settings in a response, with durations in seconds. Include it with
/// `#[serde(flatten)]`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TokenFieldsView<'a> {
    token_bound_cidrs: &'a [String],
    token_explicit_max_ttl: u64,
    token_max_ttl: u64,
    token_no_default_policy: bool,
    token_num_uses: u64,
    token_period: u64,
    token_policies: &'a [String],
    token_strictly_bind_ip: bool,
    token_ttl: u64,
    token_type: &'static str,
}

impl TokenFieldsBody {
    /// Updates the settings that were sent, and validates the result.
    ///
    /// # Errors
    /// `InvalidRequest`, naming the field.
    pub fn apply(self, fields: &mut TokenFields) -> Result<(), EngineError> {
        if let Some(StringList(policies)) = self.token_policies {
            fields.set_policies_as_written(policies)?;
        }
        if let Some(StringList(networks)) = self.token_bound_cidrs {
            fields.set_bound_cidrs(networks)?;
        }
        if let Some(kind) = self.token_type {
            fields.kind = parse_kind(&kind)?;
        }
        let durations = [
            (self.token_ttl, &mut fields.ttl_ms),
            (self.token_max_ttl, &mut fields.max_ttl_ms),
            (self.token_period, &mut fields.period_ms),
            (self.token_explicit_max_ttl, &mut fields.explicit_max_ttl_ms),
        ];
        for (sent, field) in durations {
            if let Some(DurationMs(ms)) = sent {
                *field = ms;
            }
        }
        if let Some(Integer(uses)) = self.token_num_uses {
            fields.num_uses = uses;
        }
        if let Some(Boolean(omit)) = self.token_no_default_policy {
            fields.no_default_policy = omit;
        }
        if let Some(Boolean(bind)) = self.token_strictly_bind_ip {
            fields.strictly_bind_ip = bind;
        }
        fields.check()
    }
}

impl TokenFields {
    /// The policy names in lower case, sorted and unique.
    #[must_use]
    pub fn policy_names(&self) -> Vec<String> {
        let names: BTreeSet<_> = self.policies.iter().map(|name| name.to_lowercase()).collect();
        names.into_iter().collect()
    }

    /// Replaces the policies, and keeps their order and case for clients that compare what they read.
    ///
    /// # Errors
    /// As [`Self::set_policies`].
    pub fn set_policies_as_written(
        &mut self,
        mut policies: Vec<String>,
    ) -> Result<(), EngineError> {
        self.set_policies(policies.clone())?;
        // Older nodes recognize only this form when they refuse a login with the root policy.
        for policy in
            policies.iter_mut().filter(|policy| policy.trim().eq_ignore_ascii_case("root"))
        {
            "root".clone_into(policy);
        }
        self.policies = policies;
        Ok(())
    }

    /// Replaces the policies with their normalized names.
    ///
    /// # Errors
    /// `InvalidRequest` if there are too many, or if a name is invalid or too long.
    pub fn set_policies(&mut self, policies: Vec<String>) -> Result<(), EngineError> {
        let policies: Vec<_> = policies.into_iter().map(|policy| policy.to_lowercase()).collect();
        check_entries("token_policies", &policies, POLICIES_MAX)?;
        check_policies_size(&policies)?;
        policies.iter().try_for_each(|policy| check_policy_name(policy))?;
        self.policies = BTreeSet::from_iter(policies).into_iter().collect();
        Ok(())
    }

    /// Replaces the CIDR blocks.
    ///
    /// # Errors
    /// `InvalidRequest` if there are too many, or if one is invalid.
    pub fn set_bound_cidrs(&mut self, networks: Vec<String>) -> Result<(), EngineError> {
        check_entries("token_bound_cidrs", &networks, NETWORKS_MAX)?;
        if Networks::parse(&networks).is_err() {
            return Err(EngineError::invalid(
                "'token_bound_cidrs' must hold IP addresses or CIDR blocks, such as 10.1.0.0/16",
            ));
        }
        self.bound_cidrs = Networks::shorten(networks);
        Ok(())
    }

    /// Checks that the settings are consistent.
    ///
    /// # Errors
    /// `InvalidRequest`, with Vault's message.
    pub fn check(&self) -> Result<(), EngineError> {
        if self.max_ttl_ms > 0 && self.ttl_ms > self.max_ttl_ms {
            return Err(EngineError::invalid("'token_ttl' cannot be greater than 'token_max_ttl'"));
        }
        if self.kind == KIND_BATCH && self.period_ms > 0 {
            return Err(EngineError::invalid(
                "'token_type' cannot be 'batch' when set to generate periodic tokens",
            ));
        }
        if self.kind == KIND_BATCH && self.num_uses > 0 {
            return Err(EngineError::invalid(
                "'token_type' cannot be 'batch' when set to generate tokens with limited use count",
            ));
        }
        Ok(())
    }

    /// The settings for a response.
    #[must_use]
    pub fn view(&self) -> TokenFieldsView<'_> {
        TokenFieldsView {
            token_bound_cidrs: &self.bound_cidrs,
            token_explicit_max_ttl: self.explicit_max_ttl_ms / 1000,
            token_max_ttl: self.max_ttl_ms / 1000,
            token_no_default_policy: self.no_default_policy,
            token_num_uses: self.num_uses,
            token_period: self.period_ms / 1000,
            token_policies: &self.policies,
            token_strictly_bind_ip: self.strictly_bind_ip,
            token_ttl: self.ttl_ms / 1000,
            token_type: match self.kind {
                KIND_SERVICE => "service",
                KIND_BATCH => "batch",
                _ => "default",
            },
        }
    }

    /// Builds the [`Login`] with these settings for an authenticated user who connects from
    /// `address`.
    ///
    /// # Errors
    /// `PermissionDenied` if the address is outside the bound CIDR blocks.
    pub fn login(
        &self,
        alias: &str,
        metadata: BTreeMap<String, String>,
        address: Option<IpAddr>,
    ) -> Result<Login, EngineError> {
        let denied = || EngineError::new(ErrorCode::PermissionDenied, "permission denied");
        if !Networks::parse(&self.bound_cidrs)?.admit(address) {
            return Err(denied());
        }
        let bound_cidrs = match (self.strictly_bind_ip, address) {
            (true, Some(address)) => vec![address.to_canonical().to_string()],
            (true, None) => return Err(denied()),
            (false, _) => self.bound_cidrs.clone(),
        };
        Ok(Login {
            alias: alias.to_owned(),
            groups: Vec::new(),
            display_name: alias.to_owned(),
            policies: self.policy_names(),
            metadata,
            ttl_ms: self.ttl_ms,
            max_ttl_ms: self.max_ttl_ms,
            period_ms: self.period_ms,
            explicit_max_ttl_ms: self.explicit_max_ttl_ms,
            num_uses: self.num_uses,
            bound_cidrs,
            no_default_policy: self.no_default_policy,
            kind: match self.kind {
                KIND_SERVICE => TokenKind::Service,
                KIND_BATCH => TokenKind::Batch,
                _ => TokenKind::Default,
            },
        })
    }
}

/// Removes `token_strictly_bind_ip`, which Vault does not have, from a role that does not set it.
pub(crate) fn without_unset_extension(mut response: Response) -> Result<Response, EngineError> {
    let data = response.data.as_deref().unwrap_or_default();
    if let Ok(serde_json::Value::Object(mut role)) = serde_json::from_slice(data)
        && role.remove("token_strictly_bind_ip") == Some(false.into())
    {
        response.data = Response::json(&role)?.data;
    }
    Ok(response)
}

/// Checks that `name` is a valid policy name.
///
/// # Errors
/// `InvalidRequest`.
pub fn check_policy_name(name: &str) -> Result<(), EngineError> {
    crate::path::check(name).map_err(|_| {
        EngineError::invalid(
            "invalid policy name: it must have no empty segment and no invisible character",
        )
    })
}

/// Limits the policies of a token, role, entity or group by the size of their names.
///
/// # Errors
/// `InvalidRequest`.
pub fn check_policies_size(names: &[String]) -> Result<(), EngineError> {
    let size = |name: &String| name.len().clamp(POLICY_BYTES_MAX / POLICIES_MAX, ENTRY_BYTES_MAX);
    if names.iter().map(size).sum::<usize>() <= POLICY_BYTES_MAX {
        return Ok(());
    }
    Err(EngineError::invalid(format!(
        "there may be at most {POLICIES_MAX} policies, with {POLICY_BYTES_MAX} bytes of names"
    )))
}

fn check_entries(field: &str, strings: &[String], count_max: usize) -> Result<(), EngineError> {
    if strings.len() <= count_max && strings.iter().all(|text| text.len() <= ENTRY_BYTES_MAX) {
        return Ok(());
    }
    Err(EngineError::invalid(format!(
        "'{field}' may have {count_max} entries of {ENTRY_BYTES_MAX} bytes; give fewer or shorter ones"
    )))
}

fn parse_kind(text: &str) -> Result<u32, EngineError> {
    match text {
        "" | "default" => Ok(0),
        "service" | "default-service" => Ok(KIND_SERVICE),
        "batch" | "default-batch" => Ok(KIND_BATCH),
        _ => Err(EngineError::invalid(
            "invalid 'token_type' value; choose 'default', 'service' or 'batch'",
        )),
    }
}

const KIND_SERVICE: u32 = 1;
const KIND_BATCH: u32 = 2;

#[cfg(test)]
mod tests;
