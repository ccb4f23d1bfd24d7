//! The public items of each library match its list in `ops/api`.
//!
//! A list has one line for each thing that a dependant can rely on. A line without a prefix was
//! released, so it must stay. A line with `+` is new, and may change until the next release.
//! A line with `~` is a released function whose signature has changed compatibly. `UPDATE=1`
//! rewrites the new lines and never removes a released one, and [`check_release`] finds one that an
//! edit removed.
//!
//! [`sources`] parses the crates, [`signature`] describes their items, and [`exports`] finds the
//! paths at which the items are public. A module named `internal` is outside the promise, and so is
//! a crate with `#![doc(hidden)]`.

mod exports;
mod signature;
mod sources;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use anyhow::Context as _;
use serde_json::Value;

use super::{metadata_of, own_packages, text};
use crate::{jobs, released, step};
use exports::Workspace;
use sources::Library;

/// Reports released items that were removed or changed, and new ones that are not listed.
pub(super) fn check(
    root: &Path,
    metadata: &Value,
    breaches: &mut Vec<String>,
) -> anyhow::Result<()> {
    let is_update = std::env::var_os("UPDATE").is_some_and(|value| value == "1");
    let mut files = BTreeSet::new();
    for (file, lines) in lists(metadata)? {
        let list = fs::read_to_string(root.join(&file)).unwrap_or_default();
        let Comparison { violations, updated } = compare(&list, &lines);
        breaches.extend(violations.iter().map(|violation| format!("{file}: {violation}")));
        let is_outdated = violations.is_empty() && updated != list;
        if is_outdated && is_update {
            fs::write(root.join(&file), updated)?;
        } else if is_outdated {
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

/// Checks that the lists still have every item of the previous release, by parsing its source.
///
/// # Errors
/// A list lacks a line, or the Git history lacks the release.
pub(crate) fn check_release() -> anyhow::Result<()> {
    let source = tempfile::tempdir()?;
    released::export(released::PREVIOUS, source.path())?;
    let mut lost = String::new();
    for (file, lines) in lists(&metadata_of(source.path())?)? {
        let list = fs::read_to_string(step::root().join(&file)).unwrap_or_default();
        lost.extend(unlisted(&list, &lines).map(|line| format!("\n{file}: {line}")));
    }
    anyhow::ensure!(lost.is_empty(), "restore these released lines, without `{NEW}`:{lost}");
    Ok(())
}

/// The lines of a release that a list does not mark as released.
fn unlisted<'a>(list: &'a str, release: &'a BTreeSet<String>) -> impl Iterator<Item = &'a String> {
    let lines = list.lines().map(|line| line.strip_prefix(REPLACED).unwrap_or(line));
    let listed = BTreeSet::from_iter(lines);
    release.iter().filter(move |line| !listed.contains(line.as_str()))
}

/// The public items and features of each library, by the file of its list.
fn lists(metadata: &Value) -> anyhow::Result<BTreeMap<String, BTreeSet<String>>> {
    let (workspace, mut lists) = (Workspace::new(libraries(metadata)?), BTreeMap::new());
    for package in own_packages(metadata) {
        let Some(library) = library_of(package) else { continue };
        let mut lines = workspace.public_items(text(library, "name"));
        let features = package["features"].as_object().into_iter().flatten();
        lines.extend(features.map(|(name, _)| format!("[feature] {name}")));
        let defaults = package["features"]["default"].as_array().into_iter().flatten();
        let defaults = defaults.filter_map(Value::as_str);
        lines.extend(defaults.map(|name| format!("[feature] default enables {name}")));
        lists.insert(format!("{LISTS}/{}.txt", text(package, "name")), lines);
    }
    Ok(lists)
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
    let replaced = BTreeSet::from_iter(list.lines().filter_map(|line| line.strip_prefix(REPLACED)));
    let released = list.lines().filter(|line| !line.starts_with(NEW));
    let released = BTreeSet::from_iter(released.map(|line| line.trim_start_matches(REPLACED)));
    let (mut violations, mut updated) = (Vec::new(), String::new());
    let all = BTreeSet::from_iter(current.iter().map(String::as_str).chain(released.clone()));
    for line in all {
        let is_released = released.contains(line);
        let prefix = match (is_released, current.contains(line)) {
            (true, true) => "",
            (true, false) if replaced.contains(line) && is_still_a_function(line, current) => {
                REPLACED
            }
            (true, false) => {
                violations.push(describe_break(line, &released, current));
                ""
            }
            (false, _) => NEW,
        };
        if !is_released && is_new_exhaustive_type(line, &released) {
            violations.push(format!("a new type needs #[non_exhaustive] ({MANUAL}): {line}"));
        }
        updated.extend([prefix, line, "\n"]);
    }
    Comparison { violations, updated }
}

fn describe_break(line: &str, released: &BTreeSet<&str>, current: &BTreeSet<String>) -> String {
    let is_successor = |now: &&String| path(now) == path(line) && !released.contains(now.as_str());
    let now = current.iter().filter(is_successor).map(|now| format!("\n    now: {now}"));
    let now = String::from_iter(now);
    let remedy = match is_still_a_function(line, current) {
        true => "restore it, or put `~ ` before its line if every caller still compiles",
        false => "restore it, if need be as a re-export or an adapter",
    };
    format!("a released item was removed or changed; {remedy} ({MANUAL})\n    was: {line}{now}")
}

fn is_still_a_function(line: &str, current: &BTreeSet<String>) -> bool {
    let is_function = |line: &str| {
        let mut words = line.split([' ', '<', '(']).skip(1);
        words.find(|word| !["const", "async", "unsafe"].contains(word)) == Some("fn")
    };
    is_function(line) && current.iter().any(|now| path(now) == path(line) && is_function(now))
}

/// The path of the item that a line describes.
fn path(line: &str) -> &str {
    line.split_once(' ').map_or(line, |(path, _)| path)
}

/// A changed type is not new: its released line is reported instead.
fn is_new_exhaustive_type(line: &str, released: &BTreeSet<&str>) -> bool {
    line[path(line).len()..].trim_start().starts_with(signature::EXHAUSTIVE)
        && !released.iter().any(|other| path(other) == path(line))
}

const LISTS: &str = "ops/api";

const MANUAL: &str = r#"see "Public items" in docs/develop/contributing.md"#;

/// Starts a line that no release has.
const NEW: &str = "+ ";

/// Starts the released line of a function that has changed compatibly.
const REPLACED: &str = "~ ";
