//! The server configuration, in HCL 1 or JSON, with Vault's block and key names.
//!
//! Loading returns a fully validated [`NodeConfig`], or an error with the file, line, column, key
//! and expected value. An unknown key only adds to [`NodeConfig::warnings`], except that a
//! misspelling of a known key is an error in HCL.
//!
//! Scalars and single blocks in later files replace earlier ones. Listeners, seals and audit
//! devices accumulate.

mod advertised;
mod audit;
mod auto_tls;
mod backup;
mod deprecated;
mod error;
mod headers;
mod init_rules;
mod initialize;
#[doc(hidden)]
pub mod internal;
mod key_service;
mod kms_library;
mod labels;
mod listener;
mod local_reads;
mod logging;
mod overrides;
mod plugins;
mod reload;
mod sanitized;
mod seal;
mod section;
mod settings;
mod shared;
mod source;
mod storage;
mod telemetry;
mod template;
mod timing;
mod vault;

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_hcl::Body;
use conclave_kernel::Settings;
use conclave_network::{AddressRule, ValidationRule};
use conclave_system::text::parse_boolean;
use conclave_topology::Labels;

pub use backup::{
    AzureAuth, AzureLocation, Bucket, BucketKey, Destination, GoogleLocation, S3Location, Schedule,
};
pub use conclave_audit::sinks::AuditConfig;
pub use conclave_metrics::Telemetry;
pub use conclave_system::{Address, ApiAddr, NodeName};
pub use conclave_tls::{AutoTls, TlsFiles, TlsPolicy, TlsVersion};
#[doc(hidden)]
pub use deprecated::*;
pub use error::ConfigError;
pub use init_rules::InitRules;
pub use initialize::InitialRequest;
pub use listener::{Listener, ProxyProtocol, UnixSocket};
pub use local_reads::LocalReads;
pub use logging::{LogFormat, LogLevel};
pub use overrides::{Overrides, variables};
pub use plugins::PluginConfig;
pub use seal::{KeyServiceFactory, Seal, SealBlocks};
pub use source::Location;
pub use storage::{RetryJoin, SpaceLimits, Storage, StorageKind};
pub use timing::RaftTiming;

use section::Section;
use source::Source;

/// The validated configuration of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeConfig {
    /// The API listeners; at least one.
    pub listeners: Vec<Listener>,
    /// Set if a listener has `tls_auto`.
    pub auto_tls: Option<AutoTls>,
    /// The address on which this node listens for peers and joining nodes.
    pub cluster_address: Address,
    /// The `cluster_address` values of further listeners.
    pub more_cluster_addresses: Vec<Address>,
    /// Lease TTLs and user lockout.
    pub settings: Settings,
    /// The hosts and networks that engines may connect to.
    pub outbound_allow: AddressRule,
    /// A file that receives the log in addition to standard error.
    pub log_file: Option<PathBuf>,
    /// The data directory, the node name and the peers to join.
    pub storage: Storage,
    /// The file that contains the shared join secret.
    pub join_secret_file: Option<PathBuf>,
    /// The seal that protects the root key.
    pub seal: Seal,
    /// Whether members may obtain the root key from the leader.
    pub peer_unseal: PeerUnseal,
    /// Allows unauthenticated clients to start and cancel key ceremonies, as older Vault does.
    pub vault_compat: bool,
    /// Selects Vault's behavior where Conclave's own differs.
    pub emulate_vault: bool,
    /// How long a planned change of leader waits for outside calls; `None` for the default.
    pub hand_over_timeout: Option<std::time::Duration>,
    /// The usage gauges and Vault's metrics.
    pub telemetry: Telemetry,
    /// Where audit logs are written.
    pub audit: AuditConfig,
    /// Scheduled backups, which run while this node is the leader.
    pub backups: Vec<Schedule>,
    /// The requests that set up a new cluster; empty if an operator initializes it.
    pub initialize: Vec<InitialRequest>,
    /// Who may initialize this node, and when.
    pub init_rules: InitRules,
    /// The URL under which clients reach this node.
    pub api_addr: ApiAddr,
    /// The address that this node advertises to peers.
    pub cluster_addr: Address,
    /// The cluster's display name.
    pub cluster_name: String,
    /// Whether the listeners serve the web console.
    pub ui: bool,
    /// The log level.
    pub log_level: LogLevel,
    /// The log format.
    pub log_format: LogFormat,
    /// Where to write the process id.
    pub pid_file: Option<PathBuf>,
    /// Heartbeat and election timeouts.
    pub raft: RaftTiming,
    /// For tests: a file that receives this node's peer traffic without TLS.
    pub danger_record_peer_frames: Option<PathBuf>,
    /// The node's region and zone, and whether it is a tiebreaker.
    pub labels: Labels,
    /// Set if this node may serve reads from stale state.
    pub local_reads: Option<LocalReads>,
    /// Set if this node has a plugin directory.
    pub plugins: Option<PluginConfig>,
    /// The bytes that child processes and reports may use together, if the operator has set them.
    pub memory_budget: Option<u64>,
    /// The PKCS#11 libraries for managed keys.
    #[doc(hidden)]
    pub kms_libraries: Vec<internal::KmsLibrary>,
    /// Warnings about unknown and ignored keys.
    pub warnings: Vec<String>,
}

