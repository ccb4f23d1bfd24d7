//! The messages of the backend protocol, with the fields that this host uses.
//!
//! Messages with the same encoding share a type. None has `Debug`, because most contain secrets.

use std::collections::BTreeMap;

use bytes::Bytes;
use conclave_kernel::Error;
use conclave_plugin::json::Struct;
use prost::Message;

/// Decodes the argument of a plugin's call.
pub(crate) fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Error> {
    M::decode(bytes).map_err(|_| Error::invalid("the message is malformed"))
}

/// Converts milliseconds to a Go duration.
pub(crate) fn to_ns(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX).saturating_mul(1_000_000)
}

/// Converts a Go duration to milliseconds. A positive one stays positive, because 0 means "unset".
pub(crate) fn to_ms(ns: i64) -> u64 {
    u64::try_from(ns).unwrap_or(0).div_ceil(1_000_000)
}

/// Any message whose first field is a string.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Text {
    #[prost(string, tag = "1")]
    pub(crate) text: String,
}

/// Any message whose only field is an integer or a boolean.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Number {
    #[prost(int64, tag = "1")]
    pub(crate) value: i64,
}

/// Creates a backend.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Setup {
    #[prost(uint32, tag = "1")]
    pub(crate) broker_id: u32,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(crate) config: BTreeMap<String, String>,
    #[prost(string, tag = "3")]
    pub(crate) uuid: String,
}

/// The response to `Initialize`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Initialized {
    #[prost(message, optional, tag = "1")]
    pub(crate) error: Option<Failure>,
}

/// A Go error. `errors` interprets `kind`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Failure {
    #[prost(uint32, tag = "1")]
    pub(crate) kind: u32,
    #[prost(string, tag = "2")]
    pub(crate) message: String,
    #[prost(int64, tag = "3")]
    pub(crate) status: i64,
}

/// The response to `SpecialPaths`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct PathsReply {
    #[prost(message, optional, tag = "1")]
    pub(crate) paths: Option<Paths>,
}

/// The patterns of paths that are authorized differently.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Paths {
    #[prost(string, repeated, tag = "1")]
    pub(crate) sudo: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub(crate) public: Vec<String>,
}

/// The argument of `HandleRequest` and `HandleExistenceCheck`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Call {
    #[prost(message, optional, tag = "2")]
    pub(crate) request: Option<Request>,
}

/// The response to `HandleRequest`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Reply {
    #[prost(message, optional, tag = "1")]
    pub(crate) response: Option<Response>,
    #[prost(message, optional, tag = "2")]
    pub(crate) error: Option<Failure>,
}

/// The response to `HandleExistenceCheck`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Existence {
    #[prost(bool, tag = "1")]
    pub(crate) is_checked: bool,
    #[prost(bool, tag = "2")]
    pub(crate) exists: bool,
    #[prost(message, optional, tag = "3")]
    pub(crate) error: Option<Failure>,
}

/// A request. `data` must be JSON.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Request {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(string, tag = "3")]
    pub(crate) operation: String,
    #[prost(string, tag = "4")]
    pub(crate) path: String,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) data: Bytes,
    #[prost(message, optional, tag = "6")]
    pub(crate) secret: Option<Secret>,
    #[prost(message, optional, tag = "7")]
    pub(crate) auth: Option<Auth>,
    #[prost(btree_map = "string, message", tag = "8")]
    pub(crate) headers: BTreeMap<String, Texts>,
    #[prost(string, tag = "9")]
    pub(crate) token_id: String,
    #[prost(string, tag = "10")]
    pub(crate) accessor: String,
    #[prost(string, tag = "11")]
    pub(crate) display_name: String,
    #[prost(string, tag = "12")]
    pub(crate) mount_point: String,
    #[prost(string, tag = "13")]
    pub(crate) mount_type: String,
    #[prost(string, tag = "14")]
    pub(crate) mount_accessor: String,
    #[prost(message, optional, tag = "15")]
    pub(crate) wrap: Option<Number>,
    #[prost(string, tag = "17")]
    pub(crate) entity_id: String,
    #[prost(bool, tag = "19")]
    pub(crate) is_public: bool,
    #[prost(message, optional, tag = "20")]
    pub(crate) connection: Option<Connection>,
}

