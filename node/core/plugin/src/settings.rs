//! What the node's configuration and the catalog may specify.

use std::path::{Component, Path, PathBuf};

use conclave_budget::Budget;
use conclave_mount::catalog::Program;
use conclave_supervisor::Sandbox;

use crate::{PluginError, handshake};

/// Where a node's plugins are, and what they may use.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// The directory with the programs.
    pub directory: PathBuf,
    /// The parent of the processes' temporary directories; by default the system's.
    pub tmpdir: Option<PathBuf>,
    /// What plugins may read besides the system's shared files.
    pub readable_paths: Vec<PathBuf>,
    /// What plugins may read and write besides their temporary directories.
    pub writable_paths: Vec<PathBuf>,
    /// The node's data, configuration and keys, which stay closed even below a permitted directory.
    pub private_paths: Vec<PathBuf>,
    /// The node's environment variables that plugins get, besides those for proxies.
    pub passed_variables: Vec<String>,
    /// The memory limit of each process.
    pub memory_bytes_max: u64,
    /// Whether plugins fail to start on a kernel that cannot confine them.
    pub require_sandbox: bool,
    /// Whether what plugins print is logged, **with any secrets in it**.
    pub log_output: bool,
    /// The time limit of a database plugin for a login or a change to a user.
    pub database_timeout: Option<std::time::Duration>,
}

impl Settings {
    /// The default settings for the programs in `directory`.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self {
            directory: directory.into(),
            tmpdir: None,
            readable_paths: Vec::new(),
            writable_paths: Vec::new(),
            private_paths: Vec::new(),
            passed_variables: Vec::new(),
            memory_bytes_max: 1 << 30,
            require_sandbox: true,
            log_output: false,
            database_timeout: None,
        }
    }

    /// Checks the settings against this machine.
    ///
    /// # Errors
    /// A message that names the setting.
    pub fn validate(&self) -> Result<(), String> {
        let resolve = |name: &str, path: &Path| {
            path.canonicalize().map_err(|error| format!("{name}: {}: {error}", path.display()))
        };
        let directory = resolve("plugin_directory", &self.directory)?;
        if !directory.is_dir() {
            return Err(format!("plugin_directory: {} is not a directory", directory.display()));
        }
        resolve("plugin_tmpdir", &self.tmpdir())?;
        if self.tmpdir().as_os_str().len() > TMPDIR_BYTES_MAX {
            return Err(format!(
                "plugin_tmpdir holds Unix sockets, so its path must be at most {TMPDIR_BYTES_MAX} bytes"
            ));
        }
        for path in &self.readable_paths {
            resolve("plugin_readable_paths", path)?;
        }
        for path in &self.writable_paths {
            if directory.starts_with(resolve("plugin_writable_paths", path)?) {
                return Err("plugin_writable_paths must not include plugin_directory".into());
            }
        }
        let is_refused = |name: &&String| {
            LOADER_VARIABLES.contains(&name.as_str()) || handshake::is_reserved(name)
        };
        if let Some(name) = self.passed_variables.iter().find(is_refused) {
            return Err(format!("plugin_pass_env cannot include {name}"));
        }
        if self.memory_bytes_max < 128 << 20 {
            return Err("plugin_memory_limit must be at least 128 MiB".into());
        }
        Ok(())
    }

    /// The sandbox for one process of `program`, whose directory is named after `random`.
    pub(crate) fn sandbox(&self, program: &Program, random: [u8; 6]) -> Sandbox {
        let mut sandbox = Sandbox::default();
        sandbox.name = program.command.rsplit('/').next().unwrap_or_default().to_owned();
        sandbox.arguments.clone_from(&program.args);
        // Go then collects garbage harder before it reaches the limit.
        let soft_limit =
            (self.memory_bytes_max.min(Budget::global().bytes_max()) / 4 * 3).to_string();
        let own = program.env.iter().filter_map(|variable| variable.split_once('='));
        let passed =
            PROXY_VARIABLES.into_iter().chain(self.passed_variables.iter().map(String::as_str));
        let passed = passed.filter_map(|name| Some((name.into(), std::env::var(name).ok()?)));
        sandbox.environment = vec![("GOMEMLIMIT".into(), soft_limit)];
        sandbox
            .environment
            .extend(passed.chain(own.map(|(name, value)| (name.into(), value.into()))));
        sandbox.directory = self.tmpdir().join(format!("conclave-{}", hex::encode(random)));
        sandbox.readable_paths.clone_from(&self.readable_paths);
        sandbox.writable_paths.clone_from(&self.writable_paths);
        sandbox.private_paths.clone_from(&self.private_paths);
        sandbox.memory_bytes_max = self.memory_bytes_max;
        sandbox.is_optional = !self.require_sandbox;
        sandbox
    }

    fn tmpdir(&self) -> PathBuf {
        let path = self.tmpdir.clone().unwrap_or_else(std::env::temp_dir);
        path.canonicalize().unwrap_or(path)
    }
}

