//! `storage`: the data directory, the node's name, and the peers to join.

use std::path::PathBuf;

use conclave_store::state::EngineKind;
use conclave_topology::Labels;

use crate::section::Section;
use crate::{Address, ApiAddr, ConfigError, NodeName, Overrides, labels, vault};

/// The `storage` block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Storage {
    /// The label of the block.
    pub kind: StorageKind,
    /// The data directory; empty for [`StorageKind::InMemory`] until the server creates one.
    pub path: PathBuf,
    /// The `node_id` key. The numeric Raft ID is allocated through the log.
    pub node_name: NodeName,
    /// The peers to try, in order, until one admits this node.
    pub retry_join: Vec<RetryJoin>,
    /// Whether `retry_join` joins as a non-voter.
    pub join_as_non_voter: bool,
    /// Build a snapshot after this many entries.
    pub snapshot_entries: u64,
    /// Keep this many entries behind a snapshot for slow followers.
    pub keep_entries: u64,
    /// Disk limits, reloaded on `SIGHUP`.
    pub space: SpaceLimits,
    /// The storage engine of the state machine.
    pub state_engine: EngineKind,
    /// The size of that engine's cache.
    pub state_cache_bytes: u64,
    /// The rate of the corruption scrub; 0 disables it.
    pub scrub_bytes_per_s: u64,
}

/// The storage types of Vault that a node accepts. All use the same format on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StorageKind {
    /// `raft`: a member of a cluster.
    Raft,
    /// `file`: a single node.
    File,
    /// `inmem`: a single node in a temporary directory that is removed when it stops.
    InMemory,
}

impl StorageKind {
    /// The label in the configuration.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Raft => "raft",
            Self::File => "file",
            Self::InMemory => "inmem",
        }
    }
}

/// The limits at which the disk counts as full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpaceLimits {
    /// The node rejects writes when free space is below this. A tenth of the file system's size is
    /// used instead if that is smaller.
    pub reserve_bytes: u64,
    /// The size limit of the data directory, if any.
    pub data_bytes_max: Option<u64>,
}

/// A peer through which to join the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetryJoin {
    /// Its peer listener.
    pub leader_cluster_addr: Address,
    /// Its API listener, if configured.
    pub leader_api_addr: Option<ApiAddr>,
}

/// Reads the block, the node's labels, and the multiplier for Raft's default timeouts.
pub(crate) fn read(
    root: &mut Section,
    overrides: &Overrides,
    self_initializes: bool,
    warnings: &mut Vec<String>,
) -> Result<(Storage, Labels, u64), ConfigError> {
    let key = if root.has_any(&["storage"]) { "storage" } else { "backend" };
    root.keep_latest(key);
    let mut found = root.labelled(key)?;
    let Some((label, mut section)) = found.pop() else {
        return Err(root.missing("storage", "a block `storage \"raft\"` with `path` and `node_id`"));
    };
    if !found.is_empty() {
        return Err(section.unsupported("", "a node has only one storage block"));
    }
    let kinds = [StorageKind::Raft, StorageKind::File, StorageKind::InMemory];
    let Some(kind) = kinds.into_iter().find(|kind| kind.name() == label) else {
        return Err(section.unsupported("", "the type must be \"raft\", \"file\" or \"inmem\""));
    };
    if kind == StorageKind::Raft {
        section.apply(overrides, "storage.");
    }
    // Older Vault configurations have the advertised addresses in this block.
    for (key, root_key) in [
        ("api_addr", "api_addr"),
        ("redirect_addr", "api_addr"),
        ("advertise_addr", "api_addr"),
        ("cluster_addr", "cluster_addr"),
    ] {
        root.adopt(root_key, &mut section, key);
    }
    let multiplier = section.integer("performance_multiplier", 0..=10)?.unwrap_or(1).max(1);
    let lists_peers = section.has_any(&["retry_join"]);
    let storage = read_storage(kind, &mut section, warnings)?;
    // Each node would see no peers, and initialize a cluster of its own.
    if lists_peers && storage.retry_join.is_empty() && self_initializes {
        let reason = "`initialize` needs every voter listed with `leader_api_addr`";
        return Err(section.unsupported("retry_join", reason));
    }
    if kind != StorageKind::Raft && !storage.retry_join.is_empty() {
        return Err(section.unsupported("retry_join", "only `storage \"raft\"` forms a cluster"));
    }
    let labels = labels::read(&mut section)?;
    section.finish(warnings)?;
    Ok((storage, labels, multiplier))
}

