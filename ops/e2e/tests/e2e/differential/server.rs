//! An initialized and unsealed Vault or Conclave on loopback, without TLS.

use std::path::Path;

use conclave_testkit::{Node, built, program};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) struct Server {
    pub(crate) node: Node,
    _directory: TempDir,
}

impl Server {
    /// Vault and Conclave, with only these environment variables.
    pub(crate) fn pair(environment: &[(&str, &str)]) -> anyhow::Result<[Self; 2]> {
        let vault = Self::start(&program("vault"), json!({"raft": null, "inmem": {}}), environment);
        Ok([vault?, Self::start(&built("conclaved"), json!({}), environment)?])
    }

    /// `storage` patches the default storage block.
    fn start(program: &Path, storage: Value, environment: &[(&str, &str)]) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut node = Node::new(program, directory.path(), "one")?;
        let address = &node.api.address;
        node.configure(&json!({"api_addr": address, "disable_mlock": true, "storage": storage}))?;
        node.configure(&json!({"audit_api_directory": directory.path().join("audit")}))?;
        std::fs::create_dir(directory.path().join("audit"))?;
        let mut command = node.command();
        command.env_clear().env("HOME", directory.path()).envs(environment.iter().copied());
        node.spawn(command.current_dir(&directory))?;
        let shares = node.init(json!({"secret_shares": 1, "secret_threshold": 1}));
        node.unseal(&shares);
        node.wait_until_active();
        Ok(Self { node, _directory: directory })
    }
}
