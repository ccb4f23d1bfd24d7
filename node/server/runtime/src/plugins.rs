//! Extension points: the engines, KMS clients and other parts that the embedding program supplies.

use std::sync::Arc;

use conclave_backup::BackupStore;
use conclave_config::{KeyServiceFactory, S3Location};
use conclave_mount::{Engine, Network, Workers};
use conclave_ports::Ports;

/// Implementations that the runtime does not depend on. Every node of a cluster must have the same.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Plugins {
    /// Creates, at each unseal, the engines that use only storage. The default is KV, cubbyhole,
    /// userpass and AppRole.
    pub storage_engines: Option<StorageEngineFactory>,
    /// All other secrets engines and auth methods.
    pub engines: Vec<Arc<dyn Engine>>,
    /// The web console, which the node serves if its configuration sets `ui`.
    pub console: Option<Console>,
    /// Creates the KMS clients for auto-unseal. Without it, only the Shamir and static seals work.
    pub key_services: Option<KeyServiceFactory>,
    /// Creates the S3 client. Without it, scheduled backups can go only to a directory.
    pub s3_store: Option<S3StoreFactory>,
}

/// Creates engines, given the worker threads on which they hash passwords.
pub type StorageEngineFactory = fn(Arc<dyn Workers>) -> Vec<Arc<dyn Engine>>;

/// Serves a GET of the web console, given its path and headers. `None` passes the request to the
/// API.
pub(crate) type Console = fn(&str, &http::HeaderMap) -> Option<http::Response<&'static str>>;

/// Creates the backup store for an S3 bucket. The runtime has no S3 client of its own.
pub type S3StoreFactory = fn(&S3Location, Arc<dyn Network>, Ports) -> Box<dyn BackupStore>;
