//! `conclaved add-node`: prints the command that sets up another node of this cluster.

use anyhow::ensure;
use conclave_runtime::commands::key_output;
use conclave_runtime::config::StorageKind;
use conclave_runtime::tickets::Grant;

use crate::join_code::JoinCode;
use crate::layout::{DirectoryFlag, Layout};
use crate::report::join_advice;

/// `conclaved add-node`
#[derive(clap::Args)]
pub struct AddNode {
    #[command(flatten)]
    directory: DirectoryFlag,
    /// Hand over the seal although the cluster has a tiebreaker; never use this for its site
    #[arg(long)]
    key_holder: bool,
}

impl AddNode {
    /// Issues a join code.
    ///
    /// # Errors
    /// The directory has no member of a cluster, or this user cannot access its files.
    pub fn run(self) -> anyhow::Result<()> {
        let layout = Layout::find(&self.directory)?;
        let config = layout.load_member()?;
        ensure!(config.storage.kind == StorageKind::Raft, "only `storage \"raft\"` accepts peers");
        ensure!(!config.labels.tiebreaker, "a tiebreaker has no seal; run this on another node");
        let grant = if self.key_holder { Grant::KeyHolderSettings } else { Grant::JoinSettings };
        let code = JoinCode::issue(&layout, &config, grant)?;
        eprintln!("{}", join_advice(&config));
        Ok(key_output::print(&format!("{}\n", code.command(&layout)))?)
    }
}
