//! The protobuf records of the identity store. Entities and groups are packed into 256 buckets each.

use prost::Message;

use crate::protobuf::{Pair, Time};

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Bucket {
    #[prost(message, repeated, tag = "2")]
    pub(super) items: Vec<Item>,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Item {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(message, required, tag = "2")]
    pub(super) any: Any,
}

/// A `google.protobuf.Any`. The bucket's directory implies its type.
#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Any {
    #[prost(bytes = "vec", tag = "2")]
    pub(super) value: Vec<u8>,
}

/// The first releases stored other message types, whose tags are a subset of these.
#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Entity {
    #[prost(message, repeated, tag = "1")]
    pub(super) aliases: Vec<Alias>,
    #[prost(string, tag = "2")]
    pub(super) id: String,
    #[prost(string, tag = "3")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "4")]
    pub(super) metadata: Vec<Pair>,
    #[prost(message, optional, tag = "5")]
    pub(super) created: Option<Time>,
    #[prost(message, optional, tag = "6")]
    pub(super) updated: Option<Time>,
    #[prost(string, repeated, tag = "7")]
    pub(super) merged_ids: Vec<String>,
    #[prost(string, repeated, tag = "8")]
    pub(super) policies: Vec<String>,
    #[prost(string, tag = "9")]
    pub(super) bucket: String,
    #[prost(message, repeated, tag = "10")]
    pub(super) enrollments: Vec<Enrollment>,
    #[prost(bool, tag = "11")]
    pub(super) is_disabled: bool,
    #[prost(string, tag = "12")]
    pub(super) namespace_id: String,
}

#[derive(Clone, Message)]
pub(super) struct Alias {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, tag = "2")]
    pub(super) owner_id: String,
    #[prost(string, tag = "3")]
    pub(super) mount_type: String,
    #[prost(string, tag = "4")]
    pub(super) accessor: String,
    #[prost(string, tag = "5")]
    pub(super) mount_path: String,
    /// From the last login.
    #[prost(message, repeated, tag = "6")]
    pub(super) metadata: Vec<Pair>,
    #[prost(string, tag = "7")]
    pub(super) name: String,
    #[prost(message, optional, tag = "8")]
    pub(super) created: Option<Time>,
    #[prost(message, optional, tag = "9")]
    pub(super) updated: Option<Time>,
    #[prost(string, repeated, tag = "10")]
    pub(super) merged_from_ids: Vec<String>,
    #[prost(string, tag = "11")]
    pub(super) namespace_id: String,
    #[prost(message, repeated, tag = "12")]
    pub(super) custom_metadata: Vec<Pair>,
    #[prost(bool, tag = "13")]
    pub(super) is_local: bool,
    #[prost(string, tag = "14")]
    pub(super) local_bucket: String,
}

/// An entity's aliases on local mounts, which are stored apart from it.
#[derive(Message)]
pub(super) struct LocalAliases {
    #[prost(message, repeated, tag = "1")]
    pub(super) aliases: Vec<Alias>,
}

#[derive(Message)]
pub(super) struct Group {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, tag = "2")]
    pub(super) name: String,
    #[prost(string, repeated, tag = "3")]
    pub(super) policies: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub(super) parent_ids: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    pub(super) entity_ids: Vec<String>,
    #[prost(message, repeated, tag = "6")]
    pub(super) metadata: Vec<Pair>,
    #[prost(message, optional, tag = "7")]
    pub(super) created: Option<Time>,
    #[prost(message, optional, tag = "8")]
    pub(super) updated: Option<Time>,
    #[prost(uint64, tag = "9")]
    pub(super) version: u64,
    #[prost(string, tag = "10")]
    pub(super) bucket: String,
    #[prost(message, optional, tag = "11")]
    pub(super) alias: Option<Alias>,
    /// `external`; or `internal`, which old records leave empty.
    #[prost(string, tag = "12")]
    pub(super) kind: String,
    #[prost(string, tag = "13")]
    pub(super) namespace_id: String,
}

/// An entity's enrollment in an MFA method.
#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Enrollment {
    #[prost(string, tag = "1")]
    pub(super) method_id: String,
    #[prost(message, required, tag = "2")]
    pub(super) secret: MfaSecret,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct MfaSecret {
    #[prost(string, tag = "1")]
    pub(super) method_name: String,
    #[prost(message, optional, tag = "2")]
    pub(super) totp: Option<TotpSecret>,
}

/// The parameters that an authenticator was given.
#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct TotpSecret {
    #[prost(string, tag = "1")]
    pub(super) issuer: String,
    #[prost(uint32, tag = "2")]
    pub(super) period_s: u32,
    #[prost(int32, tag = "3")]
    pub(super) algorithm: i32,
    #[prost(uint32, tag = "4")]
    pub(super) digits: u32,
    #[prost(uint32, tag = "5")]
    pub(super) skew: u32,
    #[prost(uint32, tag = "6")]
    pub(super) key_bytes: u32,
    /// The ID of the entity that enrolled, which may have been merged since.
    #[prost(string, tag = "8")]
    pub(super) account: String,
    /// Empty if the key has a record of its own.
    #[prost(string, tag = "9")]
    pub(super) key: String,
}

#[derive(Message)]
pub(super) struct Method {
    #[prost(string, tag = "1")]
    pub(super) kind: String,
    #[prost(string, tag = "2")]
    pub(super) name: String,
    #[prost(string, tag = "3")]
    pub(super) id: String,
    /// `None` for Duo, Okta and PingID.
    #[prost(message, optional, tag = "6")]
    pub(super) totp: Option<TotpConfig>,
    #[prost(string, tag = "10")]
    pub(super) namespace_id: String,
}

#[derive(Message)]
pub(super) struct TotpConfig {
    #[prost(string, tag = "1")]
    pub(super) issuer: String,
    #[prost(uint32, tag = "2")]
    pub(super) period_s: u32,
    #[prost(int32, tag = "3")]
    pub(super) algorithm: i32,
    #[prost(uint32, tag = "4")]
    pub(super) digits: u32,
    #[prost(uint32, tag = "5")]
    pub(super) skew: u32,
    #[prost(uint32, tag = "6")]
    pub(super) key_bytes: u32,
    #[prost(uint32, tag = "7")]
    pub(super) qr_pixels: u32,
    #[prost(uint32, tag = "8")]
    pub(super) attempts_max: u32,
}

#[derive(Message)]
pub(super) struct Enforcement {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) namespace_id: String,
    #[prost(string, repeated, tag = "3")]
    pub(super) method_ids: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub(super) accessors: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    pub(super) mount_types: Vec<String>,
    #[prost(string, repeated, tag = "6")]
    pub(super) group_ids: Vec<String>,
    #[prost(string, repeated, tag = "7")]
    pub(super) entity_ids: Vec<String>,
    #[prost(string, tag = "8")]
    pub(super) id: String,
}
