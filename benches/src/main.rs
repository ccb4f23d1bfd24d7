//! The load driver. It starts a three-node cluster, drives it closed-loop, and prints throughput,
//! latency and the CPU seconds all nodes spent on 1,000 operations, beside the disk's own floor in
//! the same run. Absolute figures belong to the machine; compare ratios.
//!
//! `big-state` watches the nodes' memory while a large state is moved about, and `plot` draws what
//! it and the fault tests measured.

mod agent;
mod big_state;
mod cluster;
mod disk_baseline;
mod engines;
mod etcd;
mod failover;
mod http;
mod kv;
mod leases;
mod load;
mod logins;
mod memory;
mod metrics;
mod noisy_tenant;
mod openbao;
mod pki;
mod plot;
mod procfs;
mod programs;
mod provider_login;
mod replica;
mod rounds;
mod runtime;
mod sdk;
mod tls_files;
mod token;
mod versions;
mod watch;

use clap::{Parser, Subcommand};

use cluster::{Cluster, Tuning};
use etcd::Etcd;
use rounds::{Estimate, Goal, Schedule, Side, Turns};
use sdk::Operation;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Measures linearizable reads and durable writes over gRPC, with a service token, a policy of 20 rules and an
/// audit log in a file.
#[derive(Parser)]
#[command(name = "conclave-benches", version, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    load: LoadArguments,
}

#[derive(Subcommand)]
enum Command {
    /// The agent's time to its first render and its memory, beside `vault agent`.
    Agent(agent::Arguments),
    /// AWS IAM logins against a loopback STS.
    AwsLogin(provider_login::Arguments),
    /// LDAP logins against OpenLDAP.
    LdapLogin(provider_login::Arguments),
    /// Memory use and write pauses during snapshots of a large state, under a memory limit.
    BigState(big_state::Arguments),
    /// Transit, JWT login and PostgreSQL credentials.
    Engines(engines::Arguments),
    /// How long writes fail after the leader is killed.
    FailOver(failover::Arguments),
    /// KV over HTTP with a service token, a policy of 20 rules and an audit log in a file.
    Kv(kv::Arguments),
    /// Issuing leases, mass expiry, memory per lease, and failover with many leases.
    Leases(leases::Arguments),
    /// AppRole logins, token creation and password logins, over HTTP with a file audit log.
    Logins(logins::Arguments),
    /// The leader's memory use per secret and per token.
    Memory(memory::Arguments),
    /// One tenant's read latency while another sends the costliest requests that it may.
    NoisyTenant(noisy_tenant::Arguments),
    /// Issuing P-256 certificates, stored and unstored.
    Pki(pki::Arguments),
    /// Issuing, failover and memory with many stored and revoked certificates.
    PkiLarge(pki::LargeArguments),
    /// Plot the measured memory use and failover times.
    Plot(plot::Arguments),
    /// Time from the start of a new read replica until it serves every secret.
    Replica(replica::Arguments),
    /// Watch latency beside etcd, the time to the agent's rendered file, and the cost of many watchers.
    Watch(watch::Arguments),
}

#[derive(clap::Args)]
struct LoadArguments {
    #[command(flatten)]
    schedule: Schedule,
    #[command(flatten)]
    tuning: Tuning,
    /// Client counts. Each client has one request in flight.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 128])]
    clients: Vec<usize>,
    /// Number of stored secrets.
    #[arg(long, default_value_t = 100_000)]
    secrets: usize,
    /// Value size in bytes.
    #[arg(long, default_value_t = 300)]
    value_bytes: usize,
    /// Alternate with three etcd members (Debian's package `etcd-server`).
    #[arg(long)]
    etcd: bool,
    /// Alternate with three etcd members that require a token, for a user with 20 permissions.
    #[arg(long)]
    etcd_with_auth: bool,
    /// Skip the reads.
    #[arg(long)]
    only_writes: bool,
}

