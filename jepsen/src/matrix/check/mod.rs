//! Decides whether a history is valid, and whether it proves anything.

pub(super) mod repair;
mod staleness;
mod watch;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, anyhow, bail, ensure};
use serde_json::json;

use super::history::{self, Event, FAULT_EFFECT, UNEXPECTED, successes};
use super::workload::Workload;

/// Returns an error that describes the first violation in a history file.
pub(super) fn history(workload: Workload, path: &Path) -> anyhow::Result<()> {
    let events = history::read(path)?;
    let model = match workload {
        Workload::Register | Workload::Transactions | Workload::Watch => Some("kv"),
        Workload::Revocation | Workload::SingleUse | Workload::Leases | Workload::Certificates => {
            Some("credential")
        }
        Workload::Transit => Some("transit"),
        Workload::BoundedStaleness | Workload::Repair => None,
    };
    if let Some(model) = model {
        run(Command::new(porcupine()?).arg(model).arg(path))?;
    }
    for Event { f, time, error, .. } in &events {
        if let Some(error) = error.as_ref().filter(|error| error.starts_with(UNEXPECTED)) {
            bail!("{f} at time {time}: {error}");
        }
    }
    match workload {
        Workload::Watch => watch::check(&events),
        Workload::Leases => no_users_remain(&events),
        Workload::BoundedStaleness => staleness::check(&events),
        Workload::Repair => repair::check(&events),
        _ => Ok(()),
    }
}

/// Why a valid history does not count as a pass.
pub(super) fn void_reason(workload: Workload, events: &[Event]) -> Option<String> {
    if !events.iter().any(|event| event.f == FAULT_EFFECT) {
        return Some("no fault had an observed effect".into());
    }
    let is_local = |read: &Event| read.value["age_ms"].is_u64();
    if workload == Workload::BoundedStaleness && !successes(events, "read").any(is_local) {
        return Some("no read was local".into());
    }
    missing_operation(workload, events).map(|f| format!("no {f} succeeded"))
}

/// An operation of the workload that has never succeeded.
pub(super) fn missing_operation(workload: Workload, events: &[Event]) -> Option<&'static str> {
    let is_missing = |f: &&str| successes(events, f).all(|event| event.value["conflict"] == true);
    workload.operations().iter().copied().find(is_missing)
}

/// Builds the Go program in `jepsen/porcupine` once, and returns its path.
pub(super) fn porcupine() -> anyhow::Result<&'static Path> {
    static PROGRAM: OnceLock<anyhow::Result<PathBuf>> = OnceLock::new();
    let built = PROGRAM.get_or_init(|| {
        let _lock = crate::report::lock("porcupine")?;
        let program = crate::report::directory()?.join("porcupine");
        let mut go = conclave_testkit::plugins::go("build");
        go.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/porcupine"));
        run(go.args(["-buildvcs=false", "-o"]).arg(&program))?;
        Ok(program)
    });
    built.as_deref().map_err(|error| anyhow!("cannot build jepsen/porcupine: {error:#}"))
}

fn no_users_remain(events: &[Event]) -> anyhow::Result<()> {
    let list = successes(events, "list-users").last().context("the final user list is missing")?;
    let users = &list.value["users"];
    ensure!(*users == json!([]), "database users outlived their leases: {users}");
    Ok(())
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

#[cfg(test)]
mod tests;
