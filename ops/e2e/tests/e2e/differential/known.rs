//! The lists of intended differences in `known/`.
//!
//! Each line is a regular expression that matches the start of a difference, then ` -- ` and the reason.

use std::collections::BTreeSet;

use anyhow::Context;
use conclave_e2e::repository;
use regex::Regex;

/// The differences that the list lacks and, after a complete run, its entries that explain none.
pub(super) fn faults(
    list: &str,
    differences: &BTreeSet<String>,
    is_complete: bool,
) -> anyhow::Result<Vec<String>> {
    let file = repository(&format!("ops/e2e/tests/e2e/differential/known/{list}.txt"));
    let (mut unlisted, mut stale) = (differences.clone(), Vec::new());
    for line in std::fs::read_to_string(file)?.lines().filter(|line| !line.starts_with('#')) {
        let (pattern, _) = line.split_once(" -- ").with_context(|| format!("no reason: {line}"))?;
        let pattern = Regex::new(&format!("^(?:{pattern})"))?;
        if unlisted.extract_if(.., |found| pattern.is_match(found)).count() == 0 && is_complete {
            stale.push(format!("no longer differs: {line}"));
        }
    }
    Ok(unlisted.into_iter().chain(stale).map(|fault| format!("{list}: {fault}")).collect())
}
