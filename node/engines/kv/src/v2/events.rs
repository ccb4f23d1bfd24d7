//! The events of KV version 2, under the names that Vault's subscribers expect.

use conclave_mount::{Event, Storage, StorageError};

#[derive(Clone, Copy)]
pub(super) enum EventType {
    DataWrite,
    DataPatch,
    DataDelete,
    Delete,
    Undelete,
    Destroy,
    MetadataWrite,
    MetadataPatch,
    MetadataDelete,
}

impl EventType {
    /// Reports a change that leaves `version` as the secret's current version.
    pub(super) fn emit(
        self,
        storage: &mut dyn Storage,
        name: &str,
        version: u64,
    ) -> Result<(), StorageError> {
        let (event_type, route) = match self {
            Self::DataWrite => ("kv-v2/data-write", "data/"),
            Self::DataPatch => ("kv-v2/data-patch", "data/"),
            Self::DataDelete => ("kv-v2/data-delete", "data/"),
            Self::Delete => ("kv-v2/delete", "delete/"),
            Self::Undelete => ("kv-v2/undelete", "undelete/"),
            Self::Destroy => ("kv-v2/destroy", "destroy/"),
            Self::MetadataWrite => ("kv-v2/metadata-write", "metadata/"),
            Self::MetadataPatch => ("kv-v2/metadata-patch", "metadata/"),
            Self::MetadataDelete => ("kv-v2/metadata-delete", "metadata/"),
        };
        storage.emit(Event { event_type, name, route, data_route: "data/", version })
    }
}
