//! `docs/develop/architecture.md` names every package.

use std::path::Path;

use anyhow::Context;
use serde_json::Value;

use super::{own_packages, text};

const PAGE: &str = "docs/develop/architecture.md";

/// Reports packages the page leaves out.
pub(super) fn check(
    root: &Path,
    metadata: &Value,
    breaches: &mut Vec<String>,
) -> anyhow::Result<()> {
    let page = std::fs::read_to_string(root.join(PAGE)).context(PAGE)?;
    for package in own_packages(metadata) {
        let manifest = Path::new(text(package, "manifest_path"));
        let folder = manifest.parent().and_then(|folder| folder.strip_prefix(root).ok());
        let Some(folder) = folder.and_then(Path::to_str) else { continue };
        if !names(&page, folder) {
            breaches.push(format!("{PAGE} does not name {folder}"));
        }
    }
    Ok(())
}

/// Whether the page quotes the folder, or quotes its name on a line that quotes its parent.
fn names(page: &str, folder: &str) -> bool {
    let (parent, name) = folder.rsplit_once('/').unwrap_or_default();
    let quotes = |line: &str, word: &str| line.contains(&format!("`{word}`"));
    page.lines().any(|line| quotes(line, folder) || (quotes(line, parent) && quotes(line, name)))
}