fn read_storage(
    kind: StorageKind,
    section: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<Storage, ConfigError> {
    vault::ignore(section, vault::RAFT, warnings);
    let path = match (kind, section.path("path")?) {
        (StorageKind::InMemory, _) => PathBuf::new(),
        (_, Some(path)) => path,
        (_, None) => return Err(section.missing("path", "the path of the data directory")),
    };
    Ok(Storage {
        kind,
        path,
        node_name: read_name(section)?,
        retry_join: read_retry_join(section, warnings)?,
        join_as_non_voter: section.boolean("retry_join_as_non_voter")?.unwrap_or(false),
        snapshot_entries: read_snapshot_entries(section)?,
        keep_entries: section.integer("trailing_logs", 0..=ENTRIES_MAX)?.unwrap_or(KEEP_DEFAULT),
        space: read_space(section, warnings)?,
        state_engine: read_state_engine(section)?,
        state_cache_bytes: section
            .integer("state_cache_mib", 1..=STATE_CACHE_MIB_MAX)?
            .unwrap_or(STATE_CACHE_MIB_DEFAULT)
            << 20,
        scrub_bytes_per_s: section
            .integer("scrub_mib_per_s", 0..=SCRUB_MIB_PER_S_MAX)?
            .unwrap_or(SCRUB_MIB_PER_S_DEFAULT)
            << 20,
    })
}

/// An oversized reserve is not an error, because the node limits it.
fn read_space(
    section: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<SpaceLimits, ConfigError> {
    let reserve_bytes = section.integer("reserve_bytes", 0..=BYTES_MAX)?;
    let data_bytes_max = section.integer("data_bytes_max", DATA_BYTES_MIN..=BYTES_MAX)?;
    if reserve_bytes.zip(data_bytes_max).is_some_and(|(reserve, limit)| reserve >= limit) {
        warnings.push(format!(
            "{}: `{}` is not below `data_bytes_max`; the node reserves at most a tenth of that limit",
            section.location("reserve_bytes"),
            section.key("reserve_bytes"),
        ));
    }
    Ok(SpaceLimits {
        reserve_bytes: reserve_bytes.unwrap_or(RESERVE_BYTES_DEFAULT),
        data_bytes_max,
    })
}

/// The configured `node_id`, or the host name. In a pod, that is the pod's name.
fn read_name(section: &mut Section) -> Result<NodeName, ConfigError> {
    let name = match section.string("node_id")? {
        Some(text) => NodeName::parse(&text),
        None => rustix::system::uname().nodename().to_str().ok().and_then(NodeName::parse),
    };
    name.ok_or_else(|| section.invalid("node_id", NodeName::EXPECTED))
}

fn read_state_engine(section: &mut Section) -> Result<EngineKind, ConfigError> {
    match section.keyword("state_engine")?.as_deref() {
        None => Ok(EngineKind::default()),
        Some("redb") => Ok(EngineKind::Redb),
        Some("sled") => Ok(EngineKind::Sled),
        Some(_) => Err(section.invalid("state_engine", "\"redb\" or \"sled\"")),
    }
}

/// Reads `snapshot_entries` or its Vault alias, `snapshot_threshold`.
fn read_snapshot_entries(section: &mut Section) -> Result<u64, ConfigError> {
    let ours = section.integer("snapshot_entries", SNAPSHOT_MIN..=ENTRIES_MAX)?;
    let vaults = section.integer("snapshot_threshold", SNAPSHOT_MIN..=ENTRIES_MAX)?;
    match (ours, vaults) {
        (Some(_), Some(_)) => Err(section.unsupported(
            "snapshot_threshold",
            "it is an alias of `snapshot_entries`, which is also set",
        )),
        (one, other) => Ok(one.or(other).unwrap_or(SNAPSHOT_DEFAULT)),
    }
}

fn read_retry_join(
    section: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<Vec<RetryJoin>, ConfigError> {
    let sections = section.sections("retry_join")?;
    if sections.len() > RETRY_JOIN_MAX {
        return Err(section.invalid("retry_join", format!("at most {RETRY_JOIN_MAX} nodes")));
    }
    let entries = sections.into_iter().map(|entry| read_retry_join_entry(entry, warnings));
    entries.filter_map(Result::transpose).collect()
}

fn read_retry_join_entry(
    mut entry: Section,
    warnings: &mut Vec<String>,
) -> Result<Option<RetryJoin>, ConfigError> {
    let discovers = entry.has_any(&["auto_join"]);
    vault::ignore(&mut entry, vault::RETRY_JOIN, warnings);
    let api = match entry.address("leader_api_addr")? {
        None => None,
        Some(text) => Some(
            ApiAddr::parse(&text)
                .ok_or_else(|| entry.invalid("leader_api_addr", ApiAddr::EXPECTED))?,
        ),
    };
    let cluster = match entry.address("leader_cluster_addr")? {
        Some(text) => Some(
            Address::parse_url(&text, 8201)
                .map(|(address, _)| address)
                .ok_or_else(|| entry.invalid("leader_cluster_addr", Address::EXPECTED))?,
        ),
        None => api.as_ref().and_then(|api| api.address().next_port()),
    };
    let Some(leader_cluster_addr) = cluster else {
        if discovers {
            return entry.finish(warnings).map(|()| None);
        }
        return Err(entry.missing("leader_api_addr", "a peer's URL, such as https://node1:8200"));
    };
    entry.finish(warnings)?;
    Ok(Some(RetryJoin { leader_cluster_addr, leader_api_addr: api }))
}

const ENTRIES_MAX: u64 = 100_000_000;
const SNAPSHOT_MIN: u64 = 16;
const SNAPSHOT_DEFAULT: u64 = 8_192;
const KEEP_DEFAULT: u64 = 10_000;
const RETRY_JOIN_MAX: usize = 32;
const BYTES_MAX: u64 = 1 << 60;
const RESERVE_BYTES_DEFAULT: u64 = 128 << 20;
/// Room for a log segment, a snapshot and the state of a small cluster.
const DATA_BYTES_MIN: u64 = 1 << 20;
/// Holds about 25,000 secrets. The page cache often has the rest.
const STATE_CACHE_MIB_DEFAULT: u64 = 16;
const STATE_CACHE_MIB_MAX: u64 = 1 << 20;
/// 84 GiB a day.
const SCRUB_MIB_PER_S_DEFAULT: u64 = 1;
const SCRUB_MIB_PER_S_MAX: u64 = 16_384;
