//! The crates of the workspace, and the dependencies between them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::{step, tidy};

/// The crates, each identified by its directory relative to the repository's root.
pub(crate) struct Crates(BTreeMap<PathBuf, Dependencies>);

struct Dependencies {
    normal: Vec<PathBuf>,
    of_tests: Vec<PathBuf>,
}

impl Crates {
    /// # Errors
    /// Cargo cannot describe the workspace.
    pub(crate) fn load() -> anyhow::Result<Self> {
        let describe = |package: &Value| {
            let paths = |dev: bool| {
                let all = package["dependencies"].as_array().into_iter().flatten();
                let of_kind = all.filter(|dependency| (dependency["kind"] == "dev") == dev);
                of_kind.filter_map(|it| it["path"].as_str()).map(step::relative).collect()
            };
            let manifest = step::relative(package["manifest_path"].as_str().unwrap_or_default());
            let directory = manifest.parent().unwrap_or(&manifest).to_owned();
            (directory, Dependencies { normal: paths(false), of_tests: paths(true) })
        };
        Ok(Self(tidy::own_packages(&tidy::metadata()?).map(describe).collect()))
    }

    pub(crate) fn all(&self) -> BTreeSet<&Path> {
        self.0.keys().map(PathBuf::as_path).collect()
    }

    /// The innermost crate that contains a file.
    pub(crate) fn owner(&self, file: &Path) -> Option<&Path> {
        file.ancestors().find_map(|directory| Some(self.0.get_key_value(directory)?.0.as_path()))
    }

    /// A crate and all crates that it links.
    pub(crate) fn with_dependencies<'a>(&'a self, directory: &'a Path) -> BTreeSet<&'a Path> {
        let (mut all, mut pending) = (BTreeSet::new(), vec![directory]);
        while let Some(next) = pending.pop() {
            if all.insert(next) {
                pending.extend(self.0[next].normal.iter().map(PathBuf::as_path));
            }
        }
        all
    }

    /// A crate and all crates that its tests link.
    pub(crate) fn linked_by_tests<'a>(&'a self, directory: &'a Path) -> BTreeSet<&'a Path> {
        let roots = self.0[directory].of_tests.iter().map(PathBuf::as_path).chain([directory]);
        roots.flat_map(|root| self.with_dependencies(root)).collect()
    }
}

/// A change to one of these files affects every crate.
pub(crate) const SHARED: [&str; 4] =
    ["Cargo.toml", "Cargo.lock", "rust-toolchain.toml", ".cargo/config.toml"];
