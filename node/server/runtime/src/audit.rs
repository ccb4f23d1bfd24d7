//! The running audit devices of this node, from its configuration and from the API.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_audit::internal::{RetentionStatus, retention_status};
use conclave_audit::sinks::{self, AuditConfig, Destination};
pub use conclave_audit::sinks::{
    DeviceConfig, DeviceConfigError, RawDevice, SocketAddress, Target,
};
use conclave_audit::{Device, Head};
use conclave_config::PluginConfig;
use conclave_core::{AuditSinks, Ceremony, Error, Operation, WantedDevice};
use conclave_ports::Ports;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::{Map, Value};

/// The timeout for opening or closing a device.
const DEVICE_WAIT_MAX: Duration = Duration::from_secs(2);

/// Starts devices and keeps them running across seal and unseal.
pub struct AuditDevices {
    config: AuditConfig,
    plugins: Option<PluginConfig>,
    node: String,
    /// Known once the node has been unsealed.
    cluster_id: Mutex<Option<[u8; 16]>>,
    ports: Ports,
    running: Mutex<BTreeMap<[u8; 16], Arc<Device>>>,
}

impl AuditDevices {
    /// Devices start on first use.
    pub fn new(config: AuditConfig, node: String, ports: Ports) -> Self {
        let (cluster_id, running) = Default::default();
        Self { config, plugins: None, node, cluster_id, ports, running }
    }

    /// Keeps the devices of the API out of the plugin directory, whatever else is allowed.
    pub(crate) fn protecting(self, plugins: Option<PluginConfig>) -> Self {
        Self { plugins: plugins.filter(|plugins| plugins.overlap.is_none()), ..self }
    }

    /// Sets the Raft cluster ID under which the logs are anchored.
    pub(crate) fn set_cluster_id(&self, id: [u8; 16]) {
        *self.cluster_id.lock().unwrap_or_else(PoisonError::into_inner) = Some(id);
    }

