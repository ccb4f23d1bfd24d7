//! The node's configuration: Vault's blocks and key names where they mean the same, in HCL 1 or JSON.
//!
//! Reading yields a [`Config`] whose every field is validated, or an error that names file, line and
//! column, the key, and what it expects. An unknown key is a line of [`Config::warnings`], except
//! that in HCL a misspelling of a known key is an error.
//!
//! Of several files the later ones count: their scalars and single blocks replace those of earlier
//! files, while listeners, seals and audit devices add up.

mod advertised;
mod audit;
mod backup;
mod error;
mod headers;
mod initialize;
mod key_service;
mod listener;
mod logging;
mod overrides;
mod sanitized;
mod seal;
mod section;
mod settings;
mod source;
mod storage;
mod template;
mod timing;
mod vault;

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_core::Settings;
use conclave_hcl::Body;
use conclave_network::{AddressRule, ValidationRule};
use conclave_system::text::parse_boolean;

pub use backup::{BackupDestination, BackupSchedule, S3Location};
pub use conclave_audit::sinks::AuditConfig;
pub use conclave_system::{Address, ApiAddr, NodeName};
pub use conclave_tls::{TlsFiles, TlsPolicy, TlsVersion};
pub use error::ConfigError;
pub use initialize::InitialRequest;
pub use listener::{Listener, ProxyProtocol, UnixSocket};
pub use logging::{LogFormat, LogLevel};
pub use overrides::{Overrides, variables};
pub use seal::{KeyServiceFactory, Seal, SealBlocks};
pub use source::Place;
pub use storage::{RetryJoin, SpaceLimits, Storage, StorageKind};
pub use timing::RaftTiming;

use section::Section;
use source::Source;

/// Everything a node is told by its operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Where clients connect; one at least.
    pub listeners: Vec<Listener>,
    /// Where peers and joining nodes connect.
    pub cluster_address: Address,
    /// The `cluster_address` values of further listeners.
    pub more_cluster_addresses: Vec<Address>,
    /// Lease TTLs and user lockout.
    pub settings: Settings,
    /// The hosts and networks that engines may connect to.
    pub outbound_allow: AddressRule,
    /// A file that receives the log in addition to standard error.
    pub log_file: Option<PathBuf>,
    /// The data directory, the node's name and whom to join.
    pub storage: Storage,
    /// A file with the secret by which nodes of one configuration join each other.
    pub join_secret_file: Option<PathBuf>,
    /// What opens the barrier.
    pub seal: Seal,
    /// Whether this node's cluster hands the root key to members that ask for it.
    pub peer_unseal: PeerUnseal,
    /// Whether what suites written for Vault's older defaults need is allowed: anybody may begin and
    /// cancel key ceremonies.
    pub vault_compat: bool,
    /// Where audit logs are written.
    pub audit: AuditConfig,
    /// The backups that this node takes while it leads.
    pub backups: Vec<BackupSchedule>,
    /// The requests that set up a new cluster; empty if an operator initializes it.
    pub initialize: Vec<InitialRequest>,
    /// The URL under which clients reach this node.
    pub api_addr: ApiAddr,
    /// Where peers reach this node.
    pub cluster_addr: Address,
    /// Shown to people.
    pub cluster_name: String,
    /// Whether the listeners serve the web console.
    pub ui: bool,
    /// How much is logged.
    pub log_level: LogLevel,
    /// How a log line looks.
    pub log_format: LogFormat,
    /// Where to write the process id.
    pub pid_file: Option<PathBuf>,
    /// Heartbeats and elections.
    pub raft: RaftTiming,
    /// Writes everything peers say to this node and its answers, as it stands inside TLS, to this
    /// file: for tests.
    pub danger_record_peer_frames: Option<PathBuf>,
    /// What the operator should know but need not act on: keys that nobody reads, with their
    /// whole path, and keys without effect.
    pub warnings: Vec<String>,
}

/// Whether and to whom an unsealed leader gives the root key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PeerUnseal {
    /// To members that an operator approved (they joined with a join token).
    pub allow: bool,
    /// Also to members that joined by the shared join secret.
    pub allow_join_secret_members: bool,
}

impl Config {
    /// Reads and validates the files that `paths` name; a directory stands for its `*.hcl` and
    /// `*.json` files by name. Relative paths in a file count from its directory. Environment
    /// variables override the files.
    ///
    /// # Errors
    /// [`ConfigError`], which names place and key.
    pub fn load(paths: &[PathBuf]) -> Result<Self, ConfigError> {
        Self::load_with(paths, &Overrides::from_environment())
    }

