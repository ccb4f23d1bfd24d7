//! A single-use credential that was used after a backup must stay used when the backup is restored.

use anyhow::ensure;

use crate::cluster::Cluster;
use crate::security::Door;
use crate::workloads::single_use::{self, Kind, Thing};

/// One credential of each kind.
pub(super) struct Rights {
    doors: Vec<Door>,
    things: Vec<(Kind, Thing)>,
}

impl Rights {
    /// Issues the credentials, so that the next backup contains them.
    pub(super) async fn make(cluster: &Cluster) -> anyhow::Result<Self> {
        let (doors, root_token) = (Door::all(cluster)?, &cluster.ready.root_token);
        single_use::prepare(&doors[0], root_token).await?;
        let mut things = Vec::new();
        for kind in Kind::ALL {
            things.push((kind, kind.make(&doors[0], root_token).await?));
        }
        Ok(Self { doors, things })
    }

    pub(super) async fn spend(&self) -> anyhow::Result<()> {
        for (kind, thing) in &self.things {
            let used = thing.tries(&self.doors, 1).await;
            ensure!(used.granted == 1, "{kind:?} was refused before its first use");
        }
        Ok(())
    }

    /// Checks that no node accepts any of them.
    pub(super) async fn are_gone(&self) -> anyhow::Result<()> {
        for (kind, thing) in &self.things {
            let tried = thing.tries(&self.doors, self.doors.len()).await;
            let (all, refused, granted) = (self.doors.len(), tried.refused, tried.granted);
            ensure!(
                refused == all,
                "{kind:?} was used before a restore; afterwards {granted} of {all} nodes accepted \
                 it again and {refused} refused it"
            );
        }
        Ok(())
    }
}
