//! Keeps scheduled backups in Amazon S3, Azure Blob Storage and Google Cloud Storage.
//!
//! `object_store` builds each service's requests and parses its responses. It has no socket and no
//! credentials: we sign each request and send it through the node's outbound network. Whatever a
//! server responds, an operation ends within limits on time and memory.
//!
//! This crate knows nothing about the contents or the schedule of backups.

mod services;

mod store;

mod connection;

#[doc(hidden)]
pub mod internal;

use std::sync::Arc;

use conclave_backup::BackupStore;
use conclave_cloud::Cloud;
use conclave_config::{Bucket, S3Location};
use conclave_mount::Network;
use conclave_ports::Ports;

use services::Services;

/// Opens a bucket of S3 or of a compatible service. Invalid settings fail each operation.
pub fn open_s3(
    location: &S3Location,
    network: Arc<dyn Network>,
    ports: Ports,
) -> Box<dyn BackupStore> {
    let cloud = Cloud::new(network.clone(), ports.clone());
    store::guarded(Services { cloud, network, ports }.s3(location))
}

/// Opens a bucket of Azure or Google Cloud. Invalid settings fail each operation.
pub fn open(bucket: &Bucket, network: Arc<dyn Network>, ports: Ports) -> Box<dyn BackupStore> {
    let cloud = Cloud::new(network.clone(), ports.clone());
    store::guarded(Services { cloud, network, ports }.bucket(bucket))
}
