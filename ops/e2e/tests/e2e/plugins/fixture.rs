//! A cluster with a plugin directory.

use std::fs;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use conclave_testkit::plugins::test_plugin;
use conclave_testkit::{Api, Cluster};
use serde_json::json;
use tempfile::TempDir;

pub(crate) struct Fixture {
    pub(crate) cluster: Cluster,
    /// A root client of the first node.
    pub(crate) api: Api,
    root: TempDir,
}

impl Fixture {
    pub(crate) fn start(nodes: u8) -> Self {
        Self::start_with(nodes, "")
    }

    /// `config` is more HCL for every node.
    pub(crate) fn start_with(nodes: u8, config: &str) -> Self {
        Self::start_in(&[], nodes, config)
    }

    pub(crate) fn start_in(environment: &[(&str, &str)], nodes: u8, config: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        let [plugins, shared] = ["plugins", "shared"].map(|name| root.path().join(name));
        fs::create_dir(&plugins).and_then(|()| fs::create_dir(&shared)).unwrap();
        let config = format!(
            "plugin_directory = {plugins:?}\nplugin_writable_paths = [{shared:?}]\n{config}"
        );
        let cluster = Cluster::start_in(environment, nodes, &["--plain-http"], &config);
        Self { api: cluster.api(), cluster, root }
    }

    /// The plugin directory of all nodes.
    pub(crate) fn directory(&self) -> PathBuf {
        self.root.path().join("plugins")
    }

    /// A directory that plugins may write to.
    pub(crate) fn shared(&self) -> PathBuf {
        self.root.path().join("shared")
    }

    /// Copies a program to the plugin directory, and returns its command and SHA-256.
    pub(crate) fn install(&self, program: &Path) -> (String, String) {
        install_in(&self.directory(), program)
    }

    /// Registers the test plugin. The first of `args` is its mode.
    pub(crate) fn register(&self, kind: &str, name: &str, args: &[&str]) {
        self.register_program(kind, name, &test_plugin(), args);
    }

    pub(crate) fn register_program(&self, kind: &str, name: &str, program: &Path, args: &[&str]) {
        let (command, sha256) = self.install(program);
        let entry = json!({"command": command, "sha256": sha256, "args": args});
        self.api.retrying(&[503]).post(&format!("sys/plugins/catalog/{kind}/{name}"), entry);
    }
}

/// Like [`Fixture::install`], for any directory.
pub(crate) fn install_in(directory: &Path, program: &Path) -> (String, String) {
    let command = program.file_name().unwrap().to_str().unwrap();
    if !directory.join(command).exists() {
        fs::copy(program, directory.join(command)).unwrap();
    }
    let sha256 = digest(&SHA256, &fs::read(program).unwrap());
    (command.to_owned(), data_encoding::HEXLOWER.encode(sha256.as_ref()))
}
