//! Terraform sends many writes at once, and retries a refused one only twice.

use conclave_e2e::Cluster;
use serde_json::json;

#[test]
fn parallel_writes_to_different_system_paths_all_succeed() {
    let cluster = Cluster::start_in(&[], 1, &["--plain-http"], "");
    let api = &cluster.api();
    std::thread::scope(|scope| {
        for client in 0..24 {
            scope.spawn(move || {
                api.post(&format!("sys/policies/acl/p{client}"), json!({"policy": "# empty"}));
                api.post(&format!("sys/mounts/m{client}"), json!({"type": "kv"}));
                api.post(&format!("sys/auth/a{client}"), json!({"type": "userpass"}));
                api.post(&format!("sys/namespaces/n{client}"), json!({}));
            });
        }
    });
}
