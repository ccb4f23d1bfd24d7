//! Adapters for the names of earlier releases.
#![expect(deprecated, reason = "the adapters refer to each other")]

use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_kernel::Settings;
use conclave_network::AddressRule;
use conclave_topology::Labels;

use crate::{
    Address, ApiAddr, AuditConfig, ConfigError, Destination, InitialRequest, Listener, LocalReads,
    LogFormat, LogLevel, NodeConfig, Overrides, PeerUnseal, PluginConfig, RaftTiming, S3Location,
    Schedule, Seal, Storage,
};

/// An alias of [`Location`](crate::Location).
#[deprecated = "use `Location`"]
pub type Place = crate::Location;

#[deprecated = "use `NodeConfig`"]
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    pub listeners: Vec<Listener>,
    pub cluster_address: Address,
    pub more_cluster_addresses: Vec<Address>,
    pub settings: Settings,
    pub outbound_allow: AddressRule,
    pub log_file: Option<PathBuf>,
    pub storage: Storage,
    pub join_secret_file: Option<PathBuf>,
    pub seal: Seal,
    pub peer_unseal: PeerUnseal,
    pub vault_compat: bool,
    pub audit: AuditConfig,
    pub backups: Vec<BackupSchedule>,
    pub initialize: Vec<InitialRequest>,
    pub api_addr: ApiAddr,
    pub cluster_addr: Address,
    pub cluster_name: String,
    pub ui: bool,
    pub log_level: LogLevel,
    pub log_format: LogFormat,
    pub pid_file: Option<PathBuf>,
    pub raft: RaftTiming,
    pub danger_record_peer_frames: Option<PathBuf>,
    pub warnings: Vec<String>,
}

#[deprecated = "use `NodeConfig`"]
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Extensions {
    pub labels: Labels,
    pub local_reads: Option<LocalReads>,
    pub plugins: Option<PluginConfig>,
    memory_budget: Option<u64>,
    kms_libraries: Vec<crate::internal::KmsLibrary>,
    auto_tls: Option<crate::AutoTls>,
    emulate_vault: bool,
    telemetry: crate::Telemetry,
    init_rules: crate::InitRules,
    hand_over_timeout: Option<Duration>,
    /// The schedules whose destination [`BackupDestination`] cannot express.
    backups: Vec<Schedule>,
}

#[deprecated = "use `Schedule`"]
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupSchedule {
    pub name: String,
    pub interval: Duration,
    pub retain: usize,
    pub destination: BackupDestination,
    thin_out: Option<bool>,
}

#[deprecated = "use `Destination`"]
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupDestination {
    Directory(PathBuf),
    S3(S3Location),
}

impl Config {
    pub fn load(paths: &[PathBuf]) -> Result<Self, ConfigError> {
        Self::load_with(paths, &Overrides::from_environment())
    }

    pub fn load_with(paths: &[PathBuf], overrides: &Overrides) -> Result<Self, ConfigError> {
        Ok(Self::load_extended(paths, overrides)?.0)
    }

    pub fn load_extended(
        paths: &[PathBuf],
        overrides: &Overrides,
    ) -> Result<(Self, Extensions), ConfigError> {
        NodeConfig::load(paths, overrides).map(split)
    }

    pub fn parse(text: &str, base: &Path) -> Result<Self, ConfigError> {
        Ok(split(NodeConfig::parse(text, base)?).0)
    }

    pub fn sanitized(&self) -> serde_json::Value {
        NodeConfig::from((self.clone(), Extensions::default())).sanitized()
    }
}

