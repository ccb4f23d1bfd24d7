//! Nomad runs the manual's jobs, which log in with their workload identity.
//!
//! The `exec` driver needs root and the host's cgroups, so the tasks use `raw_exec`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use conclave_e2e::run;
use conclave_testkit::{Service, program, wait_for, wait_until};

use super::{Machine, PASSWORD};
use crate::deploy::manual;

#[test]
#[ignore = "compatibility: needs nomad"]
fn only_the_bound_job_gets_its_secret() {
    let program = program("nomad");
    Machine::run(|machine| {
        let [with_run, agent, with_template] = manual::blocks(PAGE, "hcl").try_into().unwrap();
        let nomad = |arguments: &str| {
            let mut command = machine.command(&program);
            command.env("NOMAD_ADDR", "https://nomad.example.com:4646");
            command.env("NOMAD_CACERT", "nomad-ca.crt").args(arguments.split(' '));
            command
        };
        machine.write("config/agent.hcl", include_str!("nomad.hcl"));
        machine.write("config/vault.hcl", &agent);
        run(&mut nomad("tls ca create"));
        run(&mut nomad("tls cert create -server -additional-dnsname=nomad.example.com"));
        fs::copy(machine.path("nomad-agent-ca.pem"), machine.path("nomad-ca.crt")).unwrap();
        let mut agent = nomad("agent -config=config -data-dir");
        let _agent = Service::start(agent.arg(machine.path("nomad")), 4646, &machine.path("log"));
        let prints = |arguments: &str, text: &str| {
            String::from_utf8_lossy(&nomad(arguments).output().unwrap().stdout).contains(text)
        };
        wait_until("Nomad's client", || prints("node status", "ready"));

        machine.set_password("web", PASSWORD);
        machine.administer(&["-sh", "sh"].map(|kind| manual::blocks(PAGE, kind).concat()).concat());
        let (application, received) = (machine.path("web"), machine.path("web.out"));
        fs::write(&application, APPLICATION).unwrap();
        fs::set_permissions(&application, fs::Permissions::from_mode(0o755)).unwrap();
        let submit = |job: &str| {
            let job = job.replace("/usr/local/bin/web", application.to_str().unwrap());
            machine.write("job.hcl", &job.replace(r#""exec""#, r#""raw_exec""#));
            run(&mut nomad("job run -detach job.hcl"));
        };

        for job in [&with_run, &with_template] {
            submit(job);
            assert_eq!(wait_for("the task", || fs::read_to_string(&received).ok()), PASSWORD);
            fs::remove_file(&received).unwrap();
        }
        submit(&with_run.replace(r#"job "web""#, r#"job "other""#));
        wait_until("a refused login", || prints("alloc logs -stderr -job other", "nomad_job_id"));
        assert!(!received.exists());
    });
}

const PAGE: &str = "use/orchestrators#Nomad";

/// Writes its password to `web.out`, and keeps running.
const APPLICATION: &str = r#"#!/bin/sh
printf %s "$PASSWORD" >"$0.new" && mv "$0.new" "$0.out" && exec sleep infinity
"#;
