//! Workload results, and the files that collect them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::File;
use std::path::PathBuf;

use anyhow::Context;
use serde::{Deserialize, Serialize};

/// The result of a workload that passed.
#[derive(Default)]
pub(crate) struct Report {
    /// One line of results.
    pub(crate) summary: String,
    /// Rows for the fault table in `summary.md`.
    pub(crate) faults: Vec<(String, FaultCounts)>,
}

/// The outcomes of one kind of fault.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct FaultCounts {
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

impl FaultCounts {
    pub(crate) fn healed(runs: u64) -> Self {
        Self { runs, healed: runs, ..Self::default() }
    }

    pub(crate) fn refused(runs: u64) -> Self {
        Self { runs, refused: runs, ..Self::default() }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.runs += other.runs;
        self.lost += other.lost;
        self.wrong += other.wrong;
        self.healed += other.healed;
        self.refused += other.refused;
    }
}

impl From<String> for Report {
    fn from(summary: String) -> Self {
        Self { summary, faults: Vec::new() }
    }
}

impl Report {
    /// Adds a row to the fault table.
    pub(crate) fn with_fault(mut self, fault: impl Into<String>, counts: FaultCounts) -> Self {
        self.faults.push((fault.into(), counts));
        self
    }
}

/// The output directory, `target/jepsen`.
pub(crate) fn directory() -> anyhow::Result<PathBuf> {
    let program = std::env::current_exe()?;
    let target = program.ancestors().nth(2).context("the program is not in a target directory")?;
    let directory = target.join("jepsen");
    std::fs::create_dir_all(&directory)?;
    Ok(directory)
}

/// Locks the output `name` against other runs of this program, until the file is dropped.
pub(crate) fn lock(name: &str) -> anyhow::Result<File> {
    let file = File::create(directory()?.join(name).with_extension("lock"))?;
    file.lock()?;
    Ok(file)
}

/// Merges `faults` into the results of earlier runs, and rewrites `summary.md`.
pub(crate) fn record_faults(faults: &[(String, FaultCounts)]) -> anyhow::Result<()> {
    let _lock = lock("summary")?;
    let (directory, mut all) = (directory()?, BTreeMap::<String, FaultCounts>::new());
    let file = directory.join("summary.json");
    if let Ok(text) = std::fs::read(&file) {
        all = serde_json::from_slice(&text).unwrap_or_default();
    }
    all.extend(faults.iter().cloned());
    std::fs::write(file, serde_json::to_vec_pretty(&all)?)?;
    std::fs::write(directory.join("summary.md"), table("fault", all.iter()))?;
    Ok(())
}

/// Formats a Markdown table whose first column is titled `what`.
pub(crate) fn table<'a>(
    what: &str,
    faults: impl Iterator<Item = (&'a String, &'a FaultCounts)>,
) -> String {
    let mut text = format!(
        "| {what} | runs | lost | wrong | self-healed | refused, then repaired |\n|---|---|---|---|---|---|\n"
    );
    for (name, counts) in faults {
        let FaultCounts { runs, lost, wrong, healed, refused } = counts;
        let _ = writeln!(text, "| {name} | {runs} | {lost} | {wrong} | {healed} | {refused} |");
    }
    text
}