/// One thread asks, whoever answers: it has the same cores as the nodes, and two spend more on the same load.
#[tokio::main(worker_threads = 1)]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    match arguments.command {
        Some(Command::Agent(arguments)) => agent::run(arguments).await,
        Some(Command::AwsLogin(arguments)) => provider_login::aws(arguments).await,
        Some(Command::LdapLogin(arguments)) => provider_login::ldap(arguments).await,
        Some(Command::BigState(arguments)) => big_state::run(arguments).await,
        Some(Command::Engines(arguments)) => engines::run(arguments).await,
        Some(Command::FailOver(arguments)) => failover::run(arguments).await,
        Some(Command::Kv(arguments)) => kv::run(arguments).await,
        Some(Command::Leases(arguments)) => leases::run(arguments).await,
        Some(Command::Logins(arguments)) => logins::run(arguments).await,
        Some(Command::Memory(arguments)) => memory::run(arguments).await,
        Some(Command::NoisyTenant(arguments)) => noisy_tenant::run(arguments).await,
        Some(Command::Pki(arguments)) => pki::run(arguments).await,
        Some(Command::PkiLarge(arguments)) => pki::run_large(arguments).await,
        Some(Command::Plot(arguments)) => plot::run(&arguments),
        Some(Command::Replica(arguments)) => replica::run(arguments).await,
        Some(Command::Watch(arguments)) => Box::pin(watch::run(arguments)).await,
        None => measure_load(arguments.load).await,
    }
}

async fn measure_load(arguments: LoadArguments) -> anyhow::Result<()> {
    let LoadArguments { secrets, value_bytes, .. } = arguments;
    let span = arguments.schedule.span();
    let floor = disk_baseline::measure(span)?;
    println!("floor: one writer, 512 B overwritten in a preallocated file + fdatasync");
    println!(
        "       {:.0}/s, p50 {:.0} us, p99 {:.0} us\n",
        floor.per_second, floor.p50_us, floor.p99_us
    );

    let etcds = start_etcds(&arguments).await?;
    let cluster = Cluster::start_audited(arguments.tuning).await?;
    let bench = sdk::Bench::new(&cluster, secrets, value_bytes).await?;
    let mut turns = Turns::begin(&arguments.schedule);
    let operations = [
        (Operation::GetLeader, Some(etcd::Operation::Get)),
        (Operation::GetFollower, None),
        (Operation::Put, Some(etcd::Operation::Put)),
    ];
    let is_wanted = |operation| operation == Operation::Put || !arguments.only_writes;
    for (operation, of_etcd) in operations.into_iter().filter(|(ours, _)| is_wanted(*ours)) {
        let mut sides = vec![None];
        sides.extend(etcds.iter().filter_map(|etcd| Some((etcd, of_etcd?))).map(Some));
        for &clients in &arguments.clients {
            let run = async |side, span| match side {
                None => bench.run(operation, clients, span).await,
                Some((etcd, does)) => {
                    Etcd::run(etcd, does, clients, span, secrets, value_bytes).await
                }
            };
            let taken = turns.take(&sides, async |&side| {
                load::warmed_up(span, async |span| run(side, span).await).await
            });
            let figures = Box::pin(taken).await?;
            for (etcd, theirs) in etcds.iter().zip(&figures[1..]) {
                let (what, ratio, goal) = compare(operation, clients, &figures[0], theirs);
                turns.judge(&format!("{what}, to {}", etcd.name()), clients, ratio, goal);
            }
        }
    }
    let parts = cluster.write_parts().await?;
    println!(
        "\nWhere the time of one write goes (leader's own histograms, over the whole run):\n{parts}"
    );
    for etcd in etcds {
        etcd.stop().await?;
    }
    turns.end()?;
    bench.check_versions().await?;
    cluster.stop().await
}

/// Those that were asked for, filled.
async fn start_etcds(arguments: &LoadArguments) -> anyhow::Result<Vec<Etcd>> {
    let mut etcds = Vec::new();
    let wanted = [arguments.etcd.then_some(false), arguments.etcd_with_auth.then_some(true)];
    for has_auth in wanted.into_iter().flatten() {
        let mut etcd = Etcd::start().await?;
        etcd.fill(arguments.secrets, arguments.value_bytes).await?;
        if has_auth {
            etcd.enable_auth().await?;
        }
        etcds.push(etcd);
    }
    Ok(etcds)
}

/// What counts at this number of clients, its ratio, and what that is to be.
fn compare(
    operation: Operation,
    clients: usize,
    ours: &Side,
    theirs: &Side,
) -> (&'static str, Estimate, Goal) {
    let (p50, rate) =
        (ours.to(theirs, |turn| turn.p50_ms), ours.to(theirs, |turn| turn.per_second));
    match (operation, clients) {
        (Operation::Put, 1) => ("p50 of a put", p50, Goal::AtMost(0.8)),
        (Operation::Put, _) => ("puts/s", rate, Goal::AtLeast(1.5)),
        (_, 1) => ("p50 of a get", p50, Goal::AtMost(0.7)),
        (_, ..128) => ("gets/s", rate, Goal::AtLeast(2.5)),
        _ => ("gets/s", rate, Goal::AtLeast(3.0)),
    }
}
