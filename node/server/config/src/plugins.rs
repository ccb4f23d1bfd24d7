//! `plugin_directory` and related keys: which programs the node may run, and their limits.

use std::path::{Path, PathBuf};

use conclave_audit::sinks::Target;

use crate::section::Section;
use crate::{ConfigError, Destination, NodeConfig, StorageKind};

/// The settings of external plugins.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct PluginConfig {
    /// The only directory whose files may run.
    pub directory: PathBuf,
    /// Where the plugins' private directories are created.
    pub tmpdir: Option<PathBuf>,
    /// Further files and directories that plugins may read.
    pub readable_paths: Vec<PathBuf>,
    /// Further files and directories that plugins may write.
    pub writable_paths: Vec<PathBuf>,
    /// The node's data, configuration and keys, which plugins must not reach.
    pub private_paths: Vec<PathBuf>,
    /// The node's environment variables that plugins get, besides those for proxies.
    pub passed_variables: Vec<String>,
    /// The memory limit of each process.
    pub memory_bytes_max: Option<u64>,
    /// Whether plugins fail to start on a kernel that cannot confine them.
    pub require_sandbox: bool,
    /// Whether the plugins' output, which may contain secrets, goes to the node's log.
    pub log_output: bool,
    /// The time limit of a database plugin for a login or a change to a user.
    pub database_timeout: Option<std::time::Duration>,
    /// The key of a setting that writes to the directory. If there is one, no plugin may run.
    pub overlap: Option<&'static str>,
}

impl PluginConfig {
    /// Whether `path` is the plugin directory or is below it. Neither needs to exist.
    pub fn contains(&self, path: &Path) -> bool {
        resolve(path).starts_with(resolve(&self.directory))
    }

    /// The key of a setting through which a client or a plugin could write to the directory.
    fn writer(&self, config: &NodeConfig) -> Option<&'static str> {
        let overlaps = |path: &PathBuf| {
            self.contains(path) || resolve(&self.directory).starts_with(resolve(path))
        };
        let has_audit_file = config.audit.devices.iter().any(
            |device| matches!(&device.target, Target::File { path, .. } if self.contains(path)),
        );
        let has_backups = config.backups.iter().any(|backup| {
            matches!(&backup.destination, Destination::Directory(path) if self.contains(path))
        });
        let writers = [
            ("storage", data_directory(config).is_some_and(|path| overlaps(&path))),
            ("audit_api_directory", config.audit.api_directory.iter().any(overlaps)),
            ("plugin_writable_paths", self.writable_paths.iter().any(overlaps)),
            ("plugin_tmpdir", self.tmpdir.iter().any(|path| self.contains(path))),
            ("log_file", config.log_file.iter().any(|path| self.contains(path))),
            ("audit", has_audit_file),
            ("backup", has_backups),
        ];
        writers.into_iter().find_map(|(key, writes)| writes.then_some(key))
    }
}

/// An unsafe directory disables plugins, but is no error: version 0.1.0 started with any value.
pub(crate) fn read(
    root: &mut Section,
    config: &NodeConfig,
) -> Result<Option<PluginConfig>, ConfigError> {
    let mut plugins = PluginConfig {
        tmpdir: root.path("plugin_tmpdir")?,
        readable_paths: paths(root, "plugin_readable_paths")?,
        writable_paths: paths(root, "plugin_writable_paths")?,
        private_paths: private_paths(config),
        passed_variables: variables(root, "plugin_pass_env")?,
        memory_bytes_max: root.integer("plugin_memory_limit", MEMORY_BYTES)?,
        require_sandbox: root.boolean("plugin_require_sandbox")?.unwrap_or(true),
        log_output: root.boolean("unsafe_log_plugin_output")?.unwrap_or(false),
        database_timeout: root.duration("database_plugin_timeout")?,
        ..PluginConfig::default()
    };
    if plugins.database_timeout.is_some_and(|it| !(1000..=60_000).contains(&it.as_millis())) {
        return Err(root.invalid("database_plugin_timeout", "a duration from 1s to 60s"));
    }
    let Some(directory) = root.path("plugin_directory")? else { return Ok(None) };
    plugins.directory = std::path::absolute(&directory).unwrap_or(directory);
    plugins.overlap = plugins.writer(config);
    Ok(Some(plugins))
}

