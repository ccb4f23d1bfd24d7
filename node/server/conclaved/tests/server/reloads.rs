//! `conclaved reload` reports what the node could not reload.

use std::fs;
use std::process::Command;

use conclave_testkit::Node;
use serde_json::json;

use crate::nodes::{self, CONCLAVED};

#[test]
fn a_reload_fails_with_each_cause_and_the_node_keeps_serving() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let audit = json!({"audit": {"file": {"local": {"options": {"file_path": "audit.log"}}}}});
    let mut node = nodes::start_tls(directory.path(), &audit)?;
    nodes::init(&mut node);
    node.api.retrying(&[503]).get("sys/mounts");
    assert_eq!(reload(&node), (true, String::new()));

    // Each file is replaced by a directory, which not even root can open as a file.
    let (aside, mut causes) = (|name| directory.path().join(format!("{name}.1")), Vec::new());
    let files = [
        ("audit.log", "cannot reopen the audit log"),
        ("public.crt", "cannot reload the TLS certificate"),
    ];
    for (name, cause) in files {
        fs::rename(directory.path().join(name), aside(name))?;
        fs::create_dir(directory.path().join(name))?;
        causes.push(cause);
        let (succeeded, errors) = reload(&node);
        assert!(!succeeded && causes.iter().all(|cause| errors.contains(cause)), "{errors}");
        node.api.retrying(&[503]).get("sys/mounts");
    }
    for (name, _) in files {
        fs::remove_dir(directory.path().join(name))?;
        fs::rename(aside(name), directory.path().join(name))?;
    }

    node.configure(&json!({"log_level": "loud"}))?;
    let (succeeded, errors) = reload(&node);
    assert!(!succeeded && errors.contains("log_level"), "{errors}");

    node.configure(&json!({"log_level": "warn", "ui": true, "cluster_name": "other"}))?;
    let warning = "warning: restart the node to apply changes to `cluster_name`, `ui`\n";
    assert_eq!(reload(&node), (true, warning.to_owned()));
    Ok(())
}

/// Whether the command succeeded, and its standard error.
fn reload(node: &Node) -> (bool, String) {
    let output = Command::new(CONCLAVED).args(["reload", &node.pid.to_string()]).output().unwrap();
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}
