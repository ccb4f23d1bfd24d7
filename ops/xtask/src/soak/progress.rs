//! The seed of the current pass and the steps that have passed, kept in `target/soak`.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::sources;

/// The state of a pass. A step counts as passed only for the same source files and seed.
pub(super) struct Progress {
    pub(super) seed: u64,
    root: PathBuf,
    source_hash: u64,
}

impl Progress {
    /// Continues the pass in the working tree `root`. Without a given or stored seed, the time is
    /// the seed, so that each fresh clone tests new inputs.
    #[expect(clippy::disallowed_methods, reason = "the seed is printed and stored")]
    pub(super) fn open(root: &Path, seed: Option<u64>) -> anyhow::Result<Self> {
        let stored = || fs::read_to_string(root.join(SEED)).ok()?.trim().parse().ok();
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs();
        let seed = seed.or_else(stored).unwrap_or(now);
        fs::create_dir_all(root.join("target/soak"))?;
        Ok(Self { seed, root: root.to_owned(), source_hash: sources::hash(root)? })
    }

    /// Makes later runs continue with this seed.
    pub(super) fn save_seed(&self) -> std::io::Result<()> {
        fs::write(self.root.join(SEED), self.seed.to_string())
    }

    /// Starts a pass in which no step has passed.
    pub(super) fn restart(&mut self, seed: u64) -> std::io::Result<()> {
        self.seed = seed;
        self.save_seed()?;
        fs::write(self.root.join(PASSED), "")
    }

    pub(super) fn has_passed(&self, step: &str) -> bool {
        let passed = fs::read_to_string(self.root.join(PASSED)).unwrap_or_default();
        passed.split_inclusive('\n').any(|line| line == self.line(step))
    }

    /// Records that a step has passed. It fails after an edit, which the step may have compiled.
    pub(super) fn record(&self, step: &str) -> anyhow::Result<()> {
        anyhow::ensure!(sources::hash(&self.root)? == self.source_hash, "the source has changed");
        let mut file = File::options().create(true).append(true).open(self.root.join(PASSED))?;
        Ok(file.write_all(self.line(step).as_bytes())?)
    }

    fn line(&self, step: &str) -> String {
        format!("{:016x} {} {step}\n", self.source_hash, self.seed)
    }
}

const SEED: &str = "target/soak/seed";
const PASSED: &str = "target/soak/passed";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs git"]
    fn a_step_stays_passed_only_for_the_same_source_and_seed() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        conclave_testkit::run(std::process::Command::new("git").arg("init").arg(root));
        fs::write(root.join(".gitignore"), "target").unwrap();
        let open = |seed| Progress::open(root, seed).unwrap();
        let mut first = open(Some(7));
        first.save_seed().unwrap();
        first.record("a step").unwrap();
        assert!(open(None).has_passed("a step") && !open(None).has_passed("a"));
        assert!(!open(Some(8)).has_passed("a step"));
        assert_eq!(open(None).seed, 7);

        fs::write(root.join("untracked.rs"), "").unwrap();
        assert!(!open(Some(7)).has_passed("a step"));
        first.record("another").expect_err("the source has changed");
        first.restart(7).unwrap();
        assert!(!first.has_passed("a step"));
    }
}
