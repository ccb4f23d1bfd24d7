//! Adjustable wall clocks for nodes.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use crate::cluster::Cluster;
use crate::shim;

/// The clocks of a cluster's nodes. A node uses its clock after [`WallClocks::restart`].
pub(crate) struct WallClocks {
    library: PathBuf,
    directory: PathBuf,
}

impl WallClocks {
    /// Compiles the `LD_PRELOAD` library that offsets the clock.
    pub(crate) async fn build(cluster: &Cluster) -> anyhow::Result<Self> {
        let directory = cluster.directory().to_owned();
        let source = include_str!("../shim/clock.c");
        let flags = ["-shared", "-fPIC"];
        let library = shim::compile(&directory, "clock.so", source, &flags).await?;
        Ok(Self { library, directory })
    }

    /// Sets a node's offset from the real time. The node may be running.
    pub(crate) fn set(&self, node: usize, seconds: i64) -> anyhow::Result<()> {
        // Written in place, because the node has mapped the file.
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).truncate(false).open(self.file(node))?;
        Ok(file.write_all_at(&seconds.to_ne_bytes(), 0)?)
    }

    /// Restarts a node with its adjustable clock. Call [`set`](Self::set) first.
    pub(crate) fn restart(&self, cluster: &mut Cluster, node: usize) -> anyhow::Result<()> {
        let preload = format!("LD_PRELOAD={}", self.library.display());
        let file = format!("CLOCK_FILE={}", self.file(node).display());
        cluster.restart_under(node, &["env", &preload, &file])
    }

    fn file(&self, node: usize) -> PathBuf {
        self.directory.join(format!("clock-{node}"))
    }
}
