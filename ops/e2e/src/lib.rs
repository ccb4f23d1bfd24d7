//! End-to-end tests of the built programs.
//!
//! The tests in `tests/` use `conclaved` and `conclave` as a user would, and link none of their code.
//! Build both first: `cargo build -p conclave-server -p conclave-cli`.

mod deprecated;

use std::path::{Path, PathBuf};

pub use conclave_testkit::{Api, Cluster, Node, built, run};
#[doc(hidden)]
#[expect(deprecated, reason = "the released path")]
pub use deprecated::signal;

/// A path relative to the root of the repository.
pub fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}
