//! The commands of `docs/operate/production.md`, with three nodes and a drill on loopback.
//!
//! Each machine is a directory. The test starts the nodes in place of systemd, and Moto is the bucket.

use std::fs;
use std::process::Command;

use conclave_e2e::{built, run};
use conclave_testkit::{Moto, Service, drop_privileges};

use super::machine::{DIRECTORY, Machine, input, text};
use crate::deploy::{manual, wait_for_members};

const PAGE: &str = "operate/production";

/// The page's only block in this language that has `text`.
fn example(language: &str, text: &str) -> String {
    let mut found = manual::blocks(PAGE, language);
    found.retain(|block| block.contains(text));
    assert_eq!(found.len(), 1, "examples with {text}");
    found.remove(0)
}

/// A shell on `machine`, in which `conclaved` acts on its server.
fn shell(machine: &Machine, script: &str) -> Command {
    let script = script.replace("sudo systemctl", ": systemctl").replace("sudo ", "");
    let address = format!("--address 127.0.0.1:{}", machine.port);
    let script = ["conclave-1", "conclave-2", "drill"].iter().fold(script, |script, host| {
        script.replace(&format!("--address {host}.example.com"), &address)
    });
    let functions = format!("conclaved() {{ command conclaved \"$@\" --dir \"{DIRECTORY}\"; }}");
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().env("PATH", format!("{}:/bin:/usr/bin", built("").display()));
    shell.env("HOME", machine.home.path()).current_dir(&machine.home);
    drop_privileges(shell.args(["-ec", &format!("{functions}\n{script}")]));
    shell
}

/// Runs a block with `conclaved setup`, and returns its report.
fn set_up(machine: &Machine, block: &str) -> serde_json::Value {
    let script = block.replace("conclaved setup", "conclaved setup --format json");
    run(&mut shell(machine, &script)).parse().unwrap()
}

/// Accepts the invitation. Returns the output, which has the second administrator's link.
fn log_in(machine: &Machine, report: &serde_json::Value) -> String {
    machine.wait_until_ready();
    let login = example("sh", "conclave login 'LINK'").replace("LINK", text(&report["link"]));
    run(shell(machine, &login).stdin(input("correct horse battery\n")))
}

#[test]
#[ignore = "needs moto"]
fn the_production_page_gives_three_nodes_with_off_site_backups_and_a_drill() {
    let machines = [(); 3].map(|()| Machine::new());
    let first = &machines[0];
    let moto = Moto::start(first.home.path());
    moto.call("s3", "create_bucket", r#"{"Bucket": "example-backups"}"#);
    let start = |machine: &Machine| {
        let mut server = Command::new(built("conclaved"));
        server.args(["server", "--config"]).arg(machine.path("")).env_clear();
        server.env("AWS_ACCESS_KEY_ID", &moto.access_key).env("CONCLAVE_CLOUD_METADATA", "off");
        server.env("AWS_SECRET_ACCESS_KEY", &moto.secret_key);
        Service::start(drop_privileges(&mut server), machine.port, &machine.home.path().join("log"))
    };
    let report = set_up(first, &example("sh", "setup --address conclave-1"));
    let mut running = vec![start(first)];
    first.accept(log_in(first, &report).lines().last().unwrap());
    for machine in &machines[1..] {
        let line = run(&mut shell(first, &example("sh", "add-node")));
        let code = line.split('\'').nth(1).unwrap();
        set_up(machine, &example("sh", "--join").replace("CODE", code));
        running.push(start(machine));
    }
    let token = run(&mut first.conclave("print token"));
    let admin = first.api().with_token(token.trim());
    wait_for_members(&admin, 3, 0);
    run(&mut shell(first, &example("sh", "operator members")));

    let id = admin.get("sys/seal-status")["cluster_id"].take();
    let endpoint = format!("aws_s3_endpoint = {:?}\naws_s3_bucket", moto.endpoint);
    let blocks = example("hcl", "aws-s3").replace("aws_s3_bucket", &endpoint);
    for machine in &machines {
        fs::write(machine.path("site.hcl"), blocks.replace("CLUSTER_ID", text(&id))).unwrap();
        // The CA of nodes with IP addresses may certify only private domains.
        let listener = example("hcl", "tls_auto_names").replace("example.com", "internal");
        machine.edit_config("tls_auto = true", &listener);
        run(&mut machine.verify());
        drop(running.remove(0));
        running.push(start(machine));
        machine.api().retrying(&[474, 503]).wait_for_status("sys/health?standbyok=true", 200);
    }
    let status = "sys/storage/raft/snapshot-auto/status/offsite";
    admin.retrying(&[503]).wait_for(status, |it| it["data"]["size_bytes"].as_u64() > Some(0));
    run(&mut shell(first, &example("sh", status)));

    rehearse_a_restore(first, &moto, token.trim());

    fs::copy(first.path("seal.key"), first.home.path().join("seal.key")).unwrap();
    let doctor = shell(first, &example("sh", "conclave doctor")).output().unwrap();
    assert!(String::from_utf8_lossy(&doctor.stdout).contains("no_offsite_backup"), "{doctor:?}");
    // A bucket on loopback is not off-site.
    admin.retrying(&[503]).wait_for("sys/problems", |list| {
        let problems = list["data"]["problems"].as_array().unwrap();
        problems.iter().map(|problem| text(&problem["id"])).eq(["no_offsite_backup"])
    });
}

fn rehearse_a_restore(first: &Machine, moto: &Moto, token: &str) {
    let drill = Machine::new();
    let listing = moto.call("s3", "list_objects_v2", r#"{"Bucket": "example-backups"}"#);
    let key = listing.parse::<serde_json::Value>().unwrap()["Contents"][0]["Key"].take();
    let file = drill.home.path().join("backup.snap");
    let download = serde_json::json!({"Bucket": "example-backups", "Key": key, "Filename": file});
    moto.call("s3", "download_file", &download.to_string());
    fs::create_dir(drill.path("")).unwrap();
    fs::copy(first.path("seal.key"), drill.path("seal.key")).unwrap();
    let report = set_up(&drill, &example("sh", "--address drill").replace("install -m", ": -m"));
    let _drill = drill.start();
    log_in(&drill, &report);
    run(&mut shell(&drill, &example("sh", "-drill")));
    let mut read = drill.conclave("kv get -tls-skip-verify -field=value secret/canary");
    read.env("CONCLAVE_ADDR", drill.api().address).env("CONCLAVE_TOKEN", token);
    conclave_testkit::wait_until("the canary", || read.output().unwrap().stdout == b"hello");
}
