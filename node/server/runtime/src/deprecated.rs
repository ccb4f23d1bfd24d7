//! Names from earlier releases.

/// Moved to [`crate::recovery`].
pub mod recovery {
    pub use crate::recovery::*;

    /// Renamed to [`SurvivorFiles`].
    #[deprecated = "use `conclave_runtime::recovery::SurvivorFiles`"]
    pub type Remains = SurvivorFiles;
}

/// Moved to [`crate::restore`].
pub mod restore {
    pub use crate::restore::restore;
}
