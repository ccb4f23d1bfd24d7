//! Names from earlier releases, kept so that existing programs compile.

use crate::{InjectedBug, Report};

/// An alias of [`InjectedBug`].
#[deprecated = "use `InjectedBug`"]
pub type Plant = InjectedBug;

impl Report {
    /// An alias of [`Report::coverage_gap`].
    #[deprecated = "use `coverage_gap`"]
    #[must_use]
    pub fn lack(&self) -> Option<String> {
        self.coverage_gap()
    }
}
