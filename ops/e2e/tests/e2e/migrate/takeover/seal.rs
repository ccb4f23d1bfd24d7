//! A Vault with auto-unseal.

use conclave_e2e::{Cluster, Node, built};
use conclave_testkit::{save_snapshot, start_raft_vault};
use serde_json::json;

use super::import;

#[test]
#[ignore = "needs vault"]
fn vaults_transit_seal_opens_the_snapshot_and_can_seal_the_new_cluster() {
    let service = Cluster::start_with(1, &["--plain-http"], "");
    let (base, api) = (service.directory(), service.api());
    api.post("sys/mounts/transit", json!({"type": "transit"}));
    api.post("transit/keys/unseal", json!({}));
    let seal = json!({"seal": {"transit": {
        "address": api.address, "token": api.token(), "mount_path": "transit", "key_name": "unseal",
    }}});
    let (mut vault, _) = start_raft_vault(&base.join("vault"), &seal);
    vault.api.post("cubbyhole/note", json!({"text": "canary"}));
    let snapshot = base.join("vault.snap");
    save_snapshot(&vault.api, &snapshot);
    vault.kill().unwrap();
    api.post("transit/keys/unseal/rotate", json!({}));

    let mut node = Node::new(&built("conclaved"), &base.join("conclave"), "one").unwrap();
    let vault_config = format!("--vault-config={}", vault.config_file.display());
    let dry_run = import(&node, &snapshot, &["--dry-run", &vault_config], "");
    node.configure(&seal).unwrap();
    let result = import(&node, &snapshot, &[], "");
    assert_eq!(Vec::from_iter(dry_run.as_object().unwrap().keys()), ["report", "source"]);
    assert_eq!(dry_run["report"]["imported"], result["report"]["imported"]);
    assert_eq!((&result["recovery_keys_shares"], &result["unseal_shares"]), (&json!(3), &json!(0)));

    node.start().unwrap();
    node.wait_until_active();
    assert_eq!(
        node.api.with_token(vault.api.token()).get("cubbyhole/note")["data"]["text"],
        "canary"
    );
}
