//! The API's certificates: from the cluster's CA, from files, and as real clients judge them.

mod auto;
mod clients;
pub(crate) mod files;
mod replacement;

use std::path::Path;
use std::process::{Command, Output};

use conclave_e2e::{Api, Node, built};
use serde_json::{Value, json};

/// A node whose listener has these TLS keys, and whose client trusts `ca_file` in its directory.
fn tls_node(directory: &Path, name: &str, mut keys: Value, ca_file: &str) -> Node {
    let mut node = Node::new(&built("conclaved"), &directory.join(name), name).unwrap();
    keys["tls_disable"] = Value::Null;
    node.configure(&json!({"listener": {"tcp": keys}})).unwrap();
    let address = format!("https://{}", node.api.authority());
    node.api = Api::new(&address, "", Some(&node.directory().join(ca_file)));
    node
}

fn auto_node(directory: &Path, name: &str) -> Node {
    tls_node(directory, name, json!({"tls_auto": true}), "data/tls/api-ca.crt")
}

fn start(node: &mut Node) {
    node.start().unwrap();
    node.wait_until_listening();
}

/// Returns the unseal key.
fn initialize(node: &mut Node) -> Vec<String> {
    let shares = node.init(json!({"secret_shares": 1, "secret_threshold": 1}));
    node.unseal(&shares);
    node.wait_until_active();
    shares
}

/// The body of `sys/tls`. Waits while the node is replacing its CA file.
fn status(node: &Node) -> Value {
    conclave_testkit::wait_for("a trusted certificate", || {
        Some(node.api.send("GET", "sys/tls", &Value::Null).ok()?.json())
    })
}

fn cli(node: &Node, arguments: &[&str]) -> Output {
    let mut command = Command::new(built("conclave"));
    command.env_clear().env("HOME", node.directory()).env("CONCLAVE_ADDR", &node.api.address);
    command.current_dir(node.directory()).args(arguments).output().unwrap()
}

#[track_caller]
fn assert_reports(output: &Output, code: i32, message: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && errors.contains(message), "{output:?}");
}