    /// Like [`Config::load`], with `overrides` in place of the environment.
    ///
    /// # Errors
    /// [`ConfigError`], which names the location and the key.
    pub fn load_with(paths: &[PathBuf], overrides: &Overrides) -> Result<Self, ConfigError> {
        let mut texts = Vec::new();
        for path in source::files_of(paths)? {
            let text = std::fs::read(&path)
                .map(|bytes| conclave_system::text::decode(&bytes))
                .map_err(|source| ConfigError::Read { path: path.clone(), source })?;
            let base = path.parent().unwrap_or(Path::new(""));
            texts.push(Source::parse(&path.display().to_string(), &text, base)?);
        }
        let names: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
        Self::read(texts, &names.join(", "), overrides)
    }

    /// Validates `text`, which errors call `configuration`; relative paths in it count from `base`.
    ///
    /// # Errors
    /// [`ConfigError`], which names place and key.
    pub fn parse(text: &str, base: &Path) -> Result<Self, ConfigError> {
        let texts = vec![Source::parse("configuration", text, base)?];
        Self::read(texts, "configuration", &Overrides::default())
    }

    fn read(
        texts: Vec<(Arc<Source>, Body)>,
        name: &str,
        overrides: &Overrides,
    ) -> Result<Self, ConfigError> {
        let mut warnings = Vec::new();
        let whole = Place::whole(Source::new(name, Path::new(""), true));
        let mut root = Section::root(texts, whole);
        root.apply(overrides, "");
        vault::ignore(&mut root, vault::ROOT, &mut warnings);
        let (mut listeners, cluster) = listener::read(&mut root, &mut warnings)?;
        listener::read_default_duration(&mut root, &mut listeners)?;
        let seal = seal::read(&mut root, overrides, &mut warnings)?;
        let initialize = initialize::read(&mut root, &seal, &mut warnings)?;
        let (storage, multiplier) =
            storage::read(&mut root, overrides, !initialize.is_empty(), &mut warnings)?;
        headers::read_names(&mut root, &storage.node_name, &mut listeners)?;
        let api_addr = advertised::read_api_addr(&mut root, &listeners, &mut warnings)?;
        let cluster =
            advertised::read_cluster(&mut root, storage.kind, &listeners, cluster, &api_addr)?;
        let config = Self {
            seal,
            peer_unseal: read_peer_unseal(&mut root, &mut warnings)?,
            vault_compat: read_vault_compat(&mut root)?,
            audit: audit::read(&mut root, &mut warnings)?,
            backups: backup::read(&mut root, &mut warnings)?,
            initialize,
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
            warnings: Vec::new(),
        };
        warn_about_variables(overrides, &config, &mut warnings);
        read_telemetry(&mut root, &mut warnings)?;
        root.finish(&mut warnings)?;
        Ok(Self { warnings, ..config })
    }
}

/// Warns about variables of Vault's server that request something this node does not do.
fn warn_about_variables(overrides: &Overrides, config: &Config, warnings: &mut Vec<String>) {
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
        .map_err(|_| root.wrong("outbound_allow", expected))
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

fn read_telemetry(root: &mut Section, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
    let Some(mut section) = root.section("telemetry")? else { return Ok(()) };
    vault::ignore(&mut section, vault::TELEMETRY, warnings);
    section.finish(warnings)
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
    match root.word("compat")?.as_deref() {
        None => Ok(false),
        Some("vault") => Ok(true),
        Some(_) => Err(root.wrong("compat", "\"vault\", or remove it")),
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
    let Some(text) = root.word("log_level")? else { return Ok(LogLevel::default()) };
    text.parse().map_err(|()| {
        root.wrong("log_level", "one of \"error\", \"warn\", \"info\", \"debug\", \"trace\"")
    })
}

fn read_log_format(root: &mut Section) -> Result<LogFormat, ConfigError> {
    match root.word("log_format")?.as_deref() {
        None | Some("text" | "standard") => Ok(LogFormat::Text),
        Some("json") => Ok(LogFormat::Json),
        Some(_) => Err(root.wrong("log_format", "\"standard\" or \"json\"")),
    }
}

const PEER_RECORDING: &str = "danger_record_peer_frames";
