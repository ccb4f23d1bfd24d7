//! The result of a login, from which the core issues a token.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::context::Backend;
use crate::{Context, TokenFields};

/// The maximum size of the data of [`Context::keep_with_token`].
pub const LOGIN_PRIVATE_BYTES_MAX: usize = 4096;

/// Which kind of token a login yields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TokenKind {
    /// The mount's token type, or a service token if the mount specifies none.
    #[default]
    Default,
    /// A stored token. It can be looked up, renewed and revoked, and can have children.
    Service,
    /// A token that is not stored, and carries its own encrypted record.
    Batch,
}

/// A successful login. It contains no secret. The core issues the token, caps its TTLs at the
/// mount's and the system's limits, and commits it with the login's other writes.
#[derive(Debug, Clone, Default)]
pub struct Login {
    /// The name of the user's entity alias on this mount.
    pub alias: String,
    /// The user's groups, as the alias names of external groups.
    pub groups: Vec<String>,
    /// The display name. The core prefixes the mount's name: `anna` becomes `userpass-anna`.
    pub display_name: String,
    /// The policies of the role or user; `default` is added by the core.
    pub policies: Vec<String>,
    /// Metadata that is stored with the token and shown by lookups. It must contain no secret.
    pub metadata: BTreeMap<String, String>,
    /// The initial TTL; 0 means the mount's default.
    pub ttl_ms: u64,
    /// The maximum TTL; 0 means the mount's maximum.
    pub max_ttl_ms: u64,
    /// If not 0, the token is periodic: each renewal resets its TTL to this value.
    pub period_ms: u64,
    /// If not 0, a hard limit on the token's lifetime, including renewals.
    pub explicit_max_ttl_ms: u64,
    /// The number of uses; 0 means unlimited.
    pub num_uses: u64,
    /// If not empty, the CIDR blocks from which the token can be used.
    pub bound_cidrs: Vec<String>,
    /// Whether the `default` policy is omitted.
    pub no_default_policy: bool,
    /// The token type.
    pub kind: TokenKind,
}

/// What a handler has set through its [`Context`] for the login that it returns.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct LoginDetails {
    /// The entity alias's metadata, from [`Context::set_alias_metadata`].
    pub alias_metadata: Option<BTreeMap<String, String>>,
    /// The custom metadata of a new alias, from [`Context::set_alias_custom_metadata`].
    pub alias_custom_metadata: BTreeMap<String, String>,
    /// Data that only the renewal hook can read, from [`Context::keep_with_token`].
    pub private: Bytes,
}

/// The login of a token that is being renewed.
pub struct IssuedLogin {
    /// Its [`Login::metadata`].
    pub metadata: BTreeMap<String, String>,
    /// Data that only the renewal hook can read, from [`Context::keep_with_token`].
    pub private: Bytes,
}

/// The settings that a token's login would get now. The token is not renewed if its policies differ
/// from these.
#[derive(Debug, Clone, Default)]
pub struct Renewal {
    /// The current token settings, with all policies that the login would get.
    pub fields: TokenFields,
    /// If set, replaces the entity's external groups of this mount.
    pub groups: Option<Vec<String>>,
}

impl From<TokenFields> for Renewal {
    fn from(fields: TokenFields) -> Self {
        Self { fields, groups: None }
    }
}

impl Context<'_> {
    /// Sets the metadata of the login's entity alias. It defaults to [`Login::metadata`].
    pub fn set_alias_metadata(&mut self, metadata: BTreeMap<String, String>) {
        if let Some(details) = self.backend.host().login_details() {
            details.alias_metadata = Some(metadata);
        }
    }

    /// Sets the custom metadata of the login's entity alias, if this login creates it. An existing
    /// alias keeps its custom metadata, which operators may have changed.
    pub fn set_alias_custom_metadata(&mut self, metadata: BTreeMap<String, String>) {
        if let Backend::Node(host, _) = &mut self.backend
            && let Some(details) = host.login_details()
        {
            details.alias_custom_metadata = metadata;
        }
    }

    /// Stores data with the login's token. Only the renewal hook can read it.
    pub fn keep_with_token(&mut self, private: impl Into<Bytes>) {
        if let Backend::Node(host, _) = &mut self.backend
            && let Some(details) = host.login_details()
        {
            details.private = private.into();
        }
    }
}