/// A response. `data` is JSON.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Response {
    #[prost(message, optional, tag = "1")]
    pub(crate) secret: Option<Secret>,
    #[prost(message, optional, tag = "2")]
    pub(crate) auth: Option<Auth>,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) data: Bytes,
    #[prost(string, tag = "4")]
    pub(crate) redirect: String,
    #[prost(string, repeated, tag = "5")]
    pub(crate) warnings: Vec<String>,
    #[prost(message, optional, tag = "6")]
    pub(crate) wrap: Option<WrapInfo>,
    #[prost(btree_map = "string, message", tag = "7")]
    pub(crate) headers: BTreeMap<String, Texts>,
}

/// The values of a header, or the keys of a listing.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Texts {
    #[prost(string, repeated, tag = "1")]
    pub(crate) values: Vec<String>,
}

/// The client's connection.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Connection {
    #[prost(string, tag = "1")]
    pub(crate) address: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) tls: Option<Tls>,
}

/// The client's TLS session.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Tls {
    #[prost(bool, tag = "2")]
    pub(crate) is_complete: bool,
    #[prost(message, optional, tag = "8")]
    pub(crate) chain: Option<Chain>,
}

/// Certificates, leaf first.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Chain {
    #[prost(message, repeated, tag = "1")]
    pub(crate) certificates: Vec<Certificate>,
}

/// An X.509 certificate.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Certificate {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) der: Bytes,
}

/// The lifetime of a lease or token. A plugin requires `issued`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Terms {
    #[prost(int64, tag = "1")]
    pub(crate) ttl_ns: i64,
    #[prost(bool, tag = "2")]
    pub(crate) is_renewable: bool,
    #[prost(int64, tag = "3")]
    pub(crate) increment_ns: i64,
    #[prost(message, optional, tag = "4")]
    pub(crate) issued: Option<Time>,
    #[prost(int64, tag = "5")]
    pub(crate) max_ttl_ns: i64,
}

/// A Unix time.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Time {
    #[prost(int64, tag = "1")]
    pub(crate) seconds: i64,
}

impl Time {
    pub(crate) fn from_ms(ms: u64) -> Self {
        Self { seconds: (ms / 1000).cast_signed() }
    }
}

/// A leased credential. `internal` is JSON.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Secret {
    #[prost(message, optional, tag = "1")]
    pub(crate) terms: Option<Terms>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) internal: Bytes,
    #[prost(string, tag = "3")]
    pub(crate) lease_id: String,
}

/// A login. `internal` is JSON. Part of it is stored as a token's private data.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Auth {
    #[prost(message, optional, tag = "1")]
    pub(crate) terms: Option<Terms>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) internal: Bytes,
    #[prost(string, tag = "3")]
    pub(crate) display_name: String,
    #[prost(string, repeated, tag = "4")]
    pub(crate) policies: Vec<String>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub(crate) metadata: BTreeMap<String, String>,
    #[prost(string, tag = "7")]
    pub(crate) accessor: String,
    #[prost(int64, tag = "8")]
    pub(crate) period_ns: i64,
    #[prost(int64, tag = "9")]
    pub(crate) num_uses: i64,
    #[prost(string, tag = "10")]
    pub(crate) entity_id: String,
    #[prost(message, optional, tag = "11")]
    pub(crate) alias: Option<Alias>,
    #[prost(message, repeated, tag = "12")]
    pub(crate) groups: Vec<Alias>,
    #[prost(string, repeated, tag = "13")]
    pub(crate) bound_cidrs: Vec<String>,
    #[prost(string, repeated, tag = "14")]
    pub(crate) token_policies: Vec<String>,
    #[prost(int64, tag = "16")]
    pub(crate) explicit_max_ttl_ns: i64,
    #[prost(uint32, tag = "17")]
    pub(crate) token_type: u32,
    #[prost(bool, tag = "18")]
    pub(crate) no_default_policy: bool,
}

