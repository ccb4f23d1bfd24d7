//! ACL policies: parsing, compilation and evaluation.
//!
//! A document parses into a [`Policy`]. A caller's policies compile into an [`Acl`], which decides
//! each [`AccessRequest`].
//!
//! - Access is denied by default, and exactly one merged rule decides.
//! - An exact rule precedes wildcard rules, which follow Vault's five priority rules
//!   (`pattern.rs`). Rules with the same pattern are merged, and `deny` overrides the others.
//! - A template that cannot be rendered never widens access.
//! - A decision's work is bounded by the path, not by the number of rules (`trie.rs`).
//!
//! The crate uses no clock, storage or tokens. The caller must pass the canonical path and the same
//! parameters that the handler receives.

// In reading order.
mod parse;
mod policy;

mod acl;
mod ancestor;
mod decision;
mod explain;
mod folder;
mod lint;
pub mod narrowing;
pub mod overlap;
mod review;
mod widening;

// Building blocks.
mod capability;
mod conditions;
pub mod fold;
mod grant;
mod identity;
mod letter_case;
mod list_filter;
mod parameters;
mod pattern;
mod template;
mod time_window;
mod trie;
pub mod weight;

#[doc(hidden)]
pub mod internal;
#[cfg(test)]
mod tests;

pub use acl::{Acl, MergedRule, RuleId, Source};
pub use ancestor::Ancestor;
pub use capability::{Capabilities, Capability};
pub use conditions::{Factor, Usage};
pub use decision::{AccessRequest, Decision, Denial, PageLimit, TemplateFault};
pub use explain::Explanation;
pub use grant::Grant;
pub use identity::{AliasView, GroupView, IdentityView};
pub use lint::{Warning, WarningKind};
pub use list_filter::ListFilter;
pub use parse::PolicyError;
pub use pattern::Pattern;
pub use policy::{Policy, Position};
pub use review::{Permission, RuleView};

#[cfg(test)]
use explain::Loss;

/// The policy that allows everything.
pub const ROOT_POLICY: &str = "root";

/// The maximum size of a policy document.
pub const TEXT_BYTES_MAX: usize = 512 << 10;
