//! Compares Conclave with real Vault, and runs Terraform's Vault provider against it.
//!
//! Each file in `scripts/` is a list of requests that both servers receive; `script.rs` describes the
//! format. To run one script, set `DIFFERENTIAL_SCRIPT` to its name. `round_trip` generates its
//! requests from the OpenAPI documents. `audit` compares the audit records of the scripts, and
//! `metrics` the exported series. `monitoring` has what collectors, probes and log parsers rely on.

mod audit;
mod commands;
mod compare;
mod known;
mod metrics;
mod monitoring;
mod round_trip;
mod script;
mod server;
mod terraform;

use std::path::Path;

use anyhow::{Context, ensure};

use script::{Session, Step};
use server::Server;

#[test]
#[ignore = "needs vault"]
fn scripts_get_the_same_responses_from_vault_and_conclave() -> anyhow::Result<()> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let manual = std::fs::read_to_string(here.join("../../docs/vault/compatibility.md"))?;
    let only = std::env::var_os("DIFFERENTIAL_SCRIPT");
    let mut files = Vec::new();
    for entry in std::fs::read_dir(here.join("tests/e2e/differential/scripts"))? {
        files.push(entry?.path());
    }
    files.retain(|file| only.is_none() || file.file_stem() == only.as_deref());
    files.sort();
    ensure!(!files.is_empty(), "no script has that name");

    let servers = Server::pair(&[])?;
    let (mut faults, mut logs) = (Vec::new(), audit::Logs::enable(&servers)?);
    for file in files {
        let name = file.file_name().unwrap_or_default().display().to_string();
        let steps = script::parse(&std::fs::read_to_string(&file)?).context(name.clone())?;
        let mut sessions = servers.each_ref().map(Session::new);
        for step in steps {
            let found = run(&step, &mut sessions, &manual);
            logs.compare(&step)?;
            for fault in found.unwrap_or_else(|error| vec![format!("{error:#}")]) {
                faults
                    .push(format!("{name}:{}: {} {}: {fault}", step.line, step.method, step.path));
            }
        }
    }
    faults.extend(known::faults("audit", &logs.differences, only.is_none())?);
    ensure!(faults.is_empty(), "{} differences:\n{}", faults.len(), faults.join("\n"));
    Ok(())
}

/// Sends one request to both servers and returns what is wrong with the responses.
fn run(step: &Step, sessions: &mut [Session<'_>; 2], manual: &str) -> anyhow::Result<Vec<String>> {
    let [vault, conclave] = sessions.each_mut().map(|session| session.send(step));
    let (vault, conclave) = (vault.context("Vault")?, conclave.context("Conclave")?);
    ensure!(vault.status == step.status, "Vault returned {} {}", vault.status, vault.body);
    let Some((status, heading)) = &step.differs else {
        return Ok(compare::differences(step, &vault, &conclave));
    };
    ensure!(manual.contains(&format!("**{heading}")), "the manual does not list {heading:?}");
    ensure!(conclave.status == *status, "Conclave returned {} {}", conclave.status, conclave.body);
    let body = conclave.body.to_string();
    ensure!(step.says.iter().all(|text| body.contains(text)), "Conclave returned {body}");
    ensure!(!compare::differences(step, &vault, &conclave).is_empty(), "it no longer differs");
    Ok(Vec::new())
}