/// A demand for wrapping, or a wrapping token.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct WrapInfo {
    #[prost(int64, tag = "1")]
    pub(crate) ttl_ns: i64,
    #[prost(string, tag = "2")]
    pub(crate) token: String,
    #[prost(string, tag = "3")]
    pub(crate) accessor: String,
    #[prost(message, optional, tag = "4")]
    pub(crate) created: Option<Time>,
    #[prost(string, tag = "7")]
    pub(crate) format: String,
    #[prost(string, tag = "8")]
    pub(crate) path: String,
}

/// The response to `ResponseWrapData`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Wrapped {
    #[prost(message, optional, tag = "1")]
    pub(crate) info: Option<WrapInfo>,
}

/// A key and its value.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Entry {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) value: Bytes,
}

/// The argument of `Put`, and the response to `Get`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct MaybeEntry {
    #[prost(message, optional, tag = "1")]
    pub(crate) entry: Option<Entry>,
}

/// The argument of OpenBao's `ListPage`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Page {
    #[prost(string, tag = "1")]
    pub(crate) prefix: String,
    #[prost(string, tag = "2")]
    pub(crate) after: String,
    #[prost(int64, tag = "3")]
    pub(crate) limit: i64,
}

/// Data to wrap, with a TTL in nanoseconds; or an audience or token, with one in seconds.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Expiring {
    #[prost(string, tag = "1")]
    pub(crate) text: String,
    #[prost(int64, tag = "2")]
    pub(crate) ttl: i64,
}

/// The response to `EntityInfo`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct EntityReply {
    #[prost(message, optional, tag = "1")]
    pub(crate) entity: Option<Entity>,
}

/// An identity.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Entity {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(message, repeated, tag = "3")]
    pub(crate) aliases: Vec<Alias>,
    #[prost(btree_map = "string, string", tag = "4")]
    pub(crate) metadata: BTreeMap<String, String>,
    #[prost(bool, tag = "5")]
    pub(crate) is_disabled: bool,
    #[prost(string, tag = "6")]
    pub(crate) namespace_id: String,
}

/// The name of an entity or group at an auth mount.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Alias {
    #[prost(string, tag = "1")]
    pub(crate) mount_type: String,
    #[prost(string, tag = "2")]
    pub(crate) mount_accessor: String,
    #[prost(string, tag = "3")]
    pub(crate) name: String,
    #[prost(btree_map = "string, string", tag = "4")]
    pub(crate) metadata: BTreeMap<String, String>,
    #[prost(string, tag = "5")]
    pub(crate) id: String,
    #[prost(string, tag = "6")]
    pub(crate) namespace_id: String,
    #[prost(btree_map = "string, string", tag = "7")]
    pub(crate) custom_metadata: BTreeMap<String, String>,
}

/// The response to `GroupsForEntity`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Groups {
    #[prost(message, repeated, tag = "1")]
    pub(crate) groups: Vec<Group>,
}

/// An identity group.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Group {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(btree_map = "string, string", tag = "3")]
    pub(crate) metadata: BTreeMap<String, String>,
    #[prost(string, tag = "4")]
    pub(crate) namespace_id: String,
}

/// The response to `PluginEnv`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct EnvironmentReply {
    #[prost(message, optional, tag = "1")]
    pub(crate) environment: Option<Environment>,
}

/// The server's version.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Environment {
    #[prost(string, tag = "1")]
    pub(crate) version: String,
    #[prost(string, tag = "3")]
    pub(crate) build: String,
}

/// The response to `ClusterInfo`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Cluster {
    #[prost(string, tag = "2")]
    pub(crate) id: String,
}

/// The argument of `SendEvent`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Event {
    #[prost(string, tag = "1")]
    pub(crate) kind: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) body: Option<EventBody>,
}

/// The details of an event.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct EventBody {
    #[prost(message, optional, tag = "2")]
    pub(crate) metadata: Option<Struct>,
}

/// A lease's private data. It is never sent. Plugins expect the response's `data` back too.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct StoredLease {
    #[prost(message, optional, tag = "1")]
    pub(crate) secret: Option<Secret>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) data: Bytes,
}
