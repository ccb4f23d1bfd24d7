//! Runs shell commands with Vault's CLI against Vault, and with ours, as `vault`, against Conclave.
//!
//! The files form one session, which starts with an uninitialized server. Their lines are:
//!
//! ```text
//! $ COMMAND                  succeeds with Vault
//! ! COMMAND                  fails with Vault
//! differs REGEX -- REASON    accepts differences of the last command, or before any, of all
//! mask REGEX                 hides a value that changes from run to run, or only its first group
//! ```
//!
//! A `differs` line that matches no difference fails the test.

mod output;

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use anyhow::{Context, bail, ensure};
use conclave_testkit::{Node, built, free_ports, program};
use regex::Regex;
use serde_json::json;

const FILES: [&str; 7] = ["common", "init", "mounts", "secrets", "access", "startup", "operator"];

#[derive(Default)]
struct Session {
    /// Each command, and whether it succeeds with Vault.
    commands: Vec<(String, bool)>,
    exceptions: Vec<Exception>,
    masks: Vec<Regex>,
}

struct Exception {
    /// The index of its command; `None` for every command.
    command: Option<usize>,
    pattern: Regex,
    is_used: bool,
}

#[test]
#[ignore = "needs vault"]
fn commands_have_the_same_output_and_exit_codes() -> anyhow::Result<()> {
    let mut session = Session::default();
    let here = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/differential/commands");
    for name in FILES {
        for line in fs::read_to_string(here.join(format!("{name}.txt")))?.lines() {
            session.parse(line).with_context(|| format!("{name}.txt: {line}"))?;
        }
    }
    let (real, ours) = (program("vault"), built("conclave"));
    let (conclave, vault) = std::thread::scope(|scope| {
        let vault = scope.spawn(|| session.run(&real, &real));
        (session.run(&ours, &real), vault.join().expect("Vault starts"))
    });
    let faults = session.faults(&vault?, &conclave?);
    ensure!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
    Ok(())
}

impl Session {
    fn parse(&mut self, line: &str) -> anyhow::Result<()> {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("" | "#", _) => {}
            (sign @ ("$" | "!"), command) => self.commands.push((command.into(), sign == "$")),
            ("mask", pattern) => self.masks.push(Regex::new(pattern)?),
            ("differs", rest) => self.exceptions.push(Exception {
                command: self.commands.len().checked_sub(1),
                pattern: Regex::new(rest.split_once(" -- ").context("no reason is given")?.0)?,
                is_used: false,
            }),
            _ => bail!("unknown directive"),
        }
        Ok(())
    }

    /// Starts a server and runs every command, both with `cli` under the name `vault`.
    fn run(&self, cli: &Path, real_vault: &Path) -> anyhow::Result<Vec<Output>> {
        let directory = tempfile::tempdir()?;
        let home = directory.path();
        std::os::unix::fs::symlink(cli, home.join("vault"))?;
        fs::create_dir(home.join("data"))?;
        let mut node = Node::new(&home.join("vault"), home, "one")?;
        node.configure(&json!({
            "api_addr": node.api.address,
            "cluster_addr": format!("https://{}", node.cluster_address),
            "cluster_name": "test",
            "disable_mlock": true,
            "log_format": "json",
            "storage": {"raft": {"performance_multiplier": 1}},
        }))?;
        let environment = [
            ("CHECKPOINT_DISABLE", "1".to_owned()),
            ("FREE_PORT", free_ports(2)?.to_string()),
            ("HOME", home.display().to_string()),
            ("PATH", format!("{}:/usr/bin:/bin", home.display())),
            ("REAL_VAULT", real_vault.display().to_string()),
            ("VAULT_ADDR", node.api.address.clone()),
            ("VAULT_MAX_RETRIES", "0".to_owned()),
        ];
        node.spawn(node.command().env_clear().envs(environment.clone()).current_dir(home))?;
        node.wait_for_log("==> Vault server started!");
        let run = |(line, _): &(String, bool)| {
            let mut shell = Command::new("sh");
            shell.args(["-c", line]).env_clear().envs(environment.clone());
            Ok(shell.current_dir(home).stdin(Stdio::null()).output()?)
        };
        self.commands.iter().map(run).collect()
    }

    fn faults(mut self, vault: &[Output], conclave: &[Output]) -> Vec<String> {
        let mut faults = Vec::new();
        for (index, (line, succeeds)) in self.commands.iter().enumerate() {
            let mut found = output::differences(&vault[index], &conclave[index], &self.masks);
            for exception in &mut self.exceptions {
                if exception.command.is_none_or(|command| command == index) {
                    let count = found.len();
                    found.retain(|difference| !exception.pattern.is_match(difference));
                    exception.is_used |= found.len() < count;
                }
            }
            if vault[index].status.success() != *succeeds {
                found.push(format!("Vault's result is unexpected: {:?}", vault[index]));
            }
            if !found.is_empty() {
                faults.push(format!("{line}\n  {}", found.join("\n  ")));
            }
        }
        for Exception { command, pattern, .. } in self.exceptions.iter().filter(|it| !it.is_used) {
            let line = command.map_or("every command", |index| &self.commands[index].0);
            faults.push(format!("{line}\n  no longer differs in {pattern}"));
        }
        faults
    }
}
