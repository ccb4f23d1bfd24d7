//! Size limits of source files.

use std::path::{Path, PathBuf};

use anyhow::Context;

/// Lines of a file, its tests not counted. A longer one says why in its first comment.
const LINES_MAX: usize = 600;

const FOLDERS: &[&str] = &["proto", "node", "client", "jepsen", "benches", "ops"];

/// Reports files that are too long, and files that lack their opening doc.
pub(super) fn check(root: &Path, breaches: &mut Vec<String>) -> anyhow::Result<()> {
    for (name, text) in sources(root)? {
        let lines = without_tests(&name, &text).lines().count();
        let explains = text.lines().next().is_some_and(|line| line.contains("long because"));
        if lines > LINES_MAX && !explains {
            breaches.push(format!("{name} has {lines} lines, at most {LINES_MAX}"));
        }
        if !text.starts_with("//!") && !is_test(&name) {
            breaches.push(format!("{name} does not open with a doc comment"));
        }
    }
    Ok(())
}

/// The relative path and the contents of every Rust file in the workspace.
pub(super) fn sources(root: &Path) -> anyhow::Result<Vec<(String, String)>> {
    let mut files = Vec::new();
    for folder in FOLDERS {
        collect(&root.join(folder), &mut files)?;
    }
    let read = |file: PathBuf| {
        let name = file.strip_prefix(root)?.display().to_string();
        let text = std::fs::read_to_string(&file).with_context(|| format!("reading {name}"))?;
        Ok((name, text))
    };
    files.into_iter().map(read).collect()
}

/// A file's text up to its test module; empty for a file of tests.
pub(crate) fn without_tests<'a>(name: &str, text: &'a str) -> &'a str {
    if is_test(name) {
        return "";
    }
    text.split_once("#[cfg(test)]\nmod tests {").map_or(text, |(code, _)| code)
}

fn is_test(name: &str) -> bool {
    name.contains("/tests/") || name.ends_with("tests.rs")
}

/// Adds the Rust files below a folder.
pub(super) fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    let entries =
        std::fs::read_dir(folder).with_context(|| format!("reading {}", folder.display()))?;
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() && !path.ends_with("node_modules") {
            collect(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files.sort();
    Ok(())
}