fn split(config: NodeConfig) -> (Config, Extensions) {
    let (mut backups, mut others) = (Vec::new(), Vec::new());
    for schedule in config.backups {
        let destination = match schedule.destination {
            Destination::Directory(path) => BackupDestination::Directory(path),
            Destination::S3(location) => BackupDestination::S3(location),
            Destination::Bucket(_) => {
                others.push(schedule);
                continue;
            }
        };
        let Schedule { name, interval, retain, thin_out, .. } = schedule;
        backups.push(BackupSchedule { name, interval, retain, destination, thin_out });
    }
    let NodeConfig { labels, local_reads, plugins, memory_budget, auto_tls, emulate_vault, .. } =
        config;
    let released = Config {
        backups,
        listeners: config.listeners,
        cluster_address: config.cluster_address,
        more_cluster_addresses: config.more_cluster_addresses,
        settings: config.settings,
        outbound_allow: config.outbound_allow,
        log_file: config.log_file,
        storage: config.storage,
        join_secret_file: config.join_secret_file,
        seal: config.seal,
        peer_unseal: config.peer_unseal,
        vault_compat: config.vault_compat,
        audit: config.audit,
        initialize: config.initialize,
        api_addr: config.api_addr,
        cluster_addr: config.cluster_addr,
        cluster_name: config.cluster_name,
        ui: config.ui,
        log_level: config.log_level,
        log_format: config.log_format,
        pid_file: config.pid_file,
        raft: config.raft,
        danger_record_peer_frames: config.danger_record_peer_frames,
        warnings: config.warnings,
    };
    (
        released,
        Extensions {
            labels,
            local_reads,
            plugins,
            memory_budget,
            kms_libraries: config.kms_libraries,
            auto_tls,
            emulate_vault,
            hand_over_timeout: config.hand_over_timeout,
            telemetry: config.telemetry,
            init_rules: config.init_rules,
            backups: others,
        },
    )
}

impl From<(Config, Extensions)> for NodeConfig {
    fn from((config, extensions): (Config, Extensions)) -> Self {
        let convert = |BackupSchedule { name, interval, retain, destination, thin_out }| {
            let destination = match destination {
                BackupDestination::Directory(path) => Destination::Directory(path),
                BackupDestination::S3(location) => Destination::S3(location),
            };
            Schedule { name, interval, retain, destination, thin_out }
        };
        Self {
            backups: config.backups.into_iter().map(convert).chain(extensions.backups).collect(),
            labels: extensions.labels,
            local_reads: extensions.local_reads,
            plugins: extensions.plugins,
            memory_budget: extensions.memory_budget,
            kms_libraries: extensions.kms_libraries,
            auto_tls: extensions.auto_tls,
            hand_over_timeout: extensions.hand_over_timeout,
            emulate_vault: extensions.emulate_vault,
            telemetry: extensions.telemetry,
            init_rules: extensions.init_rules,
            listeners: config.listeners,
            cluster_address: config.cluster_address,
            more_cluster_addresses: config.more_cluster_addresses,
            settings: config.settings,
            outbound_allow: config.outbound_allow,
            log_file: config.log_file,
            storage: config.storage,
            join_secret_file: config.join_secret_file,
            seal: config.seal,
            peer_unseal: config.peer_unseal,
            vault_compat: config.vault_compat,
            audit: config.audit,
            initialize: config.initialize,
            api_addr: config.api_addr,
            cluster_addr: config.cluster_addr,
            cluster_name: config.cluster_name,
            ui: config.ui,
            log_level: config.log_level,
            log_format: config.log_format,
            pid_file: config.pid_file,
            raft: config.raft,
            danger_record_peer_frames: config.danger_record_peer_frames,
            warnings: config.warnings,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_types_lose_no_setting() {
        let text = r#"
            listener "tcp" {}
            storage "raft" { path = "data" node_id = "n" region = "eu" }
            memory_budget = 100000000
            kms_library "pkcs11" { name = "a" library = "b" }
            backup "a" { interval = "1h" storage_type = "local" path_prefix = "b" thin_out = true }
            backup "b" { interval = "2h" storage_type = "aws-s3" aws_s3_bucket = "one" }
            backup "c" { interval = "3h" storage_type = "google-gcs" google_gcs_bucket = "two" }
        "#;
        let config = NodeConfig::parse(text, Path::new("/etc/conclave")).unwrap();
        let (released, extensions) = split(config.clone());
        assert_eq!((released.backups.len(), extensions.labels.region.as_str()), (2, "eu"));
        assert_eq!(released.sanitized(), config.sanitized());
        assert_eq!(NodeConfig::from((released, extensions)), config);
    }
}
