//! Released names that have been replaced.

pub use crate::{AuditSinks as AuditPlaces, NoAuditSinks as NoAuditPlaces};

/// A caller's rate limit status.
#[deprecated = "use `RateLimitStatus`"]
pub type Standing = crate::RateLimitStatus;
