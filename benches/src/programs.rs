//! Programs that were built beside this one, so of the same profile.

use std::path::{Path, PathBuf};

/// A node.
pub(crate) fn conclaved() -> anyhow::Result<PathBuf> {
    sibling("conclaved", "cargo build --release -p conclave-server")
}

/// The command-line client.
pub(crate) fn conclave() -> anyhow::Result<PathBuf> {
    sibling("conclave", "cargo build --release -p conclave-cli")
}

/// A node with an engine that lends.
pub(crate) fn lender() -> anyhow::Result<PathBuf> {
    sibling("examples/lender", "cargo build --release -p conclave-server --example lender")
}

fn sibling(name: &str, build: &str) -> anyhow::Result<PathBuf> {
    let here = std::env::current_exe()?;
    let path = here.parent().unwrap_or(Path::new(".")).join(name);
    anyhow::ensure!(path.exists(), "{} does not exist: run `{build}`", path.display());
    Ok(path)
}
