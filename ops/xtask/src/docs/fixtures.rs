//! What a page's examples run against: a development cluster, or the fixtures that the page names.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use conclave_testkit::{
    Api, Cluster, Moto, Postgres, SoftHsm, drop_privileges, free_ports, program,
};

use super::isolated;
use super::page::{Example, Page};
use crate::{needs, step};

/// A name in a page's `fixtures:` comment.
#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(super) enum Fixture {
    /// The development cluster has three nodes instead of one.
    ThreeNodes,
    /// Empty machines instead of a cluster.
    Machines,
    /// A terminal instead of a cluster. The page sets up its own servers.
    Newcomer,
    /// A CI system's key and JWT.
    CiSystem,
    /// An emulator of AWS, to which the development cluster sends its requests.
    Moto,
    /// A database server.
    Postgres,
    /// sops and cosign.
    SigningTools,
    /// A PKCS#11 token, whose library the development cluster loads.
    Softhsm,
    /// Vault's program, and functions that start its servers.
    Vault,
}

/// A newcomer's servers use these ports, and the ones above them.
const NEWCOMER_PORTS: [&str; 3] = ["8200", "8210", "8220"];

const MACHINES: u16 = 6;
const VAULT_SERVERS: u16 = 3;

/// The running fixtures of one page.
pub(super) struct Session<'a> {
    /// What Bash runs before the examples.
    pub(super) script: String,
    programs: &'a Path,
    home: &'a Path,
    cluster: Option<Cluster>,
    moto: Option<Moto>,
    postgres: Option<Postgres>,
}

impl<'a> Session<'a> {
    /// Starts the page's fixtures, and puts their addresses into its examples.
    pub(super) fn start(
        page: &mut Page,
        programs: &'a Path,
        home: &'a Path,
    ) -> anyhow::Result<Self> {
        needs::programs(&["curl", "jq", "openssl"])?;
        let script = script("waiting")?;
        let mut session =
            Self { script, programs, home, cluster: None, moto: None, postgres: None };
        if page.fixtures.contains(&Fixture::Machines) {
            session.script += &machines(page)?;
        } else if page.fixtures.contains(&Fixture::Newcomer) {
            session.script += &newcomer(page)?;
        } else {
            session.start_cluster(page)?;
        }
        for fixture in &page.fixtures {
            let lines = session.add(*fixture)?;
            session.script += &lines;
        }
        Ok(session)
    }

    /// The shell. If it starts the servers itself, it has no privileges.
    pub(super) fn bash(&self) -> Command {
        let mut bash = isolated(Path::new("bash"), self.programs, self.home);
        if self.cluster.is_none() {
            drop_privileges(&mut bash);
        }
        bash
    }

    /// Fails if a node of the development cluster has panicked or exited.
    pub(super) fn check(&mut self) -> anyhow::Result<()> {
        if let Some(cluster) = &mut self.cluster {
            cluster.check()?;
        }
        Ok(())
    }

    fn start_cluster(&mut self, page: &Page) -> anyhow::Result<()> {
        let mut conclaved = isolated(&self.programs.join("conclaved"), self.programs, self.home);
        let mut config = String::new();
        if page.fixtures.contains(&Fixture::Softhsm) {
            needs::programs(&["softhsm2-util"])?;
            config = SoftHsm::create(self.home).block();
        }
        if page.fixtures.contains(&Fixture::Moto) {
            let moto = self.moto.insert(start_moto(self.home)?);
            conclaved.env("AWS_ENDPOINT_URL", &moto.endpoint);
            self.script += &format!("MOTO={}\n{}", moto.endpoint, script("moto")?);
        }
        let nodes = if page.fixtures.contains(&Fixture::ThreeNodes) { 3 } else { 1 };
        let cluster = step::cluster_with(conclaved, nodes, self.home, &config)?;

        let exports = exports(&cluster)? + "\n";
        if page.examples.iter().any(|example| example.commands.contains("$LEADER_PID")) {
            let is_leader = |pid| exports.contains(&format!("LEADER_PID={pid}\n"));
            let leader = cluster.nodes.iter().find(|node| is_leader(node.pid));
            leader.context("no leader")?.watchdog().expect_exit();
        }
        self.script += &exports;
        // The CLI prints a single field without a newline when its output is not a terminal.
        self.script += "conclave() { command conclave \"$@\" && echo; }\n";
        self.cluster = Some(cluster);
        Ok(())
    }

