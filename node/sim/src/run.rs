//! A single run: one seed and one cluster, on one thread.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Clock;
use conclave_sim_runtime::SimRuntime;
use openraft::AsyncRuntime;

use crate::InjectedBug;
use crate::cluster::Cluster;
use crate::coverage::Coverage;
use crate::faults;
use crate::invariants::{LIVENESS, Violation};
use crate::workload::{CLIENTS, Client, expect_all_revoked, run_leases, run_tenants};
use crate::world::{World, panic_message};

/// How long faults and clients run, in virtual time.
const FAULT_DURATION: Duration = Duration::from_secs(20);
/// One in this many seeds ends with the faults of regions.
const REGIONS: u64 = 3;
/// The interval between checks of the nodes' invariants.
const TICK: Duration = Duration::from_millis(20);

/// The parameters of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    /// Determines every random choice.
    pub seed: u64,
    /// The bug to inject, if any.
    pub plant: Option<InjectedBug>,
    /// Whether to keep the trace's lines as well as its hash.
    pub keep_lines: bool,
}

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The hash of all events, in order.
    pub trace_hash: u64,
    /// The events, if [`Run::keep_lines`] was set.
    pub lines: Vec<String>,
    /// The counts of faults and operations.
    pub coverage: Coverage,
    /// The first invariant violation.
    pub violation: Option<Violation>,
    /// The virtual duration of the run.
    pub virtual_time: Duration,
}

impl Run {
    /// Runs the simulation. Equal parameters always give the same outcome.
    #[must_use]
    pub fn run(self) -> Outcome {
        let mut runtime = SimRuntime::with_seed(self.seed);
        let result = std::panic::catch_unwind(AssertUnwindSafe(|| {
            runtime.block_on(async move { self.simulate().await })
        }));
        result.unwrap_or_else(|payload| Outcome {
            seed: self.seed,
            trace_hash: 0,
            lines: Vec::new(),
            coverage: Coverage::default(),
            violation: Some(Violation::new("the run does not panic", panic_message(&*payload))),
            virtual_time: Duration::ZERO,
        })
    }

    async fn simulate(self) -> Outcome {
        let world = World::new(self.seed, self.keep_lines);
        let cluster = Arc::new(Cluster::new(world.clone(), self.seed, self.plant));
        match cluster.form().await {
            Ok(()) => self.run_faults_and_clients(&cluster).await,
            Err(violation) => world.report(violation),
        }
        if cluster.has_no_violation() {
            cluster.heal().await;
        }
        if cluster.has_no_violation() && !cluster.has_lost_quorum() && self.plant.is_none() {
            faults::roll_back_one_disk(&cluster, self.seed).await;
        }
        if cluster.has_no_violation() && !cluster.has_lost_quorum() {
            expect_all_revoked(&cluster).await;
        }
        if cluster.has_no_violation() && !cluster.has_lost_quorum() && self.plant.is_none() {
            faults::start_new_epoch(&cluster, self.seed).await;
        }
        if cluster.has_no_violation() && self.plant.is_none() && self.seed.is_multiple_of(REGIONS) {
            faults::break_regions(&cluster, self.seed).await;
        }
        if cluster.has_no_violation() && !cluster.has_lost_quorum() {
            verify(&cluster, self.seed).await;
        }
        Outcome {
            seed: self.seed,
            trace_hash: world.trace.hash(),
            lines: world.trace.take_lines(),
            coverage: world.coverage(),
            violation: world.violation(),
            virtual_time: world.clock.elapsed(),
        }
    }

    /// Runs the fault injectors and the clients concurrently.
    async fn run_faults_and_clients(self, cluster: &Arc<Cluster>) {
        if self.plant == Some(InjectedBug::SkippedFsync) {
            cluster.machines.iter().for_each(|machine| machine.inject_skipped_fsync());
        }
        let (seed, deadline) = (self.seed, cluster.world.clock.elapsed() + FAULT_DURATION);
        let mut tasks = vec![
            SimRuntime::spawn(faults::break_links(cluster.clone(), seed, deadline)),
            SimRuntime::spawn(faults::break_machines(cluster.clone(), seed, deadline)),
            SimRuntime::spawn(faults::cut_power(cluster.clone(), seed, deadline)),
        ];
        // Without syncs a disk may fail to open. Disk and membership faults would replace it.
        if self.plant != Some(InjectedBug::SkippedFsync) {
            tasks.push(SimRuntime::spawn(faults::break_disks(cluster.clone(), seed, deadline)));
            tasks.push(SimRuntime::spawn(faults::change_members(cluster.clone(), seed, deadline)));
        }
        tasks.push(SimRuntime::spawn(run_tenants(cluster.clone(), seed, deadline)));
        tasks.push(SimRuntime::spawn(run_leases(cluster.clone(), seed, deadline)));
        for number in 0..CLIENTS {
            let client = Client::new(cluster.clone(), seed, number);
            tasks.push(SimRuntime::spawn(client.run(deadline)));
        }
        while cluster.world.clock.elapsed() < deadline && cluster.has_no_violation() {
            cluster.world.clock.sleep(TICK).await;
            cluster.observe();
        }
        for task in tasks {
            if let Err(error) = task.await {
                cluster.world.report(Violation::new("the run does not panic", error.to_string()));
            }
        }
    }
}

/// Checks that a write succeeds, and that every node serves all acknowledged writes.
async fn verify(cluster: &Arc<Cluster>, seed: u64) {
    let mut client = Client::new(cluster.clone(), seed, CLIENTS);
    if client.put_until_acknowledged().await.is_none() && cluster.has_no_violation() {
        let detail = "no write is acknowledged after all faults ended";
        cluster.world.report(Violation::new(LIVENESS, detail));
    }
    for (machine, _) in cluster.serving() {
        client.read_all(machine.number).await;
    }
    cluster.heal().await;
    cluster.observe();
}
