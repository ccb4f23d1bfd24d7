//! The benchmarks. Most of them start a three-node cluster, apply a closed-loop load, and print
//! throughput, latency and the nodes' CPU seconds per 1,000 operations. Absolute numbers depend on
//! the machine, so compare the ratios to other systems in the same run.
//!
//! `big-state` samples the nodes' memory while a large state is snapshotted and transferred. `plot`
//! draws those samples and the fault tests' failover times.

mod agent;
mod big_state;
mod doctor;
mod engines;
mod failover;
mod hsm;
mod import;
mod instructions;
mod kv;
mod leases;
mod logins;
mod memory;
mod noisy_tenant;
mod pki;
mod plot;
mod plugin;
mod provider_login;
mod regions;
mod removal;
mod replica;
mod restore;
mod rewrites;
mod scale;
mod sdk;
mod sync;
mod verify;
mod watch;
mod who_can;

mod cluster;
mod etcd;
mod openbao;
mod systems;
mod target;

mod disk_baseline;
mod http;
mod load;
mod rounds;
mod versions;

mod metrics;
mod procfs;
mod programs;
mod runtime;
mod tls_files;
mod token;

use clap::{Parser, Subcommand};

use cluster::{Cluster, Tuning};
use etcd::Etcd;
use rounds::{Estimate, Goal, Rounds, Schedule, Series};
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
    /// The duration of `conclave doctor` with 100,000 secrets, also after a failover and a restart.
    Doctor(doctor::Arguments),
    /// Transit, JWT login and PostgreSQL credentials.
    Engines(engines::Arguments),
    /// How long writes fail after the leader is killed.
    FailOver(failover::Arguments),
    /// Time and peak memory of importing a snapshot of a real Vault.
    Import(import::Arguments),
    /// Time and peak memory of checking the requests in a long audit log of Vault.
    Verify(verify::Arguments),
    /// Instructions per request under Valgrind, compared with the recorded counts.
    Instructions(instructions::Arguments),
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
    /// Issuing with a CA key on SoftHSM, beside SoftHSM alone.
    Hsm(hsm::Arguments),
    /// Issuing P-256 certificates, unstored, stored and leased.
    Pki(pki::Arguments),
    /// Issuing, failover and memory with many stored and revoked certificates.
    PkiLarge(pki::LargeArguments),
    /// Plot the measured memory use and failover times.
    Plot(plot::Arguments),
    /// Reads and writes through HashiCorp's KV plugin.
    Plugin(plugin::Arguments),
    /// Latency, lag, switchover and promotion with two regions.
    Regions(regions::Arguments),
    /// The removal of one of 5,000 people, with 100,000 secrets.
    Removal(removal::Arguments),
    /// Time from the start of a new read replica until it serves every secret.
    Replica(replica::Arguments),
    /// The time of a restore that keeps the state that it replaces, beside one that discards it.
    Restore(restore::Arguments),
    /// Disk use while 50 MiB of secrets are rewritten on small volumes.
    Rewrites(rewrites::Arguments),
    /// Requests, memory, disk, backup, join, restart and failover with millions of secrets.
    Scale(scale::Arguments),
    /// Memory and log entries with many synced secrets, and how soon a change arrives.
    Sync(sync::Arguments),
    /// Watch latency beside etcd, the time to the agent's rendered file, and the cost of many watchers.
    Watch(watch::Arguments),
    /// Access reviews of 20,000 entities and 2,000 policies.
    WhoCan(who_can::Arguments),
}

#[derive(clap::Args)]
struct LoadArguments {
    #[command(flatten)]
    schedule: Schedule,
    #[command(flatten)]
    tuning: Tuning,
    /// Client counts. Each client has one request in flight.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 128])]
    #[arg(value_parser = rounds::positive)]
    clients: Vec<usize>,
    /// Number of stored secrets.
    #[arg(long, default_value_t = 100_000, value_parser = rounds::positive)]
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

fn main() -> anyhow::Result<()> {
    conclave_plugin::enable();
    run()
}

/// The load runs on one worker thread: it shares its cores with the nodes, and two threads spend
/// more CPU on the same load. This function has its own thread, so the test kit's blocking calls do not
/// stall the load.
#[tokio::main(worker_threads = 1)]
async fn run() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    match arguments.command {
        Some(Command::Agent(arguments)) => agent::run(arguments).await,
        Some(Command::AwsLogin(arguments)) => provider_login::aws(arguments).await,
        Some(Command::LdapLogin(arguments)) => provider_login::ldap(arguments).await,
        Some(Command::BigState(arguments)) => big_state::run(arguments).await,
        Some(Command::Doctor(arguments)) => doctor::run(arguments).await,
        Some(Command::Engines(arguments)) => engines::run(arguments).await,
        Some(Command::FailOver(arguments)) => failover::run(arguments).await,
        Some(Command::Import(arguments)) => import::run(&arguments),
        Some(Command::Verify(arguments)) => verify::run(&arguments),
        Some(Command::Instructions(arguments)) => instructions::run(arguments).await,
        Some(Command::Kv(arguments)) => kv::run(arguments).await,
        Some(Command::Leases(arguments)) => leases::run(arguments).await,
        Some(Command::Logins(arguments)) => logins::run(arguments).await,
        Some(Command::Memory(arguments)) => memory::run(arguments).await,
        Some(Command::NoisyTenant(arguments)) => noisy_tenant::run(arguments).await,
        Some(Command::Hsm(arguments)) => hsm::run(arguments).await,
        Some(Command::Pki(arguments)) => pki::run(arguments).await,
        Some(Command::PkiLarge(arguments)) => pki::run_large(arguments).await,
        Some(Command::Plot(arguments)) => plot::run(&arguments),
        Some(Command::Plugin(arguments)) => plugin::run(arguments).await,
        Some(Command::Regions(arguments)) => regions::run(&arguments),
        Some(Command::Removal(arguments)) => removal::run(arguments).await,
        Some(Command::Replica(arguments)) => replica::run(arguments).await,
        Some(Command::Restore(arguments)) => restore::run(arguments).await,
        Some(Command::Rewrites(arguments)) => rewrites::run(arguments).await,
        Some(Command::Scale(arguments)) => scale::run(arguments).await,
        Some(Command::Sync(arguments)) => sync::run(arguments).await,
        Some(Command::Watch(arguments)) => Box::pin(watch::run(arguments)).await,
        Some(Command::WhoCan(arguments)) => who_can::run(arguments).await,
        None => measure_load(arguments.load).await,
    }
}

