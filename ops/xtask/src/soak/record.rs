//! The steps that have passed. The file is checked in, so that a pass can span machines, and the
//! release workflow can read it.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

/// A table with a row for each step: its name, the digest of its inputs, and the seed and commit
/// with which it passed.
pub(super) struct Record {
    /// Steps finish on several threads.
    file: Mutex<PathBuf>,
}

/// The rest of each row, by the step's name.
type Rows = BTreeMap<String, String>;

impl Record {
    pub(super) fn new(file: PathBuf) -> Self {
        Self { file: Mutex::new(file) }
    }

    /// Whether the step has passed with these inputs, under any seed.
    pub(super) fn has(&self, step: &str, digest: u64) -> bool {
        let rows = read(&self.file.lock().unwrap_or_else(PoisonError::into_inner));
        rows.get(step).is_some_and(|row| row.starts_with(&format!("{digest:016x}\t")))
    }

    pub(super) fn add(&self, step: &str, digest: u64, seed: u64) -> anyhow::Result<()> {
        let row = format!("{digest:016x}\t{seed}\t{}", head().unwrap_or_default());
        self.update(|rows| _ = rows.insert(step.to_owned(), row))
    }

    /// Withdraws the pass of a step that has failed since.
    pub(super) fn remove(&self, step: &str) -> anyhow::Result<()> {
        self.update(|rows| _ = rows.remove(step))
    }

    /// Drops the rows of steps that no longer exist.
    pub(super) fn keep_only(&self, steps: &[String]) -> anyhow::Result<()> {
        self.update(|rows| rows.retain(|step, _| steps.contains(step)))
    }

    fn update(&self, change: impl FnOnce(&mut Rows)) -> anyhow::Result<()> {
        let file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let mut rows = read(&file);
        change(&mut rows);
        let lines = rows.iter().map(|(step, rest)| format!("{step}\t{rest}\n"));
        Ok(fs::write(&*file, HEADER.to_owned() + &String::from_iter(lines))?)
    }
}

fn read(file: &std::path::Path) -> Rows {
    let text = fs::read_to_string(file).unwrap_or_default();
    let rows = text.lines().skip(1).filter_map(|line| line.split_once('\t'));
    rows.map(|(step, rest)| (step.to_owned(), rest.to_owned())).collect()
}

fn head() -> Option<String> {
    let mut git = Command::new("git");
    git.current_dir(crate::step::root()).args(["rev-parse", "--short=8", "HEAD"]);
    Some(String::from_utf8(git.output().ok()?.stdout).ok()?.trim().to_owned())
}

pub(super) const FILE: &str = "ops/soak.tsv";

const HEADER: &str = "step\tinputs\tseed\tcommit\n";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_stays_passed_until_its_inputs_change_or_it_fails() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Record::new(directory.path().join("soak.tsv"));
        for step in ["a step", "failed later", "renamed"] {
            open().add(step, 7, 1).unwrap();
        }
        open().remove("failed later").unwrap();
        open().keep_only(&["a step".into(), "failed later".into()]).unwrap();
        assert!(open().has("a step", 7) && !open().has("a step", 8) && !open().has("a", 7));
        assert!(!open().has("failed later", 7) && !open().has("renamed", 7));
    }
}
