//! What an auth method asks the core to make a token of.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{Context, TokenFields};

/// The most that [`Context::keep_with_token`] keeps.
pub const LOGIN_PRIVATE_BYTES_MAX: usize = 4096;

/// Which kind of token a login yields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TokenKind {
    /// What the mount says; a service token where it says nothing.
    #[default]
    Default,
    /// Stored: can be looked up, renewed, revoked, and have children.
    Service,
    /// Not stored: its text carries all there is.
    Batch,
}

/// A login that an auth method grants. It names no secret; the core makes the token, caps its
/// times by mount and system, and commits it with whatever else the login wrote.
#[derive(Debug, Clone, Default)]
pub struct Login {
    /// What identifies the user to this mount: the name of its entity's alias.
    pub alias: String,
    /// The groups that the method says the user is in: names of the aliases of external groups.
    pub groups: Vec<String>,
    /// For people, after the mount's name: `anna` becomes `userpass-anna`.
    pub display_name: String,
    /// The policies of the role or user; `default` is added by the core.
    pub policies: Vec<String>,
    /// Kept with the token and shown: no secret.
    pub metadata: BTreeMap<String, String>,
    /// 0: the mount's default.
    pub ttl_ms: u64,
    /// 0: the mount's longest.
    pub max_ttl_ms: u64,
    /// Not 0: renewed to this for ever.
    pub period_ms: u64,
    /// Not 0: ends at the latest then, whatever is renewed.
    pub explicit_max_ttl_ms: u64,
    /// 0: as often as it likes.
    pub num_uses: u64,
    /// The token works from these networks only; empty: from everywhere.
    pub bound_cidrs: Vec<String>,
    /// Whether `default` is left out.
    pub no_default_policy: bool,
    /// Its kind.
    pub kind: TokenKind,
}

/// What a handler has set through its [`Context`] for the login that it returns.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct LoginDetails {
    /// See [`Context::set_alias_metadata`].
    pub alias_metadata: Option<BTreeMap<String, String>>,
    /// See [`Context::keep_with_token`].
    pub private: Bytes,
}

/// The login of a token that is being renewed.
pub struct IssuedLogin {
    /// Its [`Login::metadata`].
    pub metadata: BTreeMap<String, String>,
    /// See [`Context::keep_with_token`].
    pub private: Bytes,
}

/// What the same login would get now. A token that has other policies is not renewed.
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

    /// Stores data with the login's token. Only the renewal hook can read it.
    pub fn keep_with_token(&mut self, private: impl Into<Bytes>) {
        if let Some(details) = self.backend.host().login_details() {
            details.private = private.into();
        }
    }
}
