//! The settings that the members of a cluster share.
//!
//! `keys.rs` decides which settings these are, and gives each a canonical form, so that equal
//! values compare equal however they were written. That form travels to other members and to
//! joining nodes. **It never contains a credential.**

mod blocks;
mod compare;
mod edit;
mod keys;
mod setting;

#[cfg(test)]
mod tests;

use std::path::{Component, Path, PathBuf};

use conclave_audit::sinks::Target;
use serde::{Deserialize, Serialize};

use crate::{Destination, NodeConfig};

pub use compare::{Difference, Member, differences};
pub use edit::{EditError, Rewrite, remove, rewrite, set};
pub use keys::HAND_OVER_DEFAULT;
pub use setting::{Obstacle, Setting};

/// One node's values of the shared settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSettings {
    /// The node's release. Another release may have other keys and defaults.
    pub version: String,
    /// The directories against which its paths are mapped to another machine's.
    pub directories: Directories,
    /// A setting that is not set is absent, unless its default is a value such as `false`.
    pub settings: Vec<Setting>,
}

/// Where a node keeps its files. All paths are absolute.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directories {
    /// The data directory.
    pub data: Option<PathBuf>,
    /// The directory of the first audit file.
    pub logs: Option<PathBuf>,
    /// The directory of the first local backup schedule.
    pub backups: Option<PathBuf>,
    /// The directory of the configuration.
    pub config: Option<PathBuf>,
}

impl SharedSettings {
    /// The shared settings of `config`, which was loaded from `paths`.
    pub fn of(config: &NodeConfig, paths: &[PathBuf]) -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            directories: Directories::of(config, paths),
            settings: keys::settings(config),
        }
    }

    /// The setting with this key and these labels.
    pub fn get(&self, keys: &[String]) -> Option<&Setting> {
        self.settings.iter().find(|setting| setting.keys == keys)
    }

    /// The names of the settings that `other` adds, lacks or changes.
    pub fn changes(&self, other: &Self) -> Vec<String> {
        let changed = self.settings.iter().filter(|it| other.get(&it.keys) != Some(*it));
        let added = other.settings.iter().filter(|it| self.get(&it.keys).is_none());
        changed.chain(added).map(Setting::name).collect()
    }

    /// The settings of a configuration that sets none.
    pub fn defaults() -> Self {
        let text = r#"listener "tcp" {} storage "inmem" { node_id = "n" }"#;
        Self::of(&NodeConfig::parse(text, Path::new("")).expect("the text is valid"), &[])
    }
}

impl Directories {
    fn of(config: &NodeConfig, paths: &[PathBuf]) -> Self {
        let (logs, backups) = (log_directories(config).next(), backup_directories(config).next());
        let directory =
            |path: &PathBuf| if path.is_dir() { Some(absolute(path)) } else { parent(path) };
        let data = std::path::absolute(&config.storage.path).ok();
        Self { data, logs, backups, config: paths.first().and_then(directory) }
    }

    /// The path on the machine with the directories `to` for one of this node's audit files.
    fn map_log_file(&self, path: &Path, to: &Self) -> Option<PathBuf> {
        rebase(path, &self.data, &to.data)
            .or_else(|| rebase(path, &self.logs, &to.logs))
            .or_else(|| rebase(path, &self.config, &to.config))
            .or_else(|| Some(to.logs.as_ref()?.join(path.file_name()?)))
    }

    /// The same for a backup directory. One elsewhere may be on a disk that was chosen for it.
    fn map_backups(&self, path: &Path, to: &Self) -> Option<PathBuf> {
        rebase(path, &self.backups, &to.backups)
            .or_else(|| rebase(path, &self.data, &to.data))
            .or_else(|| rebase(path, &self.config, &to.config))
    }
}

/// The directories of the audit files and of the local backups.
pub fn output_directories(config: &NodeConfig) -> Vec<PathBuf> {
    log_directories(config).chain(backup_directories(config)).collect()
}

fn log_directories(config: &NodeConfig) -> impl Iterator<Item = PathBuf> {
    config.audit.devices.iter().filter_map(|device| match &device.target {
        Target::File { path, .. } => parent(path),
        _ => None,
    })
}

fn backup_directories(config: &NodeConfig) -> impl Iterator<Item = PathBuf> {
    config.backups.iter().filter_map(|schedule| match &schedule.destination {
        Destination::Directory(path) => Some(absolute(path)),
        _ => None,
    })
}

fn parent(path: &Path) -> Option<PathBuf> {
    absolute(path).parent().map(Path::to_owned)
}

fn rebase(path: &Path, from: &Option<PathBuf>, to: &Option<PathBuf>) -> Option<PathBuf> {
    let rest = path.strip_prefix(from.as_ref()?).ok()?.components();
    let is_inside = rest.clone().all(|part| matches!(part, Component::Normal(_)));
    is_inside.then_some(to.as_ref()?.components().chain(rest).collect())
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