/// The members to which an unsealed leader sends the root key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PeerUnseal {
    /// Send it to members that an operator approved with a join token.
    pub allow: bool,
    /// Also send it to members that joined with the shared join secret.
    pub allow_join_secret_members: bool,
}

impl NodeConfig {
    /// Loads the files in `paths`. A directory expands to its sorted `*.hcl` and `*.json` files.
    /// Paths in a file are relative to its directory. `overrides` take precedence over the files.
    ///
    /// # Errors
    /// [`ConfigError`], which names the location and the key.
    pub fn load(paths: &[PathBuf], overrides: &Overrides) -> Result<Self, ConfigError> {
        let mut config = Self::read(root_of_files(paths)?, overrides)?;
        if let Some(plugins) = &mut config.plugins {
            plugins.private_paths.extend(source::files_of(paths)?);
        }
        Ok(config)
    }

    /// Parses `text`, in which paths are relative to `base`.
    ///
    /// # Errors
    /// [`ConfigError`], which names the location and the key.
    pub fn parse(text: &str, base: &Path) -> Result<Self, ConfigError> {
        let sources = vec![Source::parse("configuration", text, base)?];
        Self::read(root_of(sources, "configuration"), &Overrides::default())
    }

    fn read(mut root: Section, overrides: &Overrides) -> Result<Self, ConfigError> {
        let mut warnings = Vec::new();
        root.apply(overrides, "");
        vault::ignore(&mut root, vault::ROOT, &mut warnings);
        let mut auto = None;
        let (mut listeners, cluster) = listener::read(&mut root, &mut auto, &mut warnings)?;
        listener::read_default_duration(&mut root, &mut listeners)?;
        let seal = seal::read(&mut root, overrides, &mut warnings)?;
        let initialize = initialize::read(&mut root, &seal, &mut warnings)?;
        let (storage, labels, multiplier) =
            storage::read(&mut root, overrides, !initialize.is_empty(), &mut warnings)?;
        headers::read_names(&mut root, &storage.node_name, &mut listeners)?;
        headers::read_edition(&mut root, &mut listeners)?;
        let api_addr = advertised::read_api_addr(&mut root, &listeners, &mut warnings)?;
        let cluster =
            advertised::read_cluster(&mut root, storage.kind, &listeners, cluster, &api_addr)?;
        let backups = backup::read(&mut root, &mut warnings)?;
        let config = Self {
            auto_tls: auto.map(|it| auto_tls::with_own_names(it, &root, &api_addr)).transpose()?,
            seal,
            peer_unseal: read_peer_unseal(&mut root, &mut warnings)?,
            hand_over_timeout: root.duration("hand_over_timeout")?,
            vault_compat: read_vault_compat(&mut root)?,
            emulate_vault: root.boolean("emulate_vault")?.unwrap_or(overrides.emulates_vault()),
            audit: audit::read(&mut root, &mut warnings)?,
            backups,
            initialize,
            init_rules: init_rules::read(&mut root)?,
            raft: timing::read(&mut root, multiplier, &mut warnings)?,
            join_secret_file: root.path("join_secret_file")?,
            cluster_name: root.string("cluster_name")?.unwrap_or_else(|| "conclave".to_owned()),
            ui: root.boolean("ui")?.unwrap_or(false),
            log_level: read_log_level(&mut root)?,
            log_format: read_log_format(&mut root)?,
            log_file: root.path("log_file")?,
            settings: settings::read(&mut root, overrides, &mut warnings)?,
            outbound_allow: read_outbound_allow(&mut root)?
                .with_validation(read_acme(&mut root, &mut warnings)?),
            pid_file: root.path("pid_file")?,
            danger_record_peer_frames: read_peer_recording(&mut root, &mut warnings)?,
            listeners,
            cluster_address: cluster.bound,
            more_cluster_addresses: cluster.also_bound,
            storage,
            api_addr,
            cluster_addr: cluster.advertised,
            labels,
            local_reads: local_reads::read(&mut root, &mut warnings)?,
            memory_budget: root.integer("memory_budget", MEMORY_BUDGET_BYTES)?,
            telemetry: telemetry::read(&mut root, &mut warnings)?,
            kms_libraries: kms_library::read(&mut root, &mut warnings)?,
            plugins: None,
            warnings: Vec::new(),
        };
        if config.labels.tiebreaker {
            labels::check_tiebreaker(&root, &config)?;
        }
        let plugins = plugins::read(&mut root, &config)?;
        warn_about_variables(overrides, &config, &mut warnings);
        root.finish(&mut warnings)?;
        Ok(Self { plugins, warnings, ..config })
    }
}

impl Seal {
    /// Loads only the `seal` blocks of a configuration, which may be that of Vault or OpenBao.
    ///
    /// # Errors
    /// [`ConfigError`], which names the location and the key.
    pub fn load(paths: &[PathBuf]) -> Result<Self, ConfigError> {
        seal::read(&mut root_of_files(paths)?, &Overrides::from_environment(), &mut Vec::new())
    }
}

