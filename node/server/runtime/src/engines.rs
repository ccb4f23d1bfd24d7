//! The engines of a node, and the threads and network that they use.

use std::sync::Arc;

use anyhow::Context;
use conclave_config::{NodeConfig, PluginConfig};
use conclave_core::{Core, EngineRegistry};
use conclave_mount::{Engine, Workers};
use conclave_network::Outbound;
use conclave_ports::Ports;

use crate::plugins::{Disabled, ExternalPlugins, KeyDeviceFactory, Plugins, StorageEngineFactory};
use crate::workers::WorkerThreads;

/// Outlives sealing, and supplies each new core with its engines.
pub(crate) struct Engines {
    storage_engines: StorageEngineFactory,
    other_engines: Vec<Arc<dyn Engine>>,
    external: Option<(Result<&'static dyn ExternalPlugins, Disabled>, PluginConfig)>,
    database_drivers: Vec<&'static str>,
    key_devices: Option<KeyDeviceFactory>,
    workers: WorkerThreads,
    key_workers: WorkerThreads,
    network: Arc<Outbound>,
}

impl Engines {
    pub(crate) fn start(
        plugins: &Plugins,
        config: &NodeConfig,
        network: Arc<Outbound>,
    ) -> anyhow::Result<Self> {
        let external = config.plugins.clone().map(|config| (plugins.external_for(&config), config));
        if let Some((Err(Disabled(reason)), _)) = &external {
            tracing::warn!("{reason}");
        }
        Ok(Self {
            storage_engines: plugins.storage_engines.unwrap_or(default_storage_engines),
            other_engines: plugins.engines.clone(),
            external,
            database_drivers: plugins.database_drivers.clone(),
            key_devices: plugins.key_devices,
            workers: WorkerThreads::start_on_all_cores().context("starting the worker threads")?,
            key_workers: WorkerThreads::start().context("starting the key generation threads")?,
            network,
        })
    }

    pub(crate) fn registry(&self, ports: &Ports) -> EngineRegistry {
        let mut engines = (self.storage_engines)(self.workers());
        engines.extend(self.other_engines.iter().cloned());
        let mut registry = EngineRegistry::new(engines);
        registry.plugin_host = self.external.as_ref().map(|(external, config)| match external {
            Ok(external) => external.host(config, ports),
            Err(disabled) => Arc::new(disabled.clone()) as _,
        });
        registry.database_drivers.clone_from(&self.database_drivers);
        registry
            .with_key_workers(Arc::new(self.key_workers.clone()))
            .with_network(self.network.clone())
    }

    pub(crate) fn serve_plugins(&self, core: &Core) {
        if let Some((Ok(external), _)) = &self.external {
            external.serve(core);
        }
    }

    pub(crate) fn connect_key_devices(&self, core: &Core, config: &NodeConfig) {
        if let Some(create) = self.key_devices {
            conclave_core::internal::set_key_devices(core, create(config));
        }
    }

    /// The threads for password hashing and other CPU-heavy work, except key generation.
    pub(crate) fn workers(&self) -> Arc<dyn Workers> {
        Arc::new(self.workers.clone())
    }
}

/// For programs that leave [`Plugins::storage_engines`] unset. Do not register engines here:
/// `conclaved` lists all of its own in `node/server/conclaved/src/engines.rs`.
fn default_storage_engines(workers: Arc<dyn Workers>) -> Vec<Arc<dyn Engine>> {
    vec![
        Arc::new(conclave_engines::Kv::new()),
        Arc::new(conclave_engines::Cubbyhole::new()),
        Arc::new(conclave_auth::AppRole::new()),
        Arc::new(conclave_auth::Userpass::new(workers)),
    ]
}