async fn measure_load(arguments: LoadArguments) -> anyhow::Result<()> {
    let LoadArguments { secrets, value_bytes, .. } = arguments;
    let duration = arguments.schedule.duration();
    let disk = disk_baseline::measure(duration)?;
    println!("disk: one writer, 512 B overwritten in a preallocated file + fdatasync");
    println!(
        "      {:.0}/s, p50 {:.0} us, p99 {:.0} us\n",
        disk.per_second, disk.p50_us, disk.p99_us
    );

    let etcds = start_etcds(&arguments).await?;
    let cluster = Cluster::start_audited(arguments.tuning)?;
    let bench = sdk::Bench::new(&cluster, secrets, value_bytes).await?;
    let mut rounds = Rounds::new(&arguments.schedule);
    let operations = [
        (Operation::GetLeader, Some(etcd::Operation::Get)),
        (Operation::GetFollower, None),
        (Operation::Put, Some(etcd::Operation::Put)),
    ];
    let is_wanted = |operation| operation == Operation::Put || !arguments.only_writes;
    for (operation, etcd_operation) in operations.into_iter().filter(|(ours, _)| is_wanted(*ours)) {
        let mut systems = vec![None];
        systems.extend(etcds.iter().filter_map(|etcd| Some((etcd, etcd_operation?))).map(Some));
        for &clients in &arguments.clients {
            let run = async |system, duration| match system {
                None => bench.run(operation, clients, duration).await,
                Some((etcd, operation)) => {
                    Etcd::run(etcd, operation, clients, duration, secrets, value_bytes).await
                }
            };
            let measured = rounds.alternate(&systems, async |&system| {
                load::with_warm_up(duration, async |duration| run(system, duration).await).await
            });
            let series = Box::pin(measured).await?;
            for (etcd, theirs) in etcds.iter().zip(&series[1..]) {
                let (what, ratio, goal) = compare(operation, clients, &series[0], theirs);
                rounds.add_ratio(&format!("{what}, to {}", etcd.name()), clients, ratio, goal);
            }
        }
    }
    let breakdown = cluster.write_latency_breakdown().await?;
    println!(
        "\nMean times per write, from the leader's histograms over the whole run:\n{breakdown}"
    );
    drop(etcds);
    rounds.finish()?;
    bench.check_versions().await?;
    cluster.stop()
}

/// Starts and fills the etcd clusters that the arguments select.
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

/// The name, ratio and goal of the metric that is compared at this number of clients.
fn compare(
    operation: Operation,
    clients: usize,
    ours: &Series,
    theirs: &Series,
) -> (&'static str, Estimate, Goal) {
    let p50 = ours.ratio_to(theirs, |round| round.p50_ms);
    let rate = ours.rate_ratio_to(theirs);
    match (operation, clients) {
        (Operation::Put, 1) => ("p50 of a put", p50, Goal::AtMost(0.8)),
        (Operation::Put, _) => ("puts/s", rate, Goal::AtLeast(1.5)),
        (_, 1) => ("p50 of a get", p50, Goal::AtMost(0.7)),
        (_, ..128) => ("gets/s", rate, Goal::AtLeast(2.5)),
        _ => ("gets/s", rate, Goal::AtLeast(3.0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_that_cannot_be_measured_are_rejected() {
        let parses = |line| Arguments::try_parse_from(format!("benches {line}").split(' ')).is_ok();
        assert!(parses("kv --clients 1,16 --secrets 1") && parses("scale --seconds 0.3"));
        for line in ["kv --clients 1,0", "--secrets 0", "scale --small-percent 200"] {
            assert!(!parses(line), "{line}");
        }
    }

    #[test]
    fn another_program_is_not_started_as_a_peer() {
        let error = openbao::OpenBao::start("true".as_ref(), 1).err().expect("it is refused");
        assert_eq!(error.to_string(), "true is not OpenBao");
    }
}
