//! `cargo xtask ci`: everything that a change must pass. No step has a wall-clock threshold.

use std::path::Path;

use crate::clients::Client;
use crate::jobs::{self, Job};
use crate::marked::{Mark, TestProgram};
use crate::report::Report;
use crate::{check, docs, needs, scripts, step};

/// `cargo xtask ci`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Build, and run only the tests whose name in the report contains one of these.
    patterns: Vec<String>,
    /// Print the names of the tests instead of running them. This builds them.
    #[arg(long, conflicts_with = "patterns")]
    list: bool,
}

/// Runs every step, even after one fails.
///
/// # Errors
/// A program is missing, or a step fails.
pub(crate) fn run(Arguments { patterns, list }: &Arguments) -> anyhow::Result<()> {
    let report = Report::new();
    if !list {
        needs::check_for_ci()?;
    }
    // Installing mostly waits for downloads, so it runs beside the build.
    let is_built = std::thread::scope(|scope| {
        let build = scope.spawn(|| report.step("build", step::build_programs));
        if !list {
            report.step("install", needs::install_for_ci);
        }
        if patterns.is_empty() && !list {
            check::format_and_tidy(&report);
            scripts::lint(&report);
        }
        build.join().unwrap_or(false)
    });
    if is_built {
        let path = tempfile::tempdir()?;
        let (mut tests, mut computing) = (tests(path.path())?, computing()?);
        let names = Vec::from_iter(tests.iter().chain(&computing).map(|job| job.name.as_str()));
        if *list {
            names.iter().for_each(|name| println!("{name}"));
            return Ok(());
        }
        jobs::check_patterns(&names, patterns)?;
        for jobs in [&mut tests, &mut computing] {
            jobs.retain(|job| jobs::is_selected(&job.name, patterns));
        }
        let run = |job: Job| _ = job.run(&report);
        std::thread::scope(|scope| {
            scope.spawn(|| computing.into_iter().map(Job::at_low_priority).for_each(run));
            jobs::side_by_side(tests, run);
        });
    }
    report.finish()
}

/// The jobs that never wait. The lints are last, because they hold the lock that `cargo test` needs
/// in order to start.
fn computing() -> anyhow::Result<Vec<Job>> {
    let simulation = Job::program("simulation", "conclave-sim", "--seeds 100")?;
    Ok(vec![simulation, Job::new("lints", check::lints())])
}

/// The jobs that start servers, roughly from the longest to the shortest.
fn tests(path: &Path) -> anyhow::Result<Vec<Job>> {
    let mut jobs = vec![cargo_test(path)?, xtask("hvac's tests", "conformance hvac")?];
    for fault in FAULTS.split_whitespace() {
        let name = format!("fault test {fault}");
        jobs.push(Job::program(&name, "conclave-jepsen", &format!("{fault} --short"))?);
    }
    for (workload, nemesis) in MATRIX_CELLS {
        let name = format!("linearizability: {workload} under {nemesis}");
        let cell = format!("run --workload {workload} --nemesis {nemesis} --seconds 15");
        jobs.push(Job::program(&name, "conclave-jepsen", &cell)?);
    }
    // One job, because clients share their directories and Maven's cache.
    let clients = Client::ALL.map(Client::name).join(" ");
    jobs.push(xtask("client libraries", &format!("clients {clients}"))?);
    for program in TestProgram::all()? {
        jobs.extend(program.marked(Mark::Needs)?.iter().map(|test| program.job(test)));
    }
    for page in docs::PAGES {
        jobs.push(xtask(&format!("examples in {page}"), &format!("docs {page}"))?);
    }
    Ok(jobs)
}

/// The README's test command, as on a fresh machine: without privileges or third-party programs.
/// The empty directory `path` becomes its `PATH`.
fn cargo_test(path: &Path) -> anyhow::Result<Job> {
    for name in BASIC_PROGRAMS.split_whitespace() {
        if let Some(program) = conclave_testkit::find(name) {
            std::os::unix::fs::symlink(program, path.join(name))?;
        }
    }
    let mut command = step::cargo(&["test", "--no-fail-fast"]);
    command.env("PATH", path).env("CONCLAVE_TEST_UNMARKED", "1");
    conclave_testkit::drop_privileges(&mut command);
    Ok(Job::new("cargo test", command))
}

/// Another task of this program, which uses the programs that are built.
fn xtask(name: &str, arguments: &str) -> anyhow::Result<Job> {
    let mut job = Job::program(name, "xtask", arguments)?;
    needs::permit(job.command.arg("--programs").arg(step::built_folder()?));
    Ok(job)
}

/// The fault workloads, longest first.
const FAULTS: &str = "security slow-disk damage rollback backup disk-full revocation recover clocks \
                      canary scrub membership ceremonies increments bad-input kill-leader kill-all \
                      lifecycle sealed-node";

/// The workloads and nemeses of the fault matrix that every change runs.
const MATRIX_CELLS: [(&str, &str); 2] = [("register", "partition-leader"), ("single-use", "kill")];

/// What an unmarked test may run: the compilers, and programs that every Linux system has.
const BASIC_PROGRAMS: &str = "cargo rustc rustdoc cc as ld ar make \
    sh bash awk find grep gzip sed tar xargs \
    base64 basename cat chmod cp cut date dd df dirname du echo env false head id ln ls mkdir mkfifo \
    mktemp mv nice nohup od printenv printf readlink rm seq sha256sum sleep sort stat stty tail tee \
    test timeout touch tr true uname wc yes";