/// Loads the lease TTLs, lockouts and `api_addr` of Vault's configuration. An address that is a
/// template is left out, because it depends on Vault's machine.
///
/// # Errors
/// [`ConfigError`], which names the location and the key.
pub fn load_vault_settings(paths: &[PathBuf]) -> Result<(Settings, Option<String>), ConfigError> {
    let mut root = root_of_files(paths)?;
    let settings = settings::read(&mut root, &Overrides::default(), &mut Vec::new())?;
    let api_addr = root.string("api_addr")?.filter(|it| !it.is_empty() && !it.contains("{{"));
    Ok((settings, api_addr))
}

fn root_of_files(paths: &[PathBuf]) -> Result<Section, ConfigError> {
    let mut sources = Vec::new();
    for path in source::files_of(paths)? {
        let text = std::fs::read(&path)
            .map(|bytes| conclave_system::text::decode(&bytes))
            .map_err(|source| ConfigError::Read { path: path.clone(), source })?;
        let base = path.parent().unwrap_or(Path::new(""));
        sources.push(Source::parse(&path.display().to_string(), &text, base)?);
    }
    let names: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
    Ok(root_of(sources, &names.join(", ")))
}

fn root_of(sources: Vec<(Arc<Source>, Body)>, name: &str) -> Section {
    Section::root(sources, Location::without_position(Source::new(name, Path::new(""), true)))
}

/// Warns about Vault server environment variables that have no effect here.
fn warn_about_variables(overrides: &Overrides, config: &NodeConfig, warnings: &mut Vec<String>) {
    for (key, value, variable) in overrides.below("environment.") {
        let reason = match key {
            "seal_type" if !value.eq_ignore_ascii_case(config.seal.name()) => {
                "the seal is set by the `seal` block"
            }
            "file_permissions_check" if parse_boolean(value) != Some(false) => {
                "the permissions of configuration files are not checked"
            }
            _ => continue,
        };
        warnings.push(format!("{variable} has no effect: {reason}"));
    }
}

fn read_outbound_allow(root: &mut Section) -> Result<AddressRule, ConfigError> {
    let expected = "IP addresses, CIDR blocks, host names or `*.domain`, without a scheme or port";
    AddressRule::parse(root.items("outbound_allow")?)
        .map_err(|_| root.invalid("outbound_allow", expected))
}

fn read_acme(
    root: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<ValidationRule, ConfigError> {
    let mut acme = ValidationRule::default();
    let Some(mut section) = root.section("acme")? else { return Ok(acme) };
    acme.allow_loopback = section.boolean("allow_loopback")?.unwrap_or(false);
    for (key, port) in [("http_port", &mut acme.http_port), ("tls_port", &mut acme.tls_port)] {
        if let Some(given) = section.integer(key, 1..=u16::MAX.into())? {
            *port = u16::try_from(given).expect("the range was checked");
        }
    }
    section.finish(warnings)?;
    Ok(acme)
}

fn read_peer_unseal(
    root: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<PeerUnseal, ConfigError> {
    let Some(mut section) = root.section("peer_unseal")? else { return Ok(PeerUnseal::default()) };
    let policy = PeerUnseal {
        allow: section.boolean("allow")?.unwrap_or(false),
        allow_join_secret_members: section.boolean("allow_join_secret_members")?.unwrap_or(false),
    };
    section.finish(warnings)?;
    Ok(policy)
}

fn read_vault_compat(root: &mut Section) -> Result<bool, ConfigError> {
    match root.keyword("compat")?.as_deref() {
        None => Ok(false),
        Some("vault") => Ok(true),
        Some(_) => Err(root.invalid("compat", "\"vault\", or remove it")),
    }
}

fn read_peer_recording(
    root: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<Option<PathBuf>, ConfigError> {
    let path = root.path(PEER_RECORDING)?;
    if path.is_some() {
        warnings.push(format!(
            "`{PEER_RECORDING}` is set: peer traffic is written to a file unencrypted; \
             use this only in tests"
        ));
    }
    Ok(path)
}

fn read_log_level(root: &mut Section) -> Result<LogLevel, ConfigError> {
    let Some(text) = root.keyword("log_level")? else { return Ok(LogLevel::default()) };
    text.parse().map_err(|()| {
        root.invalid("log_level", "one of \"error\", \"warn\", \"info\", \"debug\", \"trace\"")
    })
}

fn read_log_format(root: &mut Section) -> Result<LogFormat, ConfigError> {
    match root.keyword("log_format")?.as_deref() {
        None | Some("text" | "standard") => Ok(LogFormat::Text),
        Some("json") => Ok(LogFormat::Json),
        Some(_) => Err(root.invalid("log_format", "\"standard\" or \"json\"")),
    }
}

const MEMORY_BUDGET_BYTES: std::ops::RangeInclusive<u64> = 16 << 20..=1 << 44;
const PEER_RECORDING: &str = "danger_record_peer_frames";
