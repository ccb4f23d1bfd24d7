//! Names from earlier releases, kept so that existing programs compile.

/// An alias of [`Location`](crate::Location).
#[deprecated = "use `Location`"]
pub type Place = crate::Location;
