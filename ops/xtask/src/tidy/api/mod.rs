//! The public items of each library match its list in `ops/api`.
//!
//! A list has one line for each thing that a dependant can rely on. A line without a prefix was
//! released, so it must stay. A line with `+` is new, and may change until the next release.
//! `UPDATE=1` rewrites the new lines and never removes a released one.
//!
//! [`sources`] parses the crates, [`signature`] describes their items, and [`exports`] finds the
//! paths at which the items are public. A module named `internal` is outside the promise.

mod exports;
mod signature;
mod sources;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use anyhow::Context as _;
use serde_json::Value;

use super::{own_packages, text};
use crate::jobs;
use exports::Workspace;
use sources::Library;

/// Reports released items that were removed or changed, and new ones that are not listed.
pub(super) fn check(
    root: &Path,
    metadata: &Value,
    breaches: &mut Vec<String>,
) -> anyhow::Result<()> {
    let workspace = Workspace::new(libraries(metadata)?);
    let is_update = std::env::var_os("UPDATE").is_some_and(|value| value == "1");
    let mut files = BTreeSet::new();
    for package in own_packages(metadata) {
        let Some(library) = library_of(package) else { continue };
        let mut lines = workspace.public_items(text(library, "name"));
        let features = package["features"].as_object().into_iter().flatten();
        lines.extend(features.map(|(name, _)| format!("[feature] {name}")));

        let file = format!("{LISTS}/{}.txt", text(package, "name"));
        let list = fs::read_to_string(root.join(&file)).unwrap_or_default();
        let Comparison { violations, updated } = compare(&list, &lines);
        breaches.extend(violations.iter().map(|violation| format!("{file}: {violation}")));
        if updated != list && is_update {
            fs::write(root.join(&file), updated)?;
        } else if updated != list {
            breaches.push(format!("{file} is outdated; run `UPDATE=1 cargo xtask tidy`"));
        }
        files.insert(root.join(file));
    }
    for entry in fs::read_dir(root.join(LISTS)).context(LISTS)? {
        let path = entry?.path();
        if !files.contains(&path) {
            breaches.push(format!("{} belongs to a library that was removed", path.display()));
        }
    }
    Ok(())
}

fn libraries(metadata: &Value) -> anyhow::Result<Vec<Library>> {
    let parsed = Mutex::new(Vec::new());
    jobs::side_by_side(own_packages(metadata).filter_map(library_of).collect(), |target| {
        let library = Library::parse(text(target, "name"), Path::new(text(target, "src_path")));
        parsed.lock().unwrap_or_else(PoisonError::into_inner).push(library);
    });
    parsed.into_inner().unwrap_or_else(PoisonError::into_inner).into_iter().collect()
}

fn library_of(package: &Value) -> Option<&Value> {
    package["targets"].as_array()?.iter().find(|target| target["kind"][0] == "lib")
}

struct Comparison {
    violations: Vec<String>,
    /// The list with today's new lines.
    updated: String,
}

fn compare(list: &str, current: &BTreeSet<String>) -> Comparison {
    let released = BTreeSet::from_iter(list.lines().filter(|line| !line.starts_with(NEW)));
    let (mut violations, mut updated) = (Vec::new(), String::new());
    let all = BTreeSet::from_iter(current.iter().map(String::as_str).chain(released.clone()));
    for line in all {
        let is_released = released.contains(line);
        if !current.contains(line) {
            violations.push(format!("a released item was removed or changed: {line}"));
        } else if !is_released && is_new_exhaustive_type(line, &released) {
            violations.push(format!("a new type needs #[non_exhaustive]: {line}"));
        }
        updated.extend([if is_released { "" } else { NEW }, line, "\n"]);
    }
    Comparison { violations, updated }
}

/// A changed type is not new: its released line is reported instead.
fn is_new_exhaustive_type(line: &str, released: &BTreeSet<&str>) -> bool {
    let Some((path, description)) = line.split_once(' ') else { return false };
    description.starts_with(signature::EXHAUSTIVE)
        && !released.iter().any(|line| line.split(' ').next() == Some(path))
}

const LISTS: &str = "ops/api";

/// Starts a line that no release has.
const NEW: &str = "+ ";
