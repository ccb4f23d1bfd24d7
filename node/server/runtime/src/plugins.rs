//! What the program that embeds the runtime adds to it.

use std::sync::Arc;

use conclave_backup::BackupStore;
use conclave_config::{KeyServiceFactory, S3Location};
use conclave_mount::{Engine, Network, Workers};
use conclave_ports::Ports;

/// Implementations that the runtime does not depend on. Every node of a cluster must have the same.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Plugins {
    /// Creates the storage-only engines for each unseal. The default is KV, cubbyhole, userpass and
    /// AppRole.
    pub storage_engines: Option<StorageEngineFactory>,
    /// All other secrets engines and auth methods.
    pub engines: Vec<Arc<dyn Engine>>,
    /// The web console, which the node serves if its configuration sets `ui`.
    pub console: Option<Console>,
    /// Without this, only the Shamir and static seals are available.
    pub key_services: Option<KeyServiceFactory>,
    /// Without this, scheduled backups can go only to a directory.
    pub s3_store: Option<S3StoreFactory>,
}

/// Creates engines. One that hashes passwords does so on the given threads.
pub type StorageEngineFactory = fn(Arc<dyn Workers>) -> Vec<Arc<dyn Engine>>;

/// Responds to a GET of a path with these headers, or leaves the request to the API.
pub(crate) type Console = fn(&str, &http::HeaderMap) -> Option<http::Response<&'static str>>;

/// Creates the store for a bucket. The runtime has no S3 client of its own.
pub type S3StoreFactory = fn(&S3Location, Arc<dyn Network>, Ports) -> Box<dyn BackupStore>;
