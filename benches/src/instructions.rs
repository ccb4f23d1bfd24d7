//! Counts the server's instructions per request with Callgrind, and compares them with recorded
//! counts. Unlike a rate, a count hardly depends on the machine.
//!
//! One client calls one node, with TLS and a file audit device, so that no count depends on how
//! requests are batched. A count covers all threads, with the background work that the requests
//! cause, less what the node spends when idle. It leaves out snapshots, replication and the OS
//! kernel. Valgrind hides the CPU's SHA instructions, so hashing counts for more than it costs.

use std::collections::BTreeMap;
use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use conclave_testkit::{Cluster, Node, program};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};
use serde_json::json;

use crate::cluster::STATIC_SEAL;
use crate::http::{Connection, HttpClient};
use crate::load::{self, FILL_CLIENTS, Worker};
use crate::runtime::{now, sleep};
use crate::{logins, pki, programs, token};

/// `conclave-benches instructions`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// A release build of `conclaved` [default: the one beside this program]
    #[arg(long, value_name = "PATH")]
    server: Option<PathBuf>,
    /// The recorded counts.
    #[arg(long, value_name = "FILE", default_value = "benches/instructions.json")]
    counts: PathBuf,
    /// Replace the recorded counts of this CPU architecture.
    #[arg(long)]
    record: bool,
    /// Keep a profile of each operation in this directory, for `callgrind_annotate`.
    #[arg(long, value_name = "DIRECTORY")]
    profiles: Option<PathBuf>,
}

/// Instructions per request, by operation.
type Counts = BTreeMap<String, u64>;

/// Measures the counts, and then records or checks them.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let file = &arguments.counts;
    let text = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let mut recorded: BTreeMap<String, Counts> = serde_json::from_slice(&text)?;
    let server = arguments.server.map_or_else(programs::conclaved, Ok)?;
    let measured = measure(&server, arguments.profiles.as_deref()).await?;
    if arguments.record {
        recorded.insert(ARCH.to_owned(), measured.clone());
        fs::write(file, serde_json::to_string_pretty(&recorded)? + "\n")?;
    }
    compare(&measured, &recorded.remove(ARCH).unwrap_or_default())
}

fn compare(measured: &Counts, recorded: &Counts) -> anyhow::Result<()> {
    println!("| operation | instructions | recorded | change |\n|---|---|---|---|");
    let mut risen = Vec::new();
    for (name, &count) in measured {
        let missing = || format!("no count is recorded for {name:?} on {ARCH}; use --record");
        let before = *recorded.get(name).with_context(missing)?;
        let percent = (count as f64 / before as f64 - 1.0) * 100.0;
        println!("| {name} | {count} | {before} | {percent:+.1}% |");
        if count * 100 >= before * (100 + RISE_PERCENT) {
            risen.push(name);
        }
    }
    ensure!(
        risen.is_empty(),
        "{risen:?} rose by {RISE_PERCENT}% or more; find the cause with --profiles, or accept it \
         with --record"
    );
    Ok(())
}

async fn measure(server: &Path, profiles: Option<&Path>) -> anyhow::Result<Counts> {
    let directory = tempfile::tempdir()?;
    let flags = [["--nodes", "1"], STATIC_SEAL].concat();
    let mut cluster = Cluster::launch(Command::new(server), &flags, directory.path())?;
    let root = HttpClient::new(&cluster.api())?;
    let app = root.with_token(&token::create(&root.api, "secret/data/apps/+/settings")?);
    logins::prepare(&root.api);
    pki::prepare(&root.api);
    let secret = json!({"data": {"payload": "x".repeat(300)}}).to_string();
    let fill = |connection| Requests { connection, path: FULL, body: secret.clone().into() };
    load::run_once_each(app.workers(FILL_CLIENTS, fill).await?, VERSIONS * REQUESTS).await?;
    cluster.stop()?;
    let mut callgrind = Callgrind::start(cluster.nodes.remove(0)).await?;

    let (anonymous, login) = (root.with_token(""), logins::approle_body().to_string());
    let mut counts = Counts::new();
    for (name, client, path, body) in [
        ("write", &app, NEW, secret.as_str()),
        ("read", &app, NEW, ""),
        ("write of an eleventh version", &app, FULL, &secret),
        ("login", &anonymous, logins::APPROLE, &login),
        ("certificate", &root, pki::STORED, pki::REQUEST),
        ("unstored certificate", &root, pki::UNSTORED, pki::REQUEST),
    ] {
        let (connection, body) = (client.connect().await?, body.to_owned().into());
        let count = callgrind.count(Requests { connection, path, body }).await?;
        counts.insert(name.to_owned(), count);
        if let Some(profiles) = profiles {
            fs::create_dir_all(profiles)?;
            fs::copy(callgrind.profile(), profiles.join(name.replace(' ', "-")))?;
        }
    }
    Ok(counts)
}

/// Requests of one kind. One without a body is a read.
struct Requests {
    connection: Connection,
    /// A plus sign stands for the request's number.
    path: &'static str,
    body: Bytes,
}

impl Worker for Requests {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        let method = if self.body.is_empty() { "GET" } else { "PUT" };
        let path = self.path.replace('+', &(index % REQUESTS).to_string());
        self.connection.ok(method, &path, self.body.clone()).await.map(drop)
    }
}

/// A node that runs under Callgrind.
struct Callgrind {
    node: Node,
    dumps: usize,
    dumped: Instant,
    idle_per_second: f64,
}

