//! What the program that embeds the runtime adds to it.

use std::sync::Arc;

use conclave_mount::{Engine, Network};
use conclave_ports::Ports;
use conclave_seal::{KeyService, KeyServiceConfig};

/// Implementations that the runtime does not depend on. Every node of a cluster must have the same.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Plugins {
    /// Secrets engines and auth methods, in addition to the built-in ones.
    pub engines: Vec<Arc<dyn Engine>>,
    /// The web console, which the node serves if its configuration sets `ui`.
    pub console: Option<Console>,
    /// Without this, only the Shamir and static seals are available.
    pub key_services: Option<KeyServiceFactory>,
    /// Without this, scheduled backups can go only to a directory.
    pub s3_store: Option<crate::backup::S3StoreFactory>,
}

/// Responds to a GET of a path with these headers, or leaves the request to the API.
pub(crate) type Console = fn(&str, &http::HeaderMap) -> Option<http::Response<&'static str>>;

/// Validates a `seal` block and creates its client, without contacting the service.
pub type KeyServiceFactory =
    fn(&KeyServiceConfig, Arc<dyn Network>, Ports) -> Result<Arc<dyn KeyService>, String>;
