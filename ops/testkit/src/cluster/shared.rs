//! One node for all the tests of a process that need only a namespace.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::json;

use super::{Cluster, parse_nodes};
use crate::{Watchdog, built};

impl Cluster {
    /// A new namespace, with KV version 2 at `secret/`, on a node that other tests use too. The
    /// clients and commands of the result act in that namespace, and it has a directory of its own.
    ///
    /// A test that kills, seals or configures a node, reads its log or metrics, or needs the root
    /// namespace, must [`start`](Self::start) its own.
    ///
    /// # Panics
    /// If the node does not start.
    pub fn shared() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let namespace = format!("test-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        NODE.api().post(&format!("sys/namespaces/{namespace}"), json!({}));
        let mut nodes =
            parse_nodes(&NODE.ready, &built("conclaved")).expect("it was parsed before");
        for node in &mut nodes {
            node.api = node.api.with_namespace(&namespace);
            // A panic fails the tests that are running, and not those that start later.
            let length = node.log_file().metadata().map_or(0, |file| file.len());
            node.watchdog().watch(&node.log_file(), length).expect("the node has a log");
        }
        nodes[0].api.post("sys/mounts/secret", json!({"type": "kv-v2"}));
        let directory = tempfile::tempdir().expect("a temporary directory");
        Self {
            nodes,
            ca_file: None,
            ready: NODE.ready.clone(),
            namespace: Some(namespace),
            supervisor: None,
            watchdog: Watchdog::new("the shared cluster"),
            directory: directory.path().to_owned(),
            is_disposable: true,
            temporary: Some(directory),
        }
    }
}

static NODE: LazyLock<Cluster> = LazyLock::new(|| {
    let cluster = Cluster::start(1);
    let supervisor = cluster.supervisor.as_ref().expect("it was just started").id();
    clean_up_at_exit(supervisor, cluster.directory()).expect("a shell starts");
    cluster
});

/// A static value is never dropped. So a shell waits until this process has closed its input, stops
/// the cluster and deletes its files.
fn clean_up_at_exit(supervisor: u32, directory: &Path) -> io::Result<()> {
    let mut shell = Command::new("sh");
    shell.args(["-c", CLEAN_UP, &supervisor.to_string()]).arg(directory);
    let shell = shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    std::mem::forget(shell);
    Ok(())
}

const CLEAN_UP: &str = r#"trap '' INT; read -r _; kill "$0"
    for _ in $(seq 100); do kill -0 "$0" || break; sleep 0.1; done; rm -rf "$1""#;