impl Callgrind {
    async fn start(mut node: Node) -> anyhow::Result<Self> {
        node.configure(&json!({
            "audit": {"file": {"bench": {"options": {"file_path": "audit.log"}}}},
            // Timers cost instructions by the second, so they should fire rarely.
            "storage": {"raft": {
                "performance_multiplier": 5,
                "scrub_mib_per_s": 0,
                "snapshot_entries": 100_000_000,
            }},
        }))?;
        let directory = node.directory().display();
        let mut valgrind = vec![program("valgrind").to_string_lossy().into_owned()];
        valgrind.extend(["--tool=callgrind", "--instr-atstart=no"].map(String::from));
        valgrind.extend(TOGGLES.as_flattened().iter().map(|it| format!("--toggle-collect={it}")));
        valgrind.extend([
            "--collect-atstart=yes".to_owned(),
            format!("--vgdb-prefix={directory}/vgdb"),
            format!("--callgrind-out-file={directory}/profile"),
        ]);
        let mut command = node.command_under(&valgrind);
        // By default, jemalloc trims its thread caches by the clock.
        command.env("_RJEM_MALLOC_CONF", "tcache_gc_incr_bytes:1073741824");
        disable_auxv_query()?;
        node.spawn(&mut command)?;
        node.wait_until_listening();
        node.wait_until_active();
        let mut callgrind = Self { node, dumps: 0, dumped: now(), idle_per_second: 0.0 };
        callgrind.send("instrumentation on")?;
        // A node's first seconds are not idle.
        callgrind.settle().await?;
        let (instructions, seconds) = callgrind.settle().await?;
        Ok(Self { idle_per_second: instructions / seconds, ..callgrind })
    }

    /// The instructions per request.
    async fn count(&mut self, requests: Requests) -> anyhow::Result<u64> {
        load::run_once_each(vec![requests], REQUESTS).await?;
        let (instructions, seconds) = self.settle().await?;
        Ok(((instructions - seconds * self.idle_per_second) / REQUESTS as f64) as u64)
    }

    /// Waits for background work, and writes the profile of everything since the previous call.
    /// Returns its instructions and seconds.
    async fn settle(&mut self) -> anyhow::Result<(f64, f64)> {
        sleep(BACKGROUND_DELAY_MAX).await;
        self.send("dump")?;
        self.dumps += 1;
        let seconds = std::mem::replace(&mut self.dumped, now()).elapsed().as_secs_f64();
        let text = fs::read_to_string(self.profile())?;
        let total = text.lines().find_map(|line| line.strip_prefix("totals: "));
        Ok((total.context("a profile has no total")?.parse()?, seconds))
    }

    fn profile(&self) -> PathBuf {
        self.node.directory().join(format!("profile.{}", self.dumps))
    }

    fn send(&self, command: &str) -> anyhow::Result<()> {
        let directory = self.node.directory();
        // The server forbids `ptrace`, so wait until Valgrind polls for the command.
        let output = Command::new(program("vgdb"))
            .arg(format!("--vgdb-prefix={}/vgdb", directory.display()))
            .args([&format!("--pid={}", self.node.pid), "--max-invoke-ms=0", command])
            .output()?;
        ensure!(output.status.success(), "vgdb: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }
}

/// Makes `prctl(PR_GET_AUXV)` fail in this process and its children, as it does before Linux 6.4.
/// Valgrind unmaps the vDSO but does not emulate this call, so a server of 0.2.0 would read
/// unmapped memory. Later ones get the vector from libc.
fn disable_auxv_query() -> anyhow::Result<()> {
    let query = SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, PR_GET_AUXV)?;
    let rules = [(libc::SYS_prctl, vec![SeccompRule::new(vec![query])?])].into();
    let failure = SeccompAction::Errno(libc::EINVAL.unsigned_abs());
    let filter = SeccompFilter::new(rules, SeccompAction::Allow, failure, ARCH.try_into()?)?;
    Ok(seccompiler::apply_filter_all_threads(&BpfProgram::try_from(filter)?)?)
}

/// Counting pauses in the tasks that run by the clock, and resumes in the one that sends and compacts
/// the access history. The second name of each is that in builds with Rust's legacy symbol names.
const TOGGLES: [[&str; 2]; 4] = [
    [
        "<conclave_runtime::base::Base>::spawn_periodic::<*>::{closure#0}",
        "conclave_runtime::base::Base::spawn_periodic::{{closure}}",
    ],
    [
        "conclave_runtime::housekeeping::leases::spawn::{closure#0}",
        "conclave_runtime::housekeeping::leases::spawn::{{closure}}",
    ],
    [
        "conclave_runtime::housekeeping::scans::spawn::{closure#0}",
        "conclave_runtime::housekeeping::scans::spawn::{{closure}}",
    ],
    [
        "<conclave_runtime::history::HistoryWriter>::run_while_unsealed::{closure#0}",
        "conclave_runtime::history::HistoryWriter::run_while_unsealed::{{closure}}",
    ],
];
const PR_GET_AUXV: u64 = 0x4155_5856;
const NEW: &str = "secret/data/apps/new-+/settings";
/// Secrets that have as many versions as are kept.
const FULL: &str = "secret/data/apps/full-+/settings";
const VERSIONS: usize = 10;
const REQUESTS: usize = 1500;
/// Covers the access history's next batch, and the flush of the state after it.
const BACKGROUND_DELAY_MAX: Duration = Duration::from_secs(13);
const RISE_PERCENT: u64 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rise_of_a_tenth_or_a_missing_record_fails() {
        let read = |count| Counts::from([("read".to_owned(), count)]);
        for (count, passes) in [(500, true), (1099, true), (1100, false)] {
            assert_eq!(compare(&read(count), &read(1000)).is_ok(), passes, "{count}");
        }
        assert!(compare(&read(1), &Counts::new()).is_err());
    }
}
