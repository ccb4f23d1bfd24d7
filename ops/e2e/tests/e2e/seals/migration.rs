//! Migration and combinations of seals. Every restart is a `SIGKILL`.

use std::time::Duration;

use conclave_testkit::{Node, wait_for};
use serde_json::json;

use crate::seals::fakes::Clouds;
use crate::seals::server::{MIGRATED, Server, disabled, with};
use crate::seals::services::{softhsm, static_key};

#[test]
#[ignore = "needs softhsm2-util"]
fn share_holders_approve_a_migration_from_and_to_shamir() {
    let mut server = Server::new();
    let hsm = softhsm(&mut server);
    let shares = server.restart("").init(2);
    server.restart(&hsm).unseal(&shares, &[]);
    server.logs("awaits approval");
    assert_eq!(server.status()["migration"], true);
    server.restart(&hsm).unseal(&shares[..1], &[]);
    let mixed =
        server.api.request("POST", "sys/unseal", json!({"key": shares[1], "migrate": true}));
    assert_eq!(mixed.0, 400);
    server.api.post("sys/unseal", json!({"reset": true}));
    server.unseal(&shares, &["-migrate"]);
    server.logs(MIGRATED);

    server.restart(&disabled(&hsm)).logs("awaits approval");
    server.unseal(&shares, &["-migrate"]);
    server.logs(MIGRATED);
    server.restart("").unseal(&shares, &[]);
    server.serves();
    assert_eq!(server.status()["migration"], false);
    server.rekey("sys/rekey", &shares);
}

#[test]
fn a_cluster_migrates_while_it_serves_and_votes_without_its_kms() {
    let mut first = Server::new();
    let clouds = Clouds::start(&mut first);
    first.restart(&clouds.azure).init(1);
    let mut nodes = [first.add_peer(&clouds.azure), first.add_peer(&clouds.azure), first];
    Node::wait_for_voters(&nodes.each_ref().map(|server| &**server));
    let both = disabled(&clouds.azure) + &clouds.gcp;
    // One member cannot use the new seal, which holds up the migration.
    nodes[0].restart(&clouds.gcp.replace("\"ring\"", "\"typo\"")).stays_sealed("azurekeyvault");
    for node in &mut nodes[1..] {
        node.restart(&both).write("cubbyhole/during", json!({"a": 1}));
    }
    let is_logged = |nodes: &[Server], text| nodes.iter().any(|node| node.log().contains(text));
    wait_for("the warning", || is_logged(&nodes, "is not replaced yet").then_some(()));
    assert!(!is_logged(&nodes, MIGRATED));
    nodes[0].restart(&clouds.gcp).serves();
    for node in &nodes {
        node.until("the migration", |status| status["migration"] == false);
    }

    clouds.state().gcp_is_down = true;
    nodes[0].restart(&clouds.gcp).stays_sealed("seal \"gcpckms\"");
    nodes[1].kill();
    nodes[2].write("cubbyhole/quorum", json!({"a": 1}));
    assert_eq!(nodes[0].status()["sealed"], true);
    clouds.state().gcp_is_down = false;
    nodes[0].serves();
}

#[test]
fn a_crash_during_a_migration_leaves_a_working_seal() {
    let mut server = Server::new();
    let clouds = Clouds::start(&mut server);
    server.restart(&clouds.azure).init(0);
    let mut seals = [&clouds.azure, &clouds.gcp];
    for delay_ms in [0, 500, 1000] {
        let both = disabled(seals[0]) + seals[1];
        server.restart(&both);
        std::thread::sleep(Duration::from_millis(delay_ms));
        server.restart(&both).serves();
        server.until("the migration", |status| status["migration"] == false);
        server.restart(seals[1]).serves();
        seals.reverse();
    }
}

#[test]
#[ignore = "needs softhsm2-util"]
fn any_of_survives_a_lost_kms_and_recovery_shares_survive_all() {
    let mut server = Server::new();
    let (clouds, hsm) = (Clouds::start(&mut server), softhsm(&mut server));
    let any = format!("enable_multiseal = true\n{}{hsm}", clouds.gcp);
    let shares = server.restart(&any).init(1);
    assert_eq!(server.status()["type"], "multiseal");
    let backup = server.backup();
    clouds.state().gcp_is_down = true;
    server.restart(&any).serves();
    server.logs("seal check failed");
    assert!(server.api.metrics().contains("conclave_seal_healthy 0"));
    let plan = json!({"secret_shares": 1, "secret_threshold": 1});
    let refusal = server.api.request("POST", "sys/rekey-recovery-key/init", plan).1;
    assert!(refusal.to_string().contains("gcpckms"), "{refusal}");
    server.restart(&hsm).logs(MIGRATED);

    server.restart(&static_key('a')).stays_sealed("pkcs11");
    // At once, while the node may still have the record from before the last migration.
    server.api.post("sys/unseal", json!({"key": shares[0], "migrate": true}));
    server.logs(MIGRATED);
    assert!(server.restore("snapshot", &backup).unwrap_err().contains("would seal every node"));
    server.restart(&(disabled(&hsm) + &static_key('a'))).serves();
    server.restore("snapshot", &backup).unwrap();
    server.logs(MIGRATED);
    server.restart(&static_key('a')).serves();
}

#[test]
fn shares_replace_a_static_key_that_was_lost_right_after_its_rotation() {
    let mut server = Server::new();
    let shares = server.restart(&static_key('a')).init(1);
    let rotated = with(&static_key('b'), &format!("previous_key = {:?}", "a".repeat(64)));
    server.restart(&rotated).logs("static seal key replaced");
    server.restart(&static_key('c')).stays_sealed("is not this cluster's");
    server.api.post("sys/unseal", json!({"key": shares[0]}));
    server.logs("static seal key replaced");
    server.restart(&static_key('c')).serves();
}

#[test]
fn all_of_needs_the_kms_and_the_shares() {
    let mut server = Server::new();
    let clouds = Clouds::start(&mut server);
    let all = format!("seal_mode = \"all\"\nseal \"shamir\" {{}}\n{}", clouds.gcp);
    let shares = server.restart(&clouds.gcp).init(2);
    server.restart(&all).unseal(&shares, &["-migrate"]);
    server.logs(MIGRATED);
    let shares = server.rekey("sys/rekey", &shares);
    let nonce = &server.write("sys/generate-root/attempt", json!({}))["nonce"];
    let generated =
        server.write("sys/generate-root/update", json!({"nonce": nonce, "key": shares[0]}));
    assert_eq!(generated["complete"], true);
    server.restore("snapshot", &server.backup()).unwrap();

    clouds.state().gcp_is_down = true;
    for seals in ["", &all] {
        server.restart(seals).awaits_shares();
        let (status, refusal) = server.api.request("POST", "sys/unseal", json!({"key": shares[0]}));
        assert!(status == 503 && refusal.to_string().contains("gcpckms"), "{refusal}");
    }
    clouds.state().gcp_is_down = false;
    server.unseal(&shares, &[]);
    let peer = server.add_peer(&all);
    peer.unseal(&shares, &[]);
    peer.serves();
}
