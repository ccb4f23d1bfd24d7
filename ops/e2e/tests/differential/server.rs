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
    pub(crate) fn vault() -> anyhow::Result<Self> {
        Self::start(&program("vault"), json!({"raft": null, "inmem": {}}))
    }

    pub(crate) fn conclave() -> anyhow::Result<Self> {
        Self::start(&built("conclaved"), json!({}))
    }

    /// `storage` patches the default storage block.
    fn start(program: &Path, storage: Value) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut node = Node::new(program, directory.path(), "one")?;
        let address = &node.api.address;
        node.configure(&json!({"api_addr": address, "disable_mlock": true, "storage": storage}))?;
        node.spawn(node.command().current_dir(&directory))?;
        let shares = node.init(json!({"secret_shares": 1, "secret_threshold": 1}));
        node.unseal(&shares);
        node.wait_until_active();
        Ok(Self { node, _directory: directory })
    }
}
