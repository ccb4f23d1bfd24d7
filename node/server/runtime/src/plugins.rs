//! Extension points: the engines, KMS clients and other parts that the embedding program supplies.

use std::sync::Arc;

use conclave_backup::BackupStore;
use conclave_config::{Bucket, KeyServiceFactory, NodeConfig, PluginConfig, S3Location};
use conclave_core::{Core, Error};
use conclave_mount::catalog::{Launcher, PluginType, Program};
use conclave_mount::internal::managed_keys::Devices;
use conclave_mount::{Engine, Network, Workers};
use conclave_ports::Ports;
use futures::future::BoxFuture;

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
    /// Creates the S3 client. Without it, scheduled backups cannot go to S3.
    pub s3_store: Option<S3StoreFactory>,
    /// Creates the clients for scheduled backups to Azure and Google Cloud.
    pub bucket_store: Option<BucketStoreFactory>,
    /// Runs plugin programs. Without it, `plugin_directory` has no effect.
    pub external: Option<&'static dyn ExternalPlugins>,
    /// The plugin names of the database engine's own drivers, which the catalog lists.
    pub database_drivers: Vec<&'static str>,
    /// Tries to run a child process. The node calls it at start-up, and reports a failure.
    pub process_test: Option<ProcessTest>,
    /// Creates, at each unseal, the devices of managed keys. Without it, none can be used.
    #[doc(hidden)]
    pub key_devices: Option<KeyDeviceFactory>,
}

impl Plugins {
    /// [`Self::external`], if it can run with this configuration.
    pub(crate) fn external_for(
        &self,
        config: &PluginConfig,
    ) -> Result<&'static dyn ExternalPlugins, Disabled> {
        let checked = match (self.external, config.overlap) {
            (None, _) => Err("this build cannot run them".to_owned()),
            (_, Some(key)) => Err(format!("`{key}` overlaps `plugin_directory`; separate them")),
            (Some(external), None) => external.check(config).map(|()| external),
        };
        checked.map_err(|reason| Disabled(format!("plugins are disabled: {reason}")))
    }
}

/// Takes the place of a plugin host whose configuration is unusable, and fails with the reason.
#[derive(Clone)]
pub(crate) struct Disabled(pub(crate) String);

impl Launcher for Disabled {
    fn validate(&self, _: &Program) -> Result<(), Error> {
        Err(Error::invalid(&self.0))
    }

    fn verify<'a>(&'a self, _: &'a Program) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Err(Error::invalid(&self.0)) })
    }

    fn probe<'a>(
        &'a self,
        _: PluginType,
        _: &'a str,
        _: &'a Program,
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async { Err(Error::invalid(&self.0)) })
    }
}

/// Runs the programs in a node's plugin directory.
pub trait ExternalPlugins: Sync {
    /// Validates the configuration.
    ///
    /// # Errors
    /// The reason why no plugin can run.
    fn check(&self, config: &PluginConfig) -> Result<(), String>;

    /// Creates the host of one unsealed core. Dropping it ends its processes.
    fn host(&self, config: &PluginConfig, ports: &Ports) -> Arc<dyn Launcher>;

    /// Starts serving the plugin mounts of a core that has such a host.
    fn serve(&self, core: &Core);
}

/// Creates engines, given the worker threads on which they hash passwords.
pub type StorageEngineFactory = fn(Arc<dyn Workers>) -> Vec<Arc<dyn Engine>>;

/// Creates the devices of managed keys, with the libraries of a node's configuration.
pub(crate) type KeyDeviceFactory = fn(&NodeConfig) -> Arc<dyn Devices>;

/// Blocks briefly, and returns the reason for a failure.
pub(crate) type ProcessTest = fn() -> Result<(), String>;

/// Serves a GET of the web console, given its path and headers. `None` passes the request to the
/// API.
pub(crate) type Console = fn(&str, &http::HeaderMap) -> Option<http::Response<&'static str>>;

/// Creates the backup store for an S3 bucket. The runtime has no S3 client of its own.
pub type S3StoreFactory = fn(&S3Location, Arc<dyn Network>, Ports) -> Box<dyn BackupStore>;

/// Creates the backup store for a bucket of another service.
pub(crate) type BucketStoreFactory = fn(&Bucket, Arc<dyn Network>, Ports) -> Box<dyn BackupStore>;