    /// Reopens every sink for log rotation. Returns the failures, whose old sinks stay in use.
    pub async fn reopen_all(&self) -> Vec<String> {
        let devices: Vec<_> = self.running().values().cloned().collect();
        let mut failures = Vec::new();
        for device in devices {
            let path = &device.options().path;
            let cause = match self.ports.within(DEVICE_WAIT_MAX, device.reopen()).await {
                Ok(Ok(())) => {
                    tracing::info!(device = path, "reopened the audit log");
                    continue;
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => "timed out; check its disk".to_owned(),
            };
            failures.push(format!("cannot reopen the audit log of device {path}: {cause}"));
        }
        failures
    }

    /// The path and status of each device that deletes old files.
    pub(crate) fn retention_statuses(&self) -> Vec<(String, RetentionStatus)> {
        let status = |it: &Arc<Device>| Some((it.options().path.clone(), retention_status(it)?));
        self.running().values().filter_map(status).collect()
    }

    /// Drains and stops every device.
    pub async fn close(&self) {
        let devices = std::mem::take(&mut *self.running());
        for device in devices.values() {
            if self.ports.within(DEVICE_WAIT_MAX, device.close()).await.is_err() {
                let path = &device.options().path;
                tracing::error!(
                    device = path,
                    "timed out closing the audit log; its last records may be missing"
                );
            }
        }
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<[u8; 16], Arc<Device>>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The settings of a device: from the node's configuration, or else from the options given
    /// through the API.
    fn destination(&self, wanted: &WantedDevice) -> Result<Destination, DeviceConfigError> {
        let own = self.config.devices.iter().find(|device| id(device) == wanted.id);
        if let Some(config) = own {
            return Ok(Destination { config: config.clone(), from_api: None });
        }
        let config = DeviceConfig::new(raw(wanted), Path::new(""), &mut Vec::new())?;
        if let (Target::File { path, .. }, Some(plugins)) = (&config.target, &self.plugins)
            && plugins.contains(path)
        {
            let expected = "it must be outside `plugin_directory`".to_owned();
            return Err(DeviceConfigError { key: "file_path", expected });
        }
        // A file device's permission check runs each time the file is opened, so skip it here.
        if !matches!(config.target, Target::File { .. }) {
            config.check_allowed(&self.config)?;
        }
        Ok(Destination { config, from_api: Some(self.config.clone()) })
    }
}

impl AuditSinks for AuditDevices {
    fn node(&self) -> Option<&str> {
        Some(&self.node)
    }

    fn cluster_id(&self) -> Option<[u8; 16]> {
        *self.cluster_id.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn configured(&self) -> Vec<WantedDevice> {
        let wanted = |config: &DeviceConfig| WantedDevice {
            id: id(config),
            path: config.device.path.clone(),
            kind: config.device.kind.to_owned(),
            description: config.device.description.clone(),
            local: true,
            options: config.device.shown.clone(),
        };
        self.config.devices.iter().map(wanted).collect()
    }

    fn device(&self, wanted: &WantedDevice, known: Option<Head>) -> Arc<Device> {
        let begin = || match self.destination(wanted) {
            Ok(destination) => sinks::start_device(destination, known, &self.ports),
            Err(error) => {
                sinks::start_unusable(wanted.path.clone(), error.to_string(), known, &self.ports)
            }
        };
        let mut running = self.running();
        if let Some(device) = running.get(&wanted.id) {
            known.into_iter().for_each(|known| device.set_anchor(known));
            return device.clone();
        }
        running.entry(wanted.id).or_insert_with(begin).clone()
    }

    fn probe<'a>(
        &'a self,
        wanted: &'a WantedDevice,
        others: &'a [WantedDevice],
    ) -> BoxFuture<'a, Result<(), Error>> {
        let refused = |error: &dyn std::error::Error| Error::invalid(error.to_string());
        async move {
            let destination = self.destination(wanted).map_err(|error| refused(&error))?;
            destination.config.check_allowed(&self.config).map_err(|error| refused(&error))?;
            let mut others = others.iter().filter_map(|other| self.destination(other).ok());
            if others.any(|other| other.config.shares_file_with(&destination.config)) {
                return Err(Error::invalid("another audit device already writes to this file"));
            }
            if !matches!(destination.config.target, Target::File { .. }) {
                let reached = sinks::probe_receiver(destination.config.target).await;
                return reached.map_err(|error| refused(&error));
            }
            let opened = self.ports.within(DEVICE_WAIT_MAX, sinks::probe_file(destination)).await;
            match opened {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(error)) => Err(refused(&error)),
                Err(_) => Err(Error::invalid("timed out opening the audit log; check its disk")),
            }
        }
        .boxed()
    }

    fn retain(&self, ids: &[[u8; 16]]) {
        self.running().retain(|id, _| ids.contains(id));
    }
}

fn id(config: &DeviceConfig) -> [u8; 16] {
    WantedDevice::derive_id(&config.device.path)
}

fn raw(wanted: &WantedDevice) -> RawDevice {
    let options = wanted.options.iter();
    RawDevice {
        kind: wanted.kind.clone(),
        path: wanted.path.clone(),
        description: wanted.description.clone(),
        options: options.map(|(name, text)| (name.clone(), Value::String(text.clone()))).collect(),
    }
}

/// Builds the audit description of an operation that bypasses the request pipeline, such as unseal.
/// `member` names the requesting node, and is empty for a client. `request` is logged unhashed, so
/// it must contain no secret.
pub(crate) fn ceremony(member: &str, path: &'static str, request: Value) -> Ceremony {
    Ceremony {
        path,
        operation: Operation::Write,
        request: fields(request),
        remote_address: String::new(),
        member: member.to_owned(),
    }
}

/// The fields of a JSON object, for an audit record.
pub(crate) fn fields(object: Value) -> Map<String, Value> {
    match object {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}
