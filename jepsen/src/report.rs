//! Workload results, and the files that collect them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::Context;
use serde::{Deserialize, Serialize};

/// The result of a workload that passed.
#[derive(Default)]
pub(crate) struct Report {
    /// One line of results.
    pub(crate) figures: String,
    /// Rows for the fault table in `summary.md`.
    pub(crate) rows: Vec<(String, Row)>,
}

/// The outcomes of one kind of fault.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Row {
    pub(crate) runs: u64,
    /// Acknowledged writes that were lost.
    pub(crate) lost: u64,
    /// Reads that returned a wrong value.
    pub(crate) wrong: u64,
    /// Runs in which the cluster recovered without an operator.
    pub(crate) healed: u64,
    /// Runs in which a node refused to proceed, and the remedy in its error message worked.
    pub(crate) refused: u64,
}

impl Row {
    pub(crate) fn healed(runs: u64) -> Self {
        Self { runs, healed: runs, ..Self::default() }
    }

    pub(crate) fn refused(runs: u64) -> Self {
        Self { runs, refused: runs, ..Self::default() }
    }
}

impl From<String> for Report {
    fn from(figures: String) -> Self {
        Self { figures, rows: Vec::new() }
    }
}

impl Report {
    /// Adds a row to the fault table.
    pub(crate) fn with_row(mut self, fault: impl Into<String>, row: Row) -> Self {
        self.rows.push((fault.into(), row));
        self
    }
}

/// The output directory, `target/jepsen`.
pub(crate) fn folder() -> anyhow::Result<PathBuf> {
    let program = std::env::current_exe()?;
    let target = program.ancestors().nth(2).context("the program is not in a target directory")?;
    let folder = target.join("jepsen");
    std::fs::create_dir_all(&folder)?;
    Ok(folder)
}

/// Merges `rows` into the results of earlier runs, and rewrites `summary.md`.
pub(crate) fn note_rows(rows: &[(String, Row)]) -> anyhow::Result<()> {
    let (folder, mut all) = (folder()?, BTreeMap::<String, Row>::new());
    let kept = folder.join("summary.json");
    if let Ok(text) = std::fs::read(&kept) {
        all = serde_json::from_slice(&text).unwrap_or_default();
    }
    all.extend(rows.iter().cloned());
    std::fs::write(kept, serde_json::to_vec_pretty(&all)?)?;
    std::fs::write(folder.join("summary.md"), table("fault", all.iter()))?;
    Ok(())
}

/// Formats a Markdown table whose first column is titled `what`.
pub(crate) fn table<'a>(what: &str, rows: impl Iterator<Item = (&'a String, &'a Row)>) -> String {
    let mut text = format!(
        "| {what} | runs | lost | wrong | self-healed | refused, then repaired |\n|---|---|---|---|---|---|\n"
    );
    for (name, row) in rows {
        let Row { runs, lost, wrong, healed, refused } = row;
        let _ = writeln!(text, "| {name} | {runs} | {lost} | {wrong} | {healed} | {refused} |");
    }
    text
}
