//! The protobuf records of a KV version 2 mount. Tags from 400 are OpenBao's.

use prost::Message;

use crate::protobuf::{Pair, Time};

#[derive(Message)]
pub(super) struct Config {
    #[prost(uint32, tag = "1")]
    pub(super) max_versions: u32,
    #[prost(bool, tag = "2")]
    pub(super) cas_required: bool,
    /// A negative duration disables automatic deletion.
    #[prost(message, optional, tag = "3")]
    pub(super) delete_version_after: Option<Time>,
    #[prost(bool, tag = "400")]
    pub(super) metadata_cas_required: bool,
}

/// The progress of the upgrade from version 1, which every mount goes through.
#[derive(Message)]
pub(super) struct Upgrade {
    #[prost(bool, tag = "2")]
    pub(super) is_done: bool,
}

#[derive(Message)]
pub(super) struct Metadata {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) versions: Vec<VersionEntry>,
    #[prost(uint64, tag = "3")]
    pub(super) current_version: u64,
    #[prost(uint64, tag = "4")]
    pub(super) oldest_version: u64,
    #[prost(message, optional, tag = "5")]
    pub(super) created: Option<Time>,
    #[prost(message, optional, tag = "6")]
    pub(super) updated: Option<Time>,
    #[prost(uint32, tag = "7")]
    pub(super) max_versions: u32,
    #[prost(bool, tag = "8")]
    pub(super) cas_required: bool,
    #[prost(message, optional, tag = "9")]
    pub(super) delete_version_after: Option<Time>,
    #[prost(message, repeated, tag = "10")]
    pub(super) custom: Vec<Pair>,
    #[prost(message, optional, tag = "11")]
    pub(super) updated_by: Option<Actor>,
    #[prost(bool, tag = "400")]
    pub(super) metadata_cas_required: bool,
    #[prost(uint64, tag = "401")]
    pub(super) metadata_version: u64,
}

#[derive(Message)]
pub(super) struct VersionEntry {
    #[prost(uint64, tag = "1")]
    pub(super) number: u64,
    #[prost(message, required, tag = "2")]
    pub(super) state: VersionState,
}

#[derive(Message)]
pub(super) struct VersionState {
    #[prost(message, optional, tag = "1")]
    pub(super) created: Option<Time>,
    /// It may be in the future.
    #[prost(message, optional, tag = "2")]
    pub(super) deletion: Option<Time>,
    #[prost(bool, tag = "3")]
    pub(super) is_destroyed: bool,
    #[prost(message, optional, tag = "4")]
    pub(super) created_by: Option<Actor>,
    #[prost(message, optional, tag = "5")]
    pub(super) deleted_by: Option<Actor>,
}

#[derive(Message)]
pub(super) struct Actor {
    #[prost(string, tag = "1")]
    pub(super) display_name: String,
    #[prost(string, tag = "2")]
    pub(super) operation: String,
    #[prost(string, tag = "3")]
    pub(super) entity_id: String,
    #[prost(string, tag = "4")]
    pub(super) client_id: String,
}

/// A version's data. Its other fields repeat the [`VersionState`].
#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct VersionData {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) json: Vec<u8>,
}
