//! Namespaces, with Conclave as the source, because Vault's community edition has none.

use conclave_e2e::Cluster;
use serde_json::json;

use crate::migrate::{migrate, report};

#[test]
fn namespaces_are_copied_with_their_descendants() {
    let (old, new) = (Cluster::start(1), Cluster::start(1));
    let (source, target) = (old.api(), new.api());
    source.post("sys/namespaces/org", json!({"custom_metadata": {"owner": "it"}}));
    source.post("org/sys/namespaces/team", json!({}));
    source.post("org/team/sys/mounts/kv", json!({"type": "kv-v2"}));
    source.post("org/team/kv/data/app", json!({"data": {"k": "canary"}}));
    source.post("org/team/identity/entity", json!({"name": "web"}));

    let plan = report(migrate(&source, &new, &["-dry-run"]), 0);
    assert_eq!(plan["changes"]["org/team/kv/metadata/app"], "create");
    report(migrate(&source, &new, &[]), 0);
    assert_eq!(target.get("sys/namespaces/org")["data"]["custom_metadata"]["owner"], "it");
    target.post("sys/namespaces/moved", json!({}));
    report(migrate(&source, &new, &["-source-namespace=org", "-namespace=moved"]), 0);
    for root in ["org", "moved"] {
        assert_eq!(target.get(&format!("{root}/team/kv/data/app"))["data"]["data"]["k"], "canary");
        target.get(&format!("{root}/team/identity/entity/name/web"));
    }
}
