//! The services of the Compose file, as processes on loopback.

use std::process::Command;

use conclave_e2e::{Api, built};
use conclave_testkit::{Service, drop_privileges};
use serde_json::json;

use crate::deploy::{items, reserved_port, source, text, wait_for_members, yaml};

/// Each `up` would otherwise create a new anonymous volume, and orphan the last one.
#[test]
fn every_volume_of_the_image_has_a_name() {
    let dockerfile = source("Dockerfile");
    let declared = dockerfile.lines().find_map(|line| line.strip_prefix("VOLUME ")).unwrap();
    let compose = yaml(&source("ops/docker/compose.yaml"));
    for (name, service) in compose["services"].as_object().unwrap() {
        for path in items(&yaml(declared)).iter().map(text) {
            let mut mounts = items(&service["volumes"]).iter().map(text);
            let volume = mounts.find_map(|mount| mount.strip_suffix(path)?.strip_suffix(':'));
            let is_named = volume.is_some_and(|volume| compose["volumes"].get(volume).is_some());
            assert!(is_named, "{name} has no named volume at {path}");
        }
    }
}

#[test]
fn three_nodes_form_a_cluster_without_a_manual_step() {
    let directory = tempfile::tempdir().unwrap();
    let compose = yaml(&source("ops/docker/compose.yaml"));
    let services = compose["services"].as_object().unwrap();
    let ports =
        Vec::from_iter(services.keys().map(|name| (name, reserved_port(), reserved_port())));
    let on_loopback = |text: &str| {
        ports.iter().fold(text.to_owned(), |text, (name, api, cluster)| {
            text.replace(&format!("{name}:8200"), &format!("127.0.0.1:{api}"))
                .replace(&format!("{name}:8201"), &format!("127.0.0.1:{cluster}"))
        })
    };
    let start = |&(name, port, _): &(&String, u16, u16)| {
        let file = directory.path().join(name).with_extension("hcl");
        let config = source("ops/docker/conclave.hcl").replace("0.0.0.0", name);
        let config = on_loopback(&config).replace("/vault/file", name);
        std::fs::write(&file, config + NO_ELECTIONS).unwrap();
        let variables = services[name]["environment"].as_object().unwrap().iter();
        let mut node = Command::new(built("conclaved"));
        node.args(["server", "--config"]).arg(&file).env_clear();
        node.envs(variables.map(|(name, value)| (name, on_loopback(text(value)))));
        node.env("SEAL_KEY", "5e".repeat(32)).env("ADMIN_PASSWORD", "correct horse");
        let api = Api::new(&format!("http://127.0.0.1:{port}"), "", None);
        (api, Service::start(drop_privileges(&mut node), port, &file.with_extension("log")))
    };
    let (nodes, _running): (Vec<_>, Vec<_>) = ports.iter().map(start).unzip();
    for node in &nodes {
        node.retrying(&[474, 501, 503]).wait_for_status("sys/health?standbyok=true", 200);
    }

    let login = nodes[0].post("auth/userpass/login/admin", json!({"password": "correct horse"}));
    let admin = |node: usize| nodes[node].with_token(text(&login["auth"]["client_token"]));
    wait_for_members(&admin(0), 3, 0);
    admin(1).post("secret/data/app", json!({"data": {"a": "b"}}));
    assert_eq!(admin(2).get("secret/data/app")["data"]["data"]["a"], "b");
}

/// A loaded test machine must not cause elections.
const NO_ELECTIONS: &str =
    "raft { election_timeout_ms_min = 3000, election_timeout_ms_max = 4000 }";
