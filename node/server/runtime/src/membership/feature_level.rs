//! The cluster's *feature level*: the newest version of the data formats that all members support.
//! It is stored in the replicated state, so it does not drop while a member is down.

use std::sync::PoisonError;

use conclave_core::{Error, FEATURE_LEVEL, FEATURE_LEVEL_RECORD as RECORD};
use zeroize::Zeroizing;

use super::Membership;

impl Membership {
    /// The stored level; 0 if there is none or this node is sealed.
    pub(crate) fn feature_level(&self) -> u32 {
        let Ok(core) = self.base.core() else { return 0 };
        // Only a restore lowers the level, and it begins a new epoch.
        let epoch = Some(core.barrier().ledger().view().epoch());
        let upgraded_in = || self.upgraded_in.lock().unwrap_or_else(PoisonError::into_inner);
        if *upgraded_in() == epoch {
            return FEATURE_LEVEL;
        }
        let stored = core.cluster_secret(RECORD).ok().flatten();
        let bytes = stored.and_then(|bytes| bytes.as_slice().try_into().ok());
        let level = bytes.map_or(0, u32::from_be_bytes);
        if level == FEATURE_LEVEL {
            *upgraded_in() = epoch;
        }
        level
    }

    /// Stores a level that every member has reported. Runs on the leader.
    pub(crate) async fn raise_feature_level(&self, level: u32) -> Result<(), Error> {
        // Wait while a node is joining, because it was checked only against the old level.
        if level > self.feature_level() && self.admitting().is_empty() {
            let (name, value) = record(level);
            self.base.core()?.put_cluster_secret(&name, &value).await?;
            tracing::info!(level, "all members are upgraded; raised the feature level");
        }
        Ok(())
    }
}

/// The name and value under which `level` is stored among the cluster's internal secrets.
pub(crate) fn record(level: u32) -> (String, Zeroizing<Vec<u8>>) {
    (RECORD.to_owned(), level.to_be_bytes().to_vec().into())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_stored_format_is_stable() {
        assert_eq!(super::record(1), ("feature-level".into(), vec![0, 0, 0, 1].into()));
    }
}
