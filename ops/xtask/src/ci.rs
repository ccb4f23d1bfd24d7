//! `cargo xtask ci`: everything that a change must pass. No step has a wall-clock threshold.

use crate::clients::Client;
use crate::conformance::{self, Suite};
use crate::report::Report;
use crate::{check, docs, needs, outside, scripts, step};

const SIM_SEEDS: &str = "20";

/// The fault workloads that every change runs. Those with failing disks are left to `soak`, which
/// follows every change to the store.
const FAULTS: &str = "kill-leader kill-all increments canary bad-input sealed-node ceremonies \
                      membership lifecycle backup revocation clocks";

/// The workloads and nemeses of the fault matrix that every change runs.
const MATRIX_CELLS: [(&str, &str); 2] = [("register", "partition-leader"), ("single-use", "kill")];

/// Runs every step, even after one fails.
///
/// # Errors
/// A program cannot be installed, or a step fails.
pub(crate) fn run() -> anyhow::Result<()> {
    let report = Report::new();
    needs::install_for_ci()?;
    check::format_and_tidy(&report);
    scripts::lint(&report);
    if report.step("build", step::build_programs) {
        // Tests with real processes mostly wait, so the steps that only compute run beside them.
        std::thread::scope(|scope| {
            scope.spawn(|| compute(&report));
            test(&report);
        });
    }
    report.finish()
}

fn compute(report: &Report) {
    let in_background = |name: &str, command: anyhow::Result<_>| {
        report.step(name, || {
            step::run_in_background(name, &command?).map(|output| print!("{output}"))
        });
    };
    // First, because the lints hold cargo's lock, which the tests need in order to start.
    in_background("simulation", step::built("conclave-sim", &["--seeds", SIM_SEEDS]));
    in_background("lints", Ok(check::lints()));
}

fn test(report: &Report) {
    report.step("Python for the tests", needs::python);
    // Cargo names each test program as it starts, and the program prints a dot for each test.
    let tests =
        step::cargo(&["test", "--workspace", "--locked", "--no-fail-fast", "--", "--quiet"]);
    report.command("unit and integration tests", tests);
    report.step("examples in the manual", || docs::run_pages(docs::PAGES, &step::built_folder()?));
    for fault in FAULTS.split_whitespace() {
        report.program(&format!("fault test {fault}"), "conclave-jepsen", &[fault, "--short"]);
    }
    report.program("security regression checks", "conclave-jepsen", &["security", "--short"]);
    for (workload, nemesis) in MATRIX_CELLS {
        let name = format!("linearizability: {workload} under {nemesis}");
        let cell = ["run", "--workload", workload, "--nemesis", nemesis, "--seconds", "15"];
        report.step(&name, || {
            needs::programs(&["go"])?;
            step::run(&name, step::built("conclave-jepsen", &cell)?)
        });
    }
    for client in Client::ALL {
        report.step(&format!("{} client", client.name()), || client.run(&step::built_folder()?));
    }
    report.step("hvac's tests", || conformance::run_whole(Suite::Hvac, step::built_folder()?));
    report.step("leases on Redis users", outside::run);
}
