//! Keeps the node logs of a failed test.

use std::path::{Path, PathBuf};

use crate::{files, report};

/// When dropped, copies a cluster's logs to `target/jepsen/failed`.
pub(crate) struct FailureLogs {
    cluster_directory: Option<PathBuf>,
}

impl FailureLogs {
    pub(crate) fn new(cluster_directory: &Path) -> Self {
        Self { cluster_directory: Some(cluster_directory.to_owned()) }
    }

    /// Cancels the copy, after a clean stop.
    pub(crate) fn discard(&mut self) {
        self.cluster_directory = None;
    }
}

impl Drop for FailureLogs {
    fn drop(&mut self) {
        let Some(directory) = self.cluster_directory.take() else { return };
        match copy_logs(&directory) {
            Ok(copy) => println!("   node logs: {}", copy.display()),
            Err(error) => println!("   cannot keep the node logs: {error:#}"),
        }
    }
}

fn copy_logs(directory: &Path) -> anyhow::Result<PathBuf> {
    let copy = report::directory()?.join("failed").join(directory.file_name().unwrap_or_default());
    std::fs::create_dir_all(&copy)?;
    for file in files::list(directory)? {
        // Raft log segments have the same extension.
        let is_segment = file.parent().is_some_and(|parent| parent.ends_with("log"));
        if !is_segment && file.extension().is_some_and(|extension| extension == "log") {
            let name = file.strip_prefix(directory)?.display().to_string().replace('/', "-");
            std::fs::copy(&file, copy.join(name))?;
        }
    }
    Ok(copy)
}
