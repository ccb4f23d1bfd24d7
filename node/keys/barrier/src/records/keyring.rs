//! The plaintext format of the *keyring*, the row that holds the cluster's keys. The types have no
//! `Debug` and are wiped on drop.
//!
//! A *data key* encrypts values, and its *term* is its number. A *path secret* yields the keys that
//! encrypt paths. The *epoch* rises with each restore and quorum recovery. Times are the leader's.

use zeroize::Zeroize;

/// ```text
/// protobuf, encrypted with a key derived from the root key:
///   1 format            uint32, 1; 2 if a path secret has a scope, or their IDs do not ascend
///   2 data_keys         repeated DataKeyRow, ascending by term; the last one is active
///   3 path_keys         repeated PathKeyRow, oldest first
///   4 hash_secret       32 bytes, from which the keys of all keyed hashes are derived
///   5 former_root_keys  repeated 32 bytes, newest first
/// ```
#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct KeyringRow {
    #[prost(uint32, tag = "1")]
    pub(crate) format: u32,
    #[prost(message, repeated, tag = "2")]
    pub(crate) data_keys: Vec<DataKeyRow>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) path_keys: Vec<PathKeyRow>,
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) hash_secret: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "5")]
    pub(crate) former_root_keys: Vec<Vec<u8>>,
}

/// ```text
///   1 term          uint32, from 1
///   2 key           32 bytes, AES-256-GCM
///   3 installed_ms  uint64, the time at which the key was generated
///   4 epoch         uint64, the cluster's epoch at that time; in later epochs the key only decrypts
/// ```
#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct DataKeyRow {
    #[prost(uint32, tag = "1")]
    pub(crate) term: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) key: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub(crate) installed_ms: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) epoch: u64,
}

/// ```text
///   1 id            uint32, 1..=255
///   2 secret        32 bytes, from which the path keys of all mounts in the scope are derived
///   3 installed_ms  uint64, the time at which it was generated; 0 for the first secret
///   4 scope         empty for the cluster; a namespace ID; or a namespace ID and a mount ID
///   5 settled       bool, all rows in the scope use this secret; implied if it is the only secret
/// ```
#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct PathKeyRow {
    #[prost(uint32, tag = "1")]
    pub(crate) id: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) secret: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub(crate) installed_ms: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) scope: Vec<u8>,
    #[prost(bool, tag = "5")]
    pub(crate) settled: bool,
}

impl Drop for KeyringRow {
    fn drop(&mut self) {
        self.hash_secret.zeroize();
        self.former_root_keys.zeroize();
    }
}

impl Drop for DataKeyRow {
    fn drop(&mut self) {
        self.key.zeroize();
    }
}

impl Drop for PathKeyRow {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}
