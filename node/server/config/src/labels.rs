//! The keys of the `storage` block that place a node: `region`, `zone` and `tiebreaker`, and
//! the settings that each role needs or excludes.

use conclave_topology::Labels;

use crate::section::Section;
use crate::{ConfigError, NodeConfig, Seal, StorageKind};

pub(crate) fn read(storage: &mut Section) -> Result<Labels, ConfigError> {
    let mut labels = Labels::default();
    labels.region = read_name(storage, "region")?.unwrap_or_default();
    labels.zone = match (read_name(storage, "zone")?, read_name(storage, VAULT_ZONE)?) {
        (Some(ours), Some(vaults)) if ours != vaults => {
            return Err(storage.unsupported(VAULT_ZONE, "it is an alias of `zone`, which differs"));
        }
        (ours, vaults) => ours.or(vaults).unwrap_or_default(),
    };
    labels.tiebreaker = storage.boolean("tiebreaker")?.unwrap_or(false);
    Ok(labels)
}

/// Rejects the settings that would give a tiebreaker a key, or keep it from voting.
pub(crate) fn check_tiebreaker(root: &Section, config: &NodeConfig) -> Result<(), ConfigError> {
    for (key, is_set) in [
        ("seal", config.seal != Seal::Shamir),
        ("peer_unseal", config.peer_unseal.allow),
        ("initialize", !config.initialize.is_empty()),
        ("backup", !config.backups.is_empty()),
    ] {
        if is_set {
            return Err(root.unsupported(key, "a tiebreaker never has a key; remove this block"));
        }
    }
    if config.auto_tls.is_some() {
        let reason = "a tiebreaker cannot read the CA of `tls_auto`; set `tls_cert_file` instead";
        return Err(root.unsupported("listener", reason));
    }
    if config.storage.kind != StorageKind::Raft || config.storage.join_as_non_voter {
        let reason = "a tiebreaker needs `storage \"raft\"` without `retry_join_as_non_voter`";
        return Err(root.unsupported("storage", reason));
    }
    Ok(())
}

impl NodeConfig {
    /// Names the settings that the cluster loses when a node without them leads. It omits their
    /// values, which may be secret or differ between regions.
    #[must_use]
    pub fn leader_settings(&self) -> Vec<String> {
        let backups = self.backups.iter().map(|it| schedule_setting(&it.name));
        let others = [
            ("an `audit` block", !self.audit.devices.is_empty()),
            ("`plugin_directory`", self.plugins.is_some()),
            ("`peer_unseal`", self.peer_unseal.allow),
            ("`join_secret_file`", self.join_secret_file.is_some()),
        ];
        backups
            .chain(others.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (*name).to_owned()))
            .collect()
    }
}

/// A schedule's entry in [`NodeConfig::leader_settings`]. Released nodes send this form.
pub fn schedule_setting(name: &str) -> String {
    format!("`backup \"{name}\"`")
}

fn read_name(storage: &mut Section, key: &str) -> Result<Option<String>, ConfigError> {
    match storage.string(key)? {
        Some(name) if !Labels::is_valid_name(&name) => Err(storage.invalid(key, Labels::EXPECTED)),
        name => Ok(name),
    }
}

const VAULT_ZONE: &str = "autopilot_redundancy_zone";
