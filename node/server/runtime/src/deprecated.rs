//! Adapters for the names of earlier releases.
#![expect(deprecated, reason = "the adapters refer to each other")]

use std::sync::Arc;

use conclave_mount::Engine;
use conclave_peer::{JoinError, JoinParams};
use conclave_ports::Ports;
use conclave_proto::v1;

use crate::Plugins;
use crate::audit::AuditDevices;
use crate::commands::server::Arguments;
use crate::config::{Config, Extensions};
use crate::metrics::Metrics;
use crate::node::offline::OfflineNode;
use crate::node::{Node, NodeOptions};
use crate::recovery::{Recovery, Survivor};

/// Moved to [`crate::recovery`].
pub mod recovery {
    pub use crate::recovery::*;

    /// Renamed to [`SurvivorFiles`].
    #[deprecated = "use `conclave_runtime::recovery::SurvivorFiles`"]
    pub type Remains = SurvivorFiles;
}

/// Moved to [`crate::restore`].
pub mod restore {
    pub use crate::restore::restore;
}

#[deprecated = "use `Arguments::run`"]
#[doc(hidden)]
pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    arguments.run(Plugins::default())
}

#[deprecated = "use `Arguments::run`"]
#[doc(hidden)]
pub fn run_with(arguments: Arguments, engines: Vec<Arc<dyn Engine>>) -> anyhow::Result<()> {
    arguments.run(Plugins { engines, ..Plugins::default() })
}

#[deprecated = "use `Arguments::run`"]
#[doc(hidden)]
pub fn run_with_plugins(arguments: Arguments, plugins: Plugins) -> anyhow::Result<()> {
    arguments.run(plugins)
}

#[deprecated = "use `join_cluster`"]
#[doc(hidden)]
pub async fn join(params: &JoinParams) -> Result<v1::JoinReply, JoinError> {
    conclave_peer::join(params, conclave_core::FEATURE_LEVEL).await
}

#[doc(hidden)]
impl Node {
    #[deprecated = "use `new`"]
    pub async fn open(
        config: Config,
        ports: Ports,
        boot_id: [u8; 16],
        metrics: Metrics,
        engines: Vec<Arc<dyn Engine>>,
    ) -> anyhow::Result<Arc<Self>> {
        let plugins = Plugins { engines, ..Plugins::default() };
        Self::open_with_plugins(config, ports, boot_id, metrics, plugins).await
    }

    #[deprecated = "use `new`"]
    pub async fn open_with_plugins(
        config: Config,
        ports: Ports,
        boot_id: [u8; 16],
        metrics: Metrics,
        plugins: Plugins,
    ) -> anyhow::Result<Arc<Self>> {
        Self::open_extended(config, Extensions::default(), ports, boot_id, metrics, plugins).await
    }

    #[deprecated = "use `new`"]
    pub async fn open_extended(
        config: Config,
        extensions: Extensions,
        ports: Ports,
        boot_id: [u8; 16],
        metrics: Metrics,
        plugins: Plugins,
    ) -> anyhow::Result<Arc<Self>> {
        let config = (config, extensions).into();
        Self::new(NodeOptions { config, metrics, ports, boot_id, plugins })
    }

    #[deprecated = "use `reopen_audit_logs`"]
    pub async fn reopen_audit(&self) {
        self.reopen_audit_logs().await.iter().for_each(|failure| tracing::error!("{failure}"));
    }
}

#[doc(hidden)]
impl AuditDevices {
    #[deprecated = "use `reopen_all`"]
    pub async fn reopen(&self) {
        self.reopen_all().await.iter().for_each(|failure| tracing::error!("{failure}"));
    }
}

#[doc(hidden)]
impl OfflineNode {
    #[deprecated = "use `new`"]
    pub async fn open(config: Config, plugins: Plugins) -> anyhow::Result<Self> {
        Self::new((config, Extensions::default()).into(), plugins)
    }
}

#[doc(hidden)]
impl Survivor {
    #[deprecated = "use `lock`"]
    pub fn open(config: &Config) -> anyhow::Result<Self> {
        Self::lock(&config.storage)
    }

    #[deprecated = "use `recover`"]
    pub async fn take_over_logged(self, config: &Config) -> anyhow::Result<Recovery> {
        self.recover(&config.audit).await
    }
}
