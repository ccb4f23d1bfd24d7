//! Applies a client's read level: which node gets a request, and what that node is told.

use tonic::metadata::{MetadataMap, MetadataValue};

use super::Client;
use crate::cluster::Route;
use crate::config::{ReadLevel, ReadPreference};
use crate::consistency::{CONSISTENCY, LAST_WRITE};

impl Client {
    /// Returns a client with this read level for all its requests, including transit operations and
    /// logins. It shares this client's connections, and reads its writes.
    pub fn with_read_level(&self, level: ReadLevel) -> Self {
        self.derive(|shared| shared.read_level = level)
    }

    pub(crate) fn read_level(&self) -> ReadLevel {
        self.shared.read_level
    }

    pub(crate) fn read_route(&self) -> Route {
        match self.shared.read_preference {
            ReadPreference::Leader => Route::Leader,
            ReadPreference::Any => Route::Any,
        }
    }

    /// Only a node knows whether a `POST` writes. One with local reads serves those that do not, and
    /// forwards the others.
    pub(crate) fn write_route(&self) -> Route {
        let allows_stale = self.read_level() != ReadLevel::Linearizable;
        if allows_stale && self.shared.cluster.nearest_reads_locally() {
            self.read_route()
        } else {
            Route::Leader
        }
    }

    /// The oldest revision that may serve a read.
    pub(crate) fn revision_min(&self, level: ReadLevel) -> u64 {
        let written = self.shared.last_write.revision();
        match level {
            ReadLevel::AtRevision(revision) => revision.max(written),
            ReadLevel::Linearizable | ReadLevel::Stale => written,
        }
    }

    /// The caller's own headers take precedence.
    pub(super) fn add_read_level(&self, level: ReadLevel, metadata: &mut MetadataMap) {
        if level != ReadLevel::Linearizable && !metadata.contains_key(CONSISTENCY) {
            metadata.insert(CONSISTENCY, MetadataValue::from_static("stale"));
        }
        if metadata.contains_key(CONSISTENCY) && !metadata.contains_key(LAST_WRITE) {
            metadata.insert(LAST_WRITE, self.revision_min(level).into());
        }
    }
}
