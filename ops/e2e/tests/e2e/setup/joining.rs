//! Adding nodes.

use std::fs;
use std::process::Command;

use conclave_e2e::{Api, built, run};
use conclave_testkit::{Regions, wait_until};
use serde_json::{Value, json};

use super::machine::{Machine, fails, text};

#[test]
fn one_server_grows_to_three_and_survives_the_loss_of_the_first() {
    let [first, second, third] = [(); 3].map(|()| Machine::new());
    let printed = first.set_up("--admin anna");
    let join = format!("--join {}", text(&printed["join_code"]));
    fails(second.setup(&join), "is the server running?");
    let server = first.start();
    let anna = first.accept(text(&printed["link"]));
    let elsewhere = format!("setup {join} --address node.example.org --listen 127.0.0.1");
    fails(second.conclaved(&elsewhere), "may not sign for");
    assert!(warns_of_two_nodes(&second, &join));
    let _second = second.start();
    wait_for_ca(&second, &first);
    wait_for_voters(&anna, 2);
    fails(second.recover_admin("anna", &printed), &format!("which is 127.0.0.1-{}", first.port));

    fails(third.setup(&join), "the code has already been used");
    assert!(!warns_of_two_nodes(&third, &format!("--join {}", second.join_code())));
    assert_eq!(third.set_up("--admin eve")["changed"], false, "it must create no second cluster");
    let _third = third.start();
    wait_for_ca(&third, &first);
    wait_for_voters(&anna, 3);
    anna.post("secret/data/app", json!({"data": {"key": "value"}}));
    let dead = text(&printed["address"]);
    let ca = text(&printed["link"]).split_once("&ca=").unwrap().1;
    run(&mut first
        .conclave(&format!("login -address={dead} -ca-fingerprint={ca} {}", anna.token())));
    run(&mut first.conclave("project create shop"));
    drop(server);
    let secret = third.api().with_token(anna.token()).retrying(&[503]).get("secret/data/app");
    assert_eq!(secret["data"]["data"]["key"], "value");
    let listed = format!("-address={dead},https://127.0.0.1:{}", third.port);
    for command in [
        "people invite ben",
        &format!("people invite {listed} cleo"),
        &format!("share {listed} secret/app#key"),
        "project grant -application shop/dev:read ci",
        "operator ca",
    ] {
        let output = run(&mut first.conclave(command));
        assert!(!output.contains(dead), "{command}: {output}");
    }

    fs::remove_dir_all(first.path("data")).unwrap();
    fails(first.setup("--admin anna"), "conclaved add-node");
    fs::remove_file(first.path("conclave.hcl")).unwrap();
    assert!(!warns_of_two_nodes(&first, &format!("--join {}", third.join_code())));
    let _first = first.start();
    wait_for_ca(&first, &third);
}

/// Sets up a joining node, and returns whether setup asks for a third.
fn warns_of_two_nodes(machine: &Machine, join: &str) -> bool {
    let mut setup =
        machine.conclaved(&format!("setup --address 127.0.0.1:{} {join}", machine.port));
    run(&mut setup).contains("A cluster of two nodes")
}

#[test]
fn without_a_stored_key_a_node_joins_when_it_is_unsealed() {
    let (first, second) = (Machine::new(), Machine::new());
    let printed = first.set_up("--admin anna --seal shares --shares 1");
    let unseal = |machine: &Machine| {
        wait_until("the CA file", || machine.path("data/tls/api-ca.crt").exists());
        machine.api().retrying(&[503]).post("sys/unseal", json!({"key": printed["shares"][0]}))
    };
    let _first = first.start();
    unseal(&first);
    first.wait_until_ready();
    let anna = first.accept(&run(&mut first.recover_admin("anna", &printed)));
    second.set_up(&format!("--join {}", first.join_code()));
    let _second = second.start();
    unseal(&second);
    wait_for_voters(&anna, 2);
    assert!(!first.path("seal.key").exists() && !second.path("seal.key").exists());
}

#[test]
fn an_expired_code_altered_settings_and_a_closed_port_are_refused() {
    let (first, second) = (Machine::new(), Machine::new());
    let join = format!("--join {}", text(&first.set_up("--admin anna")["join_code"]));
    let server = first.start();
    first.wait_until_ready();
    let file = fs::read_dir(first.path("data/tickets")).unwrap().next().unwrap().unwrap().path();
    let mut ticket: Value = fs::read_to_string(&file).unwrap().parse().unwrap();
    let altered = format!("AAAA{}", text(&ticket["grant"]["join_settings"]));
    for (field, value, message) in [
        ("grant", json!({"join_settings": altered}), "not the server that made the code"),
        ("expires_ms", json!(1), "has expired"),
    ] {
        ticket[field] = value;
        fs::write(&file, ticket.to_string()).unwrap();
        fails(second.setup(&join), message);
    }
    let unreachable = format!("127.0.0.1:{}", second.port);
    let line = run(first.conclaved("add-node").env("CONCLAVE_CLUSTER_ADDR", unreachable));
    fails(second.setup(&format!("--join {}", line.split('\'').nth(1).unwrap())), "open that port");
    drop(server);
    let _server = first.start();
    wait_until("the ticket's deletion", || !file.exists());
}

#[test]
fn a_cluster_with_a_tiebreaker_hands_over_its_seal_only_to_a_declared_key_holder() {
    let (key, new) = (tempfile::NamedTempFile::new().unwrap(), Machine::new());
    fs::write(&key, "5a".repeat(32)).unwrap();
    let seal = json!({"seal": {"static": {"current_key": null, "key_file": key.path()}}});
    let builder = Regions::builder().voters("east", 1).tiebreaker("third");
    let cluster = builder.configure("east", seal).start();
    let join = |flags: &[&str]| {
        let mut command = Command::new(built("conclaved"));
        command.arg("add-node").args(flags).arg("--dir").arg(cluster.nodes[0].directory());
        format!("--join {}", run(&mut command).split('\'').nth(1).unwrap())
    };
    fails(new.setup(&join(&[])), "--key-holder");
    assert!(!new.path("seal.key").exists());
    assert!(!cluster.nodes[0].log().contains("a ticket was redeemed"));
    // Setup knows only from the settings that the cluster has no CA of its own.
    fails(new.setup(&join(&["--key-holder"])), "The cluster uses your own certificates");
}

pub(super) fn wait_for_voters(admin: &Api, count: usize) {
    admin.retrying(&[503]).wait_for("sys/storage/raft/configuration", |response| {
        let members = response["data"]["config"]["servers"].as_array().unwrap();
        members.iter().filter(|member| member["voter"] == true).count() == count
    });
}

pub(super) fn wait_for_ca(new: &Machine, member: &Machine) {
    let ca = |machine: &Machine| fs::read(machine.path("data/tls/api-ca.crt")).ok();
    wait_until("the cluster's CA", || ca(new) == ca(member));
}