/// Checks a program's command, arguments and environment, without reading its file.
///
/// # Errors
/// [`PluginError::Invalid`], which names the field.
pub fn validate_program(program: &Program) -> Result<(), PluginError> {
    let refuse = |message: &str| Err(PluginError::Invalid(message.to_owned()));
    let is_name = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    if program.command.is_empty() || !Path::new(&program.command).components().all(is_name) {
        return refuse("'command' must be the name of a file in the plugin directory");
    }
    let texts = || program.args.iter().chain(&program.env).chain([&program.command]);
    if texts().any(|text| text.contains('\0')) {
        return refuse("'command', 'args' and 'env' must not contain a null character");
    }
    if texts().map(|text| text.len() + 8).sum::<usize>() > COMMAND_BYTES_MAX {
        return refuse("'command', 'args' and 'env' together exceed 64 KiB");
    }
    for variable in &program.env {
        match variable.split_once('=') {
            None | Some(("", _)) => return refuse("each item of 'env' must be NAME=VALUE"),
            Some((name, _)) if LOADER_VARIABLES.contains(&name) => {
                return refuse(&format!(
                    "'env' cannot set {name}: it runs code without a checksum"
                ));
            }
            Some((name, _)) if handshake::is_reserved(name) => {
                return refuse(&format!("'env' cannot set {name}: the plugin protocol uses it"));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// A socket's path has at most 107 bytes, of which the process's directory and the name take 39.
const TMPDIR_BYTES_MAX: usize = 68;
const COMMAND_BYTES_MAX: usize = 64 << 10;
const PROXY_VARIABLES: [&str; 8] = [
    "ALL_PROXY",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "all_proxy",
    "https_proxy",
    "http_proxy",
    "no_proxy",
];
/// `LD_LIBRARY_PATH` is allowed, because it finds only what the sandbox lets the plugin read.
const LOADER_VARIABLES: [&str; 4] = ["BASH_ENV", "GCONV_PATH", "LD_AUDIT", "LD_PRELOAD"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_cannot_name_other_code_or_change_the_protocol() {
        let check = |command: &str, variable: &str| {
            let mut program = Program::default();
            (program.command, program.env) = (command.into(), vec![variable.into()]);
            validate_program(&program).map_err(|error| error.to_string())
        };
        assert_eq!(check("oracle", "LD_LIBRARY_PATH=/opt/oracle"), Ok(()));
        for command in ["", "/bin/sh", "../sh", "a/../../sh", "a\0"] {
            assert!(check(command, "A=b").unwrap_err().contains("'command'"), "{command}");
        }
        for variable in ["hunter2", "=hunter2", "LD_PRELOAD=hunter2", "PLUGIN_CLIENT_CERT=hunter2"]
        {
            let error = check("a", variable).unwrap_err();
            assert!(error.contains("'env'") && !error.contains("hunter2"), "{error}");
        }
    }
}
