//! Tokens: their text, their record, and what a good one yields.
//!
//! ```text
//! tokens/<keyed hash of the text>          the record
//! accessors/<keyed hash of the accessor>   which token it stands for
//! token-roles/<name>                       what tokens made by a role are like
//! ```
//!
//! A token's text is stored nowhere. A batch token is stored nowhere either: it carries its record. A
//! token lives only while every ancestor's row stands and has not ended, so that revoking a tree of
//! any size is the removal of one row, seen at once on every node; what is left of the tree opens
//! nothing any more, and is swept later. Above those that logins yield stands a row of their auth method.
//! Each row on the way up is looked at in the request's own view and becomes a condition of its commit.

mod authenticate;
mod batch;
pub(crate) mod carried;
mod known;
mod lease;
mod make;
pub(crate) mod method;
mod order;
mod record;
mod role;
mod store;
mod sweep;
mod terms;
mod text;
mod wrapping_jwt;

pub(crate) use authenticate::{
    Caller, authenticate, charge_use, has_lost_parent, lives, mark_opened,
};
pub(crate) use known::KnownTokens;
pub(crate) use lease::{find_by_lease, list_leases, visit};
pub(crate) use make::{
    Bounds, NewToken, create_root, derive_policies, explicit_end, make, tighter,
};
pub(crate) use order::revoke_below;
pub(crate) use record::{Kind, TokenRecord};
pub(crate) use role::RoleRecord;
pub(crate) use store::{
    delete, delete_role, find, find_by_accessor, hash, load, load_role, put, put_role, revoke_alone,
};
pub(crate) use sweep::{
    TokenSweep, ask as ask_for_sweep, finish as finish_sweep, step as sweep_step,
};
pub(crate) use terms::{check_networks, is_given_now, method_of, refresh};
pub(crate) use text::{make_base62, make_text};
pub(crate) use wrapping_jwt::{Claims as JwtClaims, seal as seal_jwt};

/// The policy that may do everything.
pub(crate) const ROOT_POLICY: &str = "root";

/// The policy that every token has unless it was made without.
pub(crate) const DEFAULT_POLICY: &str = "default";

/// The policy of wrapping tokens, which no other token can have.
pub(crate) const WRAPPING_POLICY: &str = "response-wrapping";

/// The longest token or accessor that is looked up.
pub(crate) const TEXT_BYTES_MAX: usize = 512;

/// Where the root tokens of `init` and `generate-root` are said to be made.
pub(crate) const CEREMONY_PATH: &str = "auth/token/root";

/// The longest batch token: with other headers it still fits into what proxies let through.
const BATCH_TEXT_BYTES_MAX: usize = 4096;

/// The longest text that carries a record. A login that waits for its second factor has all its policies
/// and metadata in it; other texts have narrower bounds of their own.
pub(crate) const CARRIED_BYTES_MAX: usize = 32 << 10;

/// The longest chain of ancestors; making a child of the last one is refused.
pub(crate) const ANCESTORS_MAX: usize = 32;
