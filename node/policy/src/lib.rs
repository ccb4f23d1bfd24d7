//! Policies: who may do what.
//!
//! A policy's text becomes a [`Policy`]; the policies of one caller become an [`Acl`], which answers
//! [`AccessRequest`]s. What it keeps:
//!
//! - Nothing is allowed that no rule allows, and exactly one merged rule decides about a path.
//! - An exact rule goes before one with a wildcard, and among those the most specific one decides,
//!   by the five rules that Vault documents (`Precedence` in `pattern.rs`). Rules for the same
//!   pattern are merged across policies, and `deny` among them leaves nothing else.
//! - What cannot be evaluated refuses: a template that cannot be rendered never widens what a caller
//!   may do.
//! - A decision's work is bounded by the path, not by the number of rules (`trie.rs`).
//!
//! It reads no clock and no storage and knows no token: who calls it hands in the parsed policies,
//! the caller's identity and the time. It must see the canonical path, the same one that routing,
//! audit and storage see, and the same parameters that the handler will see.

// The order to read in.
mod parse;
mod policy;

mod acl;
mod decision;
mod explain;
mod lint;

// What the above stands on.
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

#[cfg(test)]
mod tests;

pub use acl::{Acl, MergedRule, RuleId, Source};
pub use capability::{Capabilities, Capability};
pub use conditions::{Factor, Usage};
pub use decision::{AccessRequest, Decision, Denial, PageLimit, TemplateFault};
pub use explain::Explanation;
pub use grant::Grant;
pub use identity::{AliasView, GroupView, IdentityView};
pub use lint::Warning;
pub use list_filter::ListFilter;
pub use parse::PolicyError;
pub use pattern::Pattern;
pub use policy::{Policy, Position};

#[cfg(test)]
use self::{explain::Loss, lint::Doubt};

/// The maximum size of a policy document.
pub const TEXT_BYTES_MAX: usize = 512 << 10;
