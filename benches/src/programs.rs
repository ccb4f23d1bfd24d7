//! Finds programs in this program's directory, which were built with the same profile.

use std::path::{Path, PathBuf};

/// The server.
pub(crate) fn conclaved() -> anyhow::Result<PathBuf> {
    sibling("conclaved", "cargo build --release -p conclave-server")
}

/// The command-line client.
pub(crate) fn conclave() -> anyhow::Result<PathBuf> {
    sibling("conclave", "cargo build --release -p conclave-cli")
}

/// A server with a test engine that issues leases without an external system.
pub(crate) fn lease_server() -> anyhow::Result<PathBuf> {
    sibling("examples/lender", "cargo build --release -p conclave-server --example lender")
}

fn sibling(name: &str, build: &str) -> anyhow::Result<PathBuf> {
    let here = std::env::current_exe()?;
    let path = here.parent().unwrap_or(Path::new(".")).join(name);
    anyhow::ensure!(path.exists(), "{} does not exist: run `{build}`", path.display());
    Ok(path)
}
