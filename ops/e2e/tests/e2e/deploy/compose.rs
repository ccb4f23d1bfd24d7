//! The services of the Compose file, as processes on loopback.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use conclave_e2e::{Api, built, run};
use conclave_testkit::{Service, drop_privileges};
use serde_json::{Value, json};

use crate::deploy::{
    items, manual, reserved_port, source, text, wait_for_backups_and_audit, wait_for_members, yaml,
};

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
fn three_nodes_form_a_cluster_and_keep_their_settings_without_a_profile() {
    let project = Project::new(None);
    let _running = project.up();
    let nodes = project.log_in();
    nodes[1].post("secret/data/app", json!({"data": {"a": "b"}}));
    assert_eq!(nodes[2].get("secret/data/app")["data"]["data"]["a"], "b");
    nodes[0].expect(404, "GET", "sys/storage/raft/snapshot-auto/status/hourly", Value::Null);
    assert_eq!(fs::read_dir(project.volume("logs-1")).unwrap().count(), 0);
}

#[test]
fn the_complete_profile_has_backups_and_restores_one_after_the_data_is_lost() {
    let project = Project::new(Some("complete"));
    let running = project.up();
    let nodes = project.log_in();
    assert_eq!(nodes[0].get("sys/config/safeguards")["data"]["enabled"], true);
    wait_for_backups_and_audit(&project.volume("backups"), &project.volume("logs-1"));
    let examples = manual::blocks("operate/docker#Three nodes with Compose", "sh").concat();
    assert!(examples.contains("CLUSTER_PROFILE=complete"));
    let shares = examples.lines().find(|line| line.contains("recovery/init")).unwrap();
    run(project.shell(shares).env("CONCLAVE_TOKEN", nodes[0].token()));
    assert_eq!(nodes[0].get("sys/seal-status")["n"], 5);

    drop(running);
    for node in 1..=3 {
        fs::remove_dir_all(project.volume(&format!("data-{node}"))).unwrap();
    }
    let _running = project.up();
    project.api(0).retrying(&[501]).until("GET", "sys/health", Value::Null, |response| {
        response.text().contains("refusing to create an empty cluster")
    });
    let steps = manual::blocks("operate/docker#If the data volumes are lost", "sh");
    let step = |script: &str| project.shell(&project.moved("conclave-1", script));
    let token = run(&mut step(&format!("{}echo $TOKEN", steps[0])));
    wait_for_members(&project.api(0).with_token(&token), 3, 0);
    run(step(&steps[1]).env("TOKEN", token));
    // Only the backup has this user.
    project.log_in();
}

/// The Compose project, with a directory for each volume.
struct Project {
    directory: tempfile::TempDir,
    services: Value,
    /// The name, API port and cluster port of each service, in the order of their addresses.
    ports: Vec<(String, u16, u16)>,
    profile: Option<&'static str>,
}

impl Project {
    fn new(profile: Option<&'static str>) -> Self {
        let services = yaml(&source("ops/docker/compose.yaml"))["services"].take();
        let names = services.as_object().unwrap().keys().cloned();
        let mut free = [(); 6].map(|()| reserved_port());
        free.sort_unstable();
        let ports = names.zip(free.chunks(2)).map(|(name, free)| (name, free[0], free[1]));
        Self { directory: tempfile::tempdir().unwrap(), ports: ports.collect(), services, profile }
    }

    fn volume(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The sources and targets of a service's mounts.
    fn mounts(&self, name: &str) -> Vec<(String, String)> {
        let mount = |mount: &Value| {
            let profile = self.profile.unwrap_or("minimal");
            let mount = text(mount).replace("${CLUSTER_PROFILE:-minimal}", profile);
            let (from, to) = mount.trim_end_matches(":ro").split_once(':').unwrap();
            (from.to_owned(), to.to_owned())
        };
        items(&self.services[name]["volumes"]).iter().map(mount).collect()
    }

    /// Replaces the addresses and paths that a service sees with those of the test.
    fn moved(&self, name: &str, text: &str) -> String {
        let temporary = format!("{}/{name}/", self.directory.path().display());
        let mut text = text.replace("0.0.0.0", name).replace("/tmp/", &temporary);
        for (from, to) in self.mounts(name) {
            text = text.replace(&to, self.volume(&from).to_str().unwrap());
        }
        self.ports.iter().fold(text, |text, (name, api, cluster)| {
            text.replace(&format!("{name}:8200"), &format!("127.0.0.1:{api}"))
                .replace(&format!("{name}:8201"), &format!("127.0.0.1:{cluster}"))
        })
    }

    fn up(&self) -> Vec<Service> {
        let start = |(name, port, _): &(String, u16, u16)| {
            let config = self.volume(name);
            fs::create_dir_all(&config).unwrap();
            fs::write(config.join("test.hcl"), NO_ELECTIONS).unwrap();
            for (from, to) in self.mounts(name) {
                if let Some(file) = to.strip_prefix("/vault/config/") {
                    let text = self.moved(name, &source(&format!("ops/docker/{from}")));
                    fs::write(config.join(file), text).unwrap();
                } else {
                    fs::create_dir_all(self.volume(&from)).unwrap();
                }
            }
            let variables = self.services[name]["environment"].as_object().unwrap().iter();
            let mut node = Command::new(built("conclaved"));
            node.args(["server", "--config"]).arg(&config).env_clear();
            node.envs(variables.map(|(key, value)| (key, self.moved(name, text(value)))));
            node.env("SEAL_KEY", "5e".repeat(32)).env("ADMIN_PASSWORD", "correct horse");
            Service::start(drop_privileges(&mut node), *port, &config.join("log"))
        };
        self.ports.iter().map(start).collect()
    }

    fn api(&self, node: usize) -> Api {
        Api::new(&format!("http://127.0.0.1:{}", self.ports[node].1), "", None)
    }

    /// An administrator's client of each node, once all vote.
    fn log_in(&self) -> [Api; 3] {
        let nodes = [0, 1, 2].map(|node| self.api(node));
        for node in &nodes {
            node.retrying(&[474, 501, 503]).wait_for_status("sys/health?standbyok=true", 200);
        }
        let password = json!({"password": "correct horse"});
        let login = nodes[0].retrying(&[503]).post("auth/userpass/login/admin", password);
        let nodes = nodes.map(|node| node.with_token(text(&login["auth"]["client_token"])));
        wait_for_members(&nodes[0], 3, 0);
        nodes
    }

    /// Runs a script as a client of the first node, in which `docker compose exec` runs its command.
    fn shell(&self, script: &str) -> Command {
        let script = script.replace("docker compose exec -T conclave-1 ", "");
        let mut shell = Command::new("/bin/sh");
        shell.env_clear().env("PATH", format!("{}:/bin:/usr/bin", built("").display()));
        shell.env("HOME", self.directory.path()).env("CONCLAVE_ADDR", self.api(0).address);
        shell.args(["-ec", &script]);
        shell
    }
}

/// A loaded test machine must not cause elections.
const NO_ELECTIONS: &str =
    "raft { election_timeout_ms_min = 3000, election_timeout_ms_max = 4000 }";
