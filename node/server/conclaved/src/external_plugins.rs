//! Connects the runtime to the host of plugin processes.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use conclave_core::{API_VERSION, Core};
use conclave_mount::catalog::Launcher;
use conclave_plugin::{PluginHost, Settings};
use conclave_ports::Ports;
use conclave_runtime::ExternalPlugins;
use conclave_runtime::config::PluginConfig;

pub(crate) struct Processes;

impl ExternalPlugins for Processes {
    fn check(&self, config: &PluginConfig) -> Result<(), String> {
        let settings = settings(config);
        settings.validate()?;
        conclave_plugin::check_sandbox(&settings)
    }

    fn host(&self, config: &PluginConfig, ports: &Ports) -> Arc<dyn Launcher> {
        Arc::new(PluginHost::new(settings(config), ports.clone()))
    }

    fn serve(&self, core: &Core) {
        let kernel = core.kernel();
        let host = kernel.engines.plugin_host.clone().map(|it| it as Arc<dyn Any + Send + Sync>);
        let Some(Ok(host)) = host.map(|host| host.downcast::<PluginHost>()) else { return };
        conclave_plugin_mounts::install(kernel, host.clone(), API_VERSION);
        // Engines outlive sealing, and may still hold processes that know secrets.
        let (unsealed, clock) = (Arc::downgrade(kernel), kernel.ports.clock.clone());
        let stop_when_sealed = async move {
            while unsealed.strong_count() > 0 {
                clock.sleep(SEAL_CHECK_INTERVAL).await;
            }
            host.stop_all();
        };
        kernel.ports.spawn.spawn("plugin host", Box::pin(stop_when_sealed));
    }
}

fn settings(config: &PluginConfig) -> Settings {
    let mut settings = Settings::new(&config.directory);
    settings.tmpdir.clone_from(&config.tmpdir);
    settings.readable_paths.clone_from(&config.readable_paths);
    settings.writable_paths.clone_from(&config.writable_paths);
    settings.private_paths.clone_from(&config.private_paths);
    settings.passed_variables.clone_from(&config.passed_variables);
    settings.memory_bytes_max = config.memory_bytes_max.unwrap_or(settings.memory_bytes_max);
    settings.require_sandbox = config.require_sandbox;
    settings.database_timeout = config.database_timeout;
    settings.log_output = config.log_output;
    settings
}

const SEAL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