fn paths(section: &mut Section, key: &str) -> Result<Vec<PathBuf>, ConfigError> {
    let texts = section.strings(key)?;
    if texts.iter().any(String::is_empty) {
        return Err(section.invalid(key, "a list of paths, none of them empty"));
    }
    Ok(texts.iter().map(|text| section.location(key).base().join(text)).collect())
}

fn variables(section: &mut Section, key: &str) -> Result<Vec<String>, ConfigError> {
    let (names, is_foreign) =
        (section.strings(key)?, |c: char| !c.is_ascii_alphanumeric() && c != '_');
    if names.iter().any(|name| name.is_empty() || name.contains(is_foreign)) {
        return Err(section.invalid(key, "a list of variable names, without values or wildcards"));
    }
    Ok(names)
}

fn private_paths(config: &NodeConfig) -> Vec<PathBuf> {
    let tls = config.listeners.iter().filter_map(|listener| listener.tls_files.as_ref());
    let keys = tls.map(|files| files.key.clone()).chain(config.seal.key_files());
    keys.chain(config.join_secret_file.clone()).chain(data_directory(config)).collect()
}

fn data_directory(config: &NodeConfig) -> Option<PathBuf> {
    (config.storage.kind != StorageKind::InMemory).then(|| config.storage.path.clone())
}

/// The absolute path without symbolic links, even those whose target does not exist yet.
fn resolve(path: &Path) -> PathBuf {
    let mut path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    for _ in 0..LINKS_MAX {
        let Ok(target) = path.read_link() else { break };
        path.pop();
        path.push(target);
    }
    let from = |base: &Path| Some(base.canonicalize().ok()?.join(path.strip_prefix(base).ok()?));
    path.ancestors().find_map(from).unwrap_or(path)
}

/// Linux's limit on a chain of symbolic links.
const LINKS_MAX: usize = 40;
const MEMORY_BYTES: std::ops::RangeInclusive<u64> = 128 << 20..=1 << 40;

#[cfg(test)]
mod tests {
    use crate::{NodeConfig, Overrides};

    #[test]
    fn a_directory_that_the_node_writes_to_disables_plugins() {
        let base = tempfile::tempdir().unwrap();
        std::fs::create_dir(base.path().join("bin")).unwrap();
        std::os::unix::fs::symlink("bin/new", base.path().join("link")).unwrap();
        for (directory, extra, key) in [
            ("bin", r#"log_file = "bin.log""#, ""),
            (".", "", "storage"),
            ("data/bin", "", "storage"),
            ("bin", r#"audit_api_directory = ".""#, "audit_api_directory"),
            ("bin", r#"audit "file" { options { file_path = "link" } }"#, "audit"),
            ("bin", r#"log_file = "bin/../bin/log""#, "log_file"),
            (
                "bin",
                r#"backup "a" { interval = "1h" storage_type = "local" path_prefix = "bin" }"#,
                "backup",
            ),
            ("bin", r#"plugin_writable_paths = ["."]"#, "plugin_writable_paths"),
        ] {
            let file = base.path().join("node.hcl");
            let node = r#"listener "tcp" {} storage "raft" { path = "data" node_id = "n" }"#;
            std::fs::write(&file, format!("{node}\nplugin_directory = {directory:?}\n{extra}"))
                .unwrap();
            let config = NodeConfig::load(&[file], &Overrides::default()).unwrap();
            assert_eq!(config.plugins.unwrap().overlap.unwrap_or_default(), key);
        }
    }
}
