//! Linux on arm64, and without glibc.

use std::fs;
use std::process::Command;

use conclave_e2e::{Cluster, Node, built, run};
use conclave_testkit::program;
use serde_json::{Value, json};

use super::cross_built;

#[test]
#[ignore = "platforms: it builds the programs for arm64"]
fn arm64_nodes_join_an_x86_64_node_and_have_its_state_hash() {
    let directory = tempfile::tempdir().unwrap();
    let node = |program: &_, name| {
        let node = Node::new(program, &directory.path().join(name), name).unwrap();
        node.configure(&json!({"storage": {"raft": {"performance_multiplier": 10}}})).unwrap();
        node
    };
    let mut first = node(&built("conclaved"), "x86");
    first.start().unwrap();
    let shares = first.init(json!({"secret_shares": 1, "secret_threshold": 1}));
    first.unseal(&shares);
    first.wait_until_active();
    first.api.post("sys/mounts/secret", json!({"type": "kv"}));
    first.api.post("sys/mounts/transit", json!({"type": "transit"}));
    first.api.post("secret/x86", json!({"value": "größe"}));
    let encrypted = first.api.post("transit/encrypt/key", json!({"plaintext": "YQ=="}));

    let mut others = [("small", "4096"), ("large", "16384")].map(|(name, page_bytes)| {
        let mut other = node(&cross_built("conclaved"), name);
        other.join(&[&first]).unwrap();
        other.spawn(&mut other.command_under(&emulator(page_bytes))).unwrap();
        other.wait_until_listening();
        other.unseal(&shares);
        other.api = other.api.with_token(first.api.token());
        other
    });
    Node::wait_for_voters(&[&first, &others[0], &others[1]]);

    // Now an arm64 node leads, and the first node catches up from it.
    first.stop().unwrap();
    let leader = &others[Node::leader(&others)].api;
    let request = json!({"ciphertext": encrypted["data"]["ciphertext"]});
    assert_eq!(leader.post("transit/decrypt/key", request)["data"]["plaintext"], "YQ==");
    let mut cli = emulated("conclave", "16384");
    cli.args(["write", "secret/arm", "value=a"]);
    cli.env("VAULT_ADDR", format!("http://{}", leader.authority()));
    run(cli.env("VAULT_TOKEN", leader.token()).env("HOME", directory.path()));
    first.start().unwrap();
    first.wait_until_listening();
    first.unseal(&shares);
    assert_eq!(first.api.retrying(&[503]).get("secret/arm")["data"]["value"], "a");
    leader.retrying(&[503]).wait_for("sys/storage/raft/configuration", |response| {
        let servers = response["data"]["config"]["servers"].as_array().unwrap();
        let hashes = Vec::from_iter(servers.iter().map(|server| &server["health"]["state_hash"]));
        let is_hash = |hash: &Value| hash.as_str().is_some_and(|text| !text.is_empty());
        is_hash(hashes[0]) && hashes == [hashes[0]; 3]
    });
    for other in &mut others {
        assert_eq!(other.api.get("secret/x86")["data"]["value"], "größe");
        other.check().unwrap();
    }
}

/// An allocator for smaller pages ends the program at its first allocation. A node cannot run with
/// these, because qemu 7.2 then fails system calls on valid memory.
#[test]
#[ignore = "platforms: it builds the programs for arm64"]
fn the_arm64_programs_start_with_pages_of_64_kib() {
    for name in ["conclaved", "conclave"] {
        let version = run(emulated(name, "65536").arg("--version"));
        assert_eq!(version, run(Command::new(built(name)).arg("--version")));
    }
}

fn emulated(name: &str, page_bytes: &str) -> Command {
    let [qemu, arguments @ ..] = emulator(page_bytes);
    let mut command = Command::new(qemu);
    command.args(arguments).arg(cross_built(name));
    command
}

/// The words before an arm64 program, which then sees pages of this size.
fn emulator(page_bytes: &str) -> [String; 5] {
    let qemu = program("qemu-aarch64");
    [qemu.to_str().unwrap(), "-L", "/usr/aarch64-linux-gnu", "-p", page_bytes].map(String::from)
}

#[test]
#[ignore = "platforms: it builds the CLI for musl"]
fn the_static_cli_needs_no_other_file() {
    let (cluster, root) = (Cluster::start_with(1, &[], ""), tempfile::tempdir().unwrap());
    cluster.api().post("secret/data/app", json!({"data": {"KEY": "größe"}}));
    fs::copy(cross_built("conclave"), root.path().join("conclave")).unwrap();
    fs::copy(cluster.ca_file.as_ref().unwrap(), root.path().join("ca.pem")).unwrap();
    let command = |arguments: &str| {
        let mut unshare = cluster.command(program("unshare"));
        unshare.args(["--map-root-user", "--root"]).arg(root.path()).arg("/conclave");
        unshare.args(arguments.split(' ')).env("VAULT_CACERT", "/ca.pem").env("HOME", "/");
        unshare
    };
    let cli = |arguments| run(&mut command(arguments));
    assert_eq!(cli("kv get -field=KEY secret/app"), "größe");
    assert_eq!(cli("run -env secret/app -- /conclave version"), cli("version"));
    for (arguments, advice) in [
        ("run -file KEY=secret/app#KEY -- /conclave version", "mount /proc"),
        ("run -watch -env secret/app -- /conclave version", "mount /proc"),
        ("server -dev", "install conclaved"),
    ] {
        let output = command(arguments).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.stdout.is_empty() && error.contains(advice), "{arguments}: {error}");
    }
    assert!(!root.path().join(".vault-token").exists());
}
