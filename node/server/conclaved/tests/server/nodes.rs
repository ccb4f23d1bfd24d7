//! The configurations of nodes and clusters that several tests use.

use std::fs;
use std::path::Path;
use std::process::Command;

use conclave_server::tls::{make_dev_ca, sign_dev_server};
use conclave_testkit::{Api, Cluster, Node};
use serde_json::{Value, json};

pub(crate) const CONCLAVED: &str = env!("CARGO_BIN_EXE_conclaved");

/// Three nodes with TLS. After [`Cluster::stop`], a second call with the same directory restarts
/// them.
pub(crate) fn dev(directory: &Path) -> Cluster {
    let config = directory.join("extra.hcl");
    fs::write(&config, Cluster::STABLE_LEADER).unwrap();
    let flags = ["--config", config.to_str().unwrap()];
    Cluster::launch(Command::new(CONCLAVED), &flags, directory).unwrap().disposable()
}

/// A plain-HTTP node in `base/name`, on new ports and with `patch` applied to its configuration.
pub(crate) fn prepare(base: &Path, name: &str, patch: &Value) -> Node {
    let node = Node::new(Path::new(CONCLAVED), &base.join(name), name).unwrap();
    node.configure(patch).unwrap();
    node
}

/// Starts a node as [`prepare`] configures it. It joins `peers`, and its client has `token`.
pub(crate) fn start(base: &Path, name: &str, patch: &Value, peers: &[&Node], token: &str) -> Node {
    let mut node = prepare(base, name, patch);
    node.api = node.api.with_token(token);
    node.join(peers).and_then(|()| node.start()).unwrap();
    node
}

/// The configuration of a static seal whose key repeats the byte `key`.
pub(crate) fn static_seal(key: &str) -> Value {
    json!({"seal": {"static": {"current_key_id": key, "current_key": key.repeat(32)}}})
}

/// Initializes a node that has a static seal. Returns the root token and the only recovery share.
pub(crate) fn init(node: &mut Node) -> (String, String) {
    let mut shares = node.init(json!({"recovery_shares": 1, "recovery_threshold": 1}));
    (node.api.token().to_owned(), shares.remove(0))
}

/// The node `node-1` in `directory` itself, with TLS and a static seal. The key is in `seal.key`,
/// which is created if it is missing.
pub(crate) fn prepare_tls(directory: &Path, patch: &Value) -> anyhow::Result<Node> {
    let mut node = Node::new(Path::new(CONCLAVED), directory, "node-1")?;
    let (ca, ca_file) = (make_dev_ca()?, directory.join("public-ca.crt"));
    let public = sign_dev_server(&ca, &["127.0.0.1".to_owned()])?;
    fs::write(&ca_file, &ca.certificate_pem)?;
    fs::write(directory.join("public.crt"), &public.certificate_pem)?;
    fs::write(directory.join("public.key"), public.key_pem.as_bytes())?;
    if !directory.join("seal.key").exists() {
        fs::write(directory.join("seal.key"), "07".repeat(32))?;
    }
    node.api = Api::new(&format!("https://{}", node.api.authority()), "", Some(&ca_file));
    node.configure(&json!({
        "api_addr": node.api.address,
        "cluster_addr": node.cluster_address,
        "listener": {"tcp": {
            "tls_disable": null, "tls_cert_file": "public.crt", "tls_key_file": "public.key",
        }},
        "seal": {"static": {"key_file": "seal.key"}},
    }))?;
    node.configure(patch)?;
    Ok(node)
}

/// Starts a node as [`prepare_tls`] configures it.
pub(crate) fn start_tls(directory: &Path, patch: &Value) -> anyhow::Result<Node> {
    let mut node = prepare_tls(directory, patch)?;
    node.start()?;
    Ok(node)
}

/// Stops a node with `SIGTERM`, which must succeed.
#[track_caller]
pub(crate) fn stop(mut node: Node) {
    assert!(node.stop().unwrap().unwrap().success());
}
