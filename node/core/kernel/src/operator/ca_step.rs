//! The steps that replace the CA of the API's certificates without an outage.

/// One step of the replacement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CaStep {
    /// Creates and publishes the new CA.
    Stage {
        /// Its name constraints. If there are none, it gets those of the current CA.
        domains: Vec<String>,
    },
    /// Makes the new CA issue.
    Switch,
    /// Erases the old CA.
    Finish {
        /// Whether to proceed although a member cannot follow.
        force: bool,
    },
    /// Goes back one stage.
    Undo {
        /// Whether to proceed although a member cannot follow.
        force: bool,
    },
}