    /// Starts a fixture that only the shell uses, and returns its part of the script.
    fn add(&mut self, fixture: Fixture) -> anyhow::Result<String> {
        Ok(match fixture {
            Fixture::CiSystem => script("ci-system")?,
            Fixture::Postgres => {
                needs::programs(&["postgres"])?;
                let port = self.postgres.insert(Postgres::start()).port;
                let password = Postgres::PASSWORD;
                format!("export PGHOST=127.0.0.1 PGPORT={port} ADMIN_PASSWORD={password}\n")
                    + &provide("psql")?
            }
            Fixture::SigningTools => provide("sops")? + &provide("cosign")?,
            Fixture::Softhsm => format!("HSM_PIN={}\n", SoftHsm::PIN),
            Fixture::Vault => {
                let port = free_ports(2 * VAULT_SERVERS)?;
                format!("VAULT_PORT={port}\n{}{}", provide("vault")?, script("vault")?)
            }
            Fixture::Machines | Fixture::Moto | Fixture::Newcomer | Fixture::ThreeNodes => {
                String::new()
            }
        })
    }
}

fn script(name: &str) -> anyhow::Result<String> {
    let file = step::root().join(format!("ops/xtask/src/{name}.sh"));
    std::fs::read_to_string(&file).with_context(|| file.display().to_string())
}

/// The line with which Bash finds a program that is not on the `PATH`.
fn provide(name: &str) -> anyhow::Result<String> {
    needs::programs(&[name])?;
    Ok(format!("hash -p '{}' {name}\n", program(name).display()))
}

/// Starts Moto without its signature checks, so that a page can name any role.
fn start_moto(home: &Path) -> anyhow::Result<Moto> {
    let moto = Moto::start(home);
    // Moto loads a service at its first request, which on a busy machine outlasts a node's time limit.
    moto.call("secretsmanager", "list_secrets", "{}");
    moto.call("sts", "get_caller_identity", "{}");
    let (api, text) = (Api::new(&moto.endpoint, "", None), [("content-type", "text/plain")]);
    let response = api.send_raw("POST", "/moto-api/reset-auth", &text, b"inf")?;
    ensure!(response.is_success(), "Moto still checks signatures");
    Ok(moto)
}

fn newcomer(page: &mut Page) -> anyhow::Result<String> {
    needs::programs(&["expect", "npm"])?;
    // In two passes, because a new port may contain the digits of an old one.
    for port in NEWCOMER_PORTS {
        page.replace(port, &format!("<{port}>"));
    }
    for port in NEWCOMER_PORTS {
        page.replace(&format!("<{port}>"), &free_ports(2)?.to_string());
    }
    script("newcomer")
}

fn machines(page: &mut Page) -> anyhow::Result<String> {
    needs::programs(&["expect"])?;
    let first = free_ports(2 * (MACHINES + 1))?;
    for number in 1..=MACHINES {
        let (host, port) = (format!("conclave-{number}.example.com"), first + 2 * number);
        page.replace(&format!("{host}:8200"), &format!("127.0.0.1:{port}"));
        page.replace(&format!("--address {host}"), &format!("--address 127.0.0.1:{port}"));
        // Elsewhere, the host is the node's name, which setup derives from its address.
        page.replace(&host, &format!("127.0.0.1-{port}"));
    }
    for Example { commands, .. } in &mut page.examples {
        *commands = String::from_iter(commands.lines().map(|line| {
            let is_per_share =
                line.split_once(" # ").is_some_and(|it| it.1.starts_with("once per"));
            format!("{}{line}\n", if is_per_share { "per_share " } else { "" })
        }));
        if let Some(line) = commands.lines().next().and_then(|line| line.strip_prefix("# On ")) {
            let machines = line.replace(',', "").replace(" and ", " ");
            *commands = format!("for MACHINE in {machines}; do\n{commands}done; unset MACHINE\n");
        }
    }
    Ok(format!("PORT={first}\n{}", script("runbook")?))
}

/// The `export` lines that the cluster printed, and one that sets `LEADER_PID`.
fn exports(cluster: &Cluster) -> anyhow::Result<String> {
    let mut nodes = cluster.ready["nodes"].as_array().into_iter().flatten();
    let leader =
        nodes.find(|node| node["id"] == cluster.ready["leader_id"]).context("no leader")?;
    let output = cluster.output();
    let exports = Vec::from_iter(output.lines().filter(|line| line.trim().starts_with("export ")));
    ensure!(!exports.is_empty(), "the cluster printed no export lines:\n{output}");
    Ok(format!("{}\nLEADER_PID={}", exports.join("\n"), leader["pid"]))
}
