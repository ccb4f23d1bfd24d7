//! A single-use credential that was used after a backup must stay used when the backup is restored.

use anyhow::ensure;

use crate::cluster::Cluster;
use crate::http::NodeClient;
use crate::workloads::single_use::{self, Credential, Kind};

/// One credential of each kind.
pub(super) struct Credentials {
    nodes: Vec<NodeClient>,
    credentials: Vec<(Kind, Credential)>,
}

impl Credentials {
    /// Issues the credentials, so that the next backup contains them.
    pub(super) async fn issue(cluster: &Cluster) -> anyhow::Result<Self> {
        let nodes = cluster.http_all()?;
        single_use::prepare(&nodes[0]).await?;
        let mut credentials = Vec::new();
        for kind in Kind::ALL {
            credentials.push((kind, kind.issue(&nodes[0]).await?));
        }
        Ok(Self { nodes, credentials })
    }

    pub(super) async fn consume(&self) -> anyhow::Result<()> {
        for (kind, credential) in &self.credentials {
            let tally = credential.attempt(&self.nodes, 1).await;
            ensure!(tally.granted == 1, "{kind:?} was refused before its first use");
        }
        Ok(())
    }

    /// Checks that no node accepts any of them.
    pub(super) async fn check_rejected(&self) -> anyhow::Result<()> {
        for (kind, credential) in &self.credentials {
            let tally = credential.attempt(&self.nodes, self.nodes.len()).await;
            let (all, refused, granted) = (self.nodes.len(), tally.refused, tally.granted);
            ensure!(
                refused == all,
                "{kind:?} was used before a restore; afterwards {granted} of {all} nodes accepted \
                 it again and {refused} refused it"
            );
        }
        Ok(())
    }
}
