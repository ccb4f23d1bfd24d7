//! A crate that has debug assertions enables them in the development profile.
//!
//! They are off by default, so a new one would never run.

use std::path::Path;

use serde_json::Value;

use super::files::collect;
use super::{own_packages, text};

/// Reports the files whose debug assertions the workspace's `manifest` leaves disabled.
pub(super) fn check(
    manifest: &str,
    metadata: &Value,
    breaches: &mut Vec<String>,
) -> anyhow::Result<()> {
    for package in own_packages(metadata) {
        let setting = format!("{}.debug-assertions = true", text(package, "name"));
        let directory = Path::new(text(package, "manifest_path")).with_file_name("src");
        if manifest.lines().any(|line| line == setting) || !directory.is_dir() {
            continue;
        }
        let mut files = Vec::new();
        collect(&directory, &mut files)?;
        for file in files {
            let code = std::fs::read_to_string(&file)?;
            if code.lines().any(|line| line.trim_start().starts_with("debug_assert")) {
                let name = file.display();
                breaches.push(format!("{name} needs `{setting}` in [profile.dev.package]"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_assertion_is_reported_unless_its_crate_enables_it() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("src")).unwrap();
        std::fs::write(root.path().join("src/lib.rs"), "    debug_assert_eq!(1, 1);").unwrap();
        let package = json!({"name": "a", "manifest_path": root.path().join("Cargo.toml")});
        for (enabled, expected) in [("a", 0), ("ba", 1)] {
            let (manifest, mut breaches) = (format!("{enabled}.debug-assertions = true"), vec![]);
            check(&manifest, &json!({"packages": [package]}), &mut breaches).unwrap();
            assert_eq!(breaches.len(), expected);
        }
    }
}
