//! A stored role, and the form in which logins use it.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_mount::{Context, EngineError, Login, TokenFields, path};
use prost::Message;
use serde_json::{Map, Value};

use crate::claims::{self, Leeways};
use crate::provider::Provider;

/// The row `role/NAME`. Tags are never reused. Times are in seconds.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RoleRecord {
    #[prost(message, required, tag = "1")]
    pub(crate) token: TokenFields,
    /// An OIDC role allows browser logins only.
    #[prost(bool, tag = "2")]
    pub(crate) is_oidc: bool,
    #[prost(string, repeated, tag = "3")]
    pub(crate) bound_audiences: Vec<String>,
    #[prost(string, tag = "4")]
    pub(crate) bound_subject: String,
    /// A JSON object, or empty.
    #[prost(string, tag = "5")]
    pub(crate) bound_claims: String,
    /// Whether the bound claims are glob patterns.
    #[prost(bool, tag = "6")]
    pub(crate) glob: bool,
    #[prost(string, tag = "7")]
    pub(crate) user_claim: String,
    #[prost(bool, tag = "8")]
    pub(crate) user_claim_json_pointer: bool,
    #[prost(string, tag = "9")]
    pub(crate) groups_claim: String,
    /// From claim to metadata key.
    #[prost(btree_map = "string, string", tag = "10")]
    pub(crate) claim_mappings: BTreeMap<String, String>,
    #[prost(sint64, tag = "11")]
    pub(crate) clock_skew_leeway: i64,
    #[prost(sint64, tag = "12")]
    pub(crate) expiration_leeway: i64,
    #[prost(sint64, tag = "13")]
    pub(crate) not_before_leeway: i64,
    #[prost(string, repeated, tag = "14")]
    pub(crate) allowed_redirect_uris: Vec<String>,
    #[prost(string, repeated, tag = "15")]
    pub(crate) oidc_scopes: Vec<String>,
    #[prost(sint64, tag = "16")]
    pub(crate) max_age: i64,
    #[prost(bool, tag = "17")]
    pub(crate) verbose_oidc_logging: bool,
    #[prost(btree_map = "string, string", tag = "18")]
    pub(crate) alias_metadata: BTreeMap<String, String>,
    /// The deprecated field names that were written, such as `policies`. A read returns them too.
    #[prost(string, repeated, tag = "19")]
    pub(crate) deprecated_fields: Vec<String>,
}

/// A role as each node caches it.
pub(crate) struct Role {
    pub(crate) name: String,
    pub(crate) record: RoleRecord,
    pub(crate) bound_claims: Map<String, Value>,
}

impl Role {
    /// The role that a login names, or the default role.
    pub(crate) fn load(
        cx: &mut Context<'_>,
        provider: &Provider,
        name: Option<&str>,
    ) -> Result<Arc<Self>, EngineError> {
        let name = name.filter(|name| !name.is_empty()).unwrap_or(&provider.config.default_role);
        if name.is_empty() {
            return Err(EngineError::invalid("missing role"));
        }
        let name = name.to_lowercase();
        if name.contains('/') || path::check(&name).is_err() {
            return Err(EngineError::invalid("'role' is not a valid role name"));
        }
        let build = |record: RoleRecord| {
            Ok(Self { name: name.clone(), bound_claims: record.bound_claims()?, record })
        };
        let role = cx.cached(&super::row(&name), build)?;
        role.ok_or_else(|| EngineError::invalid(format!("role {name:?} could not be found")))
    }

    /// Checks the caller's address, and returns a login that still lacks its user.
    pub(crate) fn admit(&self, cx: &Context<'_>) -> Result<Login, EngineError> {
        self.record.token.login("", BTreeMap::new(), cx.request.caller.address)
    }

    /// Checks the subject, the audience and the time claims.
    pub(crate) fn check(&self, claims: &Value, now: i64) -> Result<(), String> {
        let RoleRecord { bound_subject, bound_audiences, .. } = &self.record;
        if !bound_subject.is_empty() && claims["sub"] != *bound_subject {
            return Err("invalid subject (sub) claim".into());
        }
        let audiences = claims::audiences(claims)?;
        let is_named = |bound: &String| audiences.contains(&bound.as_str());
        if !bound_audiences.is_empty() && !bound_audiences.iter().any(is_named) {
            return Err(
                "invalid audience (aud) claim: audience claim does not match any expected \
                        audience"
                    .into(),
            );
        }
        claims::check_times(claims, self.leeways(), now)
    }

    pub(crate) fn leeways(&self) -> Leeways {
        Leeways {
            clock_skew: self.record.clock_skew_leeway,
            expiration: self.record.expiration_leeway,
            not_before: self.record.not_before_leeway,
        }
    }
}

impl RoleRecord {
    pub(crate) fn bound_claims(&self) -> Result<Map<String, Value>, EngineError> {
        if self.bound_claims.is_empty() {
            return Ok(Map::new());
        }
        serde_json::from_str(&self.bound_claims)
            .map_err(|_| EngineError::internal("cannot decode a role's bound claims"))
    }
}
