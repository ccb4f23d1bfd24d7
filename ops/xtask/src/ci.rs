//! `cargo xtask ci`: everything that a change must pass. No step has a wall-clock threshold.

use std::path::Path;

use conclave_testkit::Postgres;

use crate::clients::Client;
use crate::jobs::{self, Job};
use crate::marked::{Mark, REPORT_TIME, UNSTABLE_OPTIONS};
use crate::report::Report;
use crate::{check, docs, linted, needs, released, scripts, step, tidy, times};

/// `cargo xtask ci`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Build, and run only the tests whose name in the report contains one of these.
    patterns: Vec<String>,
    /// Print the names of the tests instead of running them. This builds them.
    #[arg(long, conflicts_with = "patterns")]
    list: bool,
    /// Store this run's durations in ops/xtask/times.tsv, by which later runs order their steps.
    #[arg(long, conflicts_with_all = ["patterns", "list"])]
    record: bool,
}

/// Runs every step, even after one fails.
///
/// # Errors
/// A program is missing, or a step fails.
pub(crate) fn run(Arguments { patterns, list, record }: &Arguments) -> anyhow::Result<()> {
    let report = Report::new();
    if !list {
        needs::check_for_ci()?;
    }
    // Installing mostly waits for downloads, so it runs beside the build.
    let build = check::build_beside(&report, || {
        if !list {
            report.step("install", needs::install_for_ci);
        }
        if patterns.is_empty() && !list {
            check::format_and_tidy(&report);
            report.step("released items", tidy::check_release);
            scripts::lint(&report);
        }
    });
    let Some(build) = build else { return report.finish() };
    let path = tempfile::tempdir()?;
    let (mut tests, mut marked) = (tests(path.path())?, Vec::new());
    let mut names =
        Vec::from_iter(tests.iter().map(|job| job.name.clone()).chain([UPGRADE.into()]));
    for program in &build.tests {
        let mut of_program = program.marked()?;
        of_program.retain(|test| test.mark == Mark::Needs);
        names.extend(of_program.iter().map(|test| program.name_of(&test.name)));
        of_program.retain(|test| jobs::is_selected(&program.name_of(&test.name), patterns));
        marked.extend(program.jobs_by_module(&of_program));
    }
    if *list {
        names.iter().for_each(|name| println!("{name}"));
        return Ok(());
    }
    jobs::check_patterns(&Vec::from_iter(names.iter().map(String::as_str)), patterns)?;
    tests.retain(|job| jobs::is_selected(&job.name, patterns));
    tests.extend(marked);
    // Selected tests start a server themselves, if they need one.
    let _postgres = if patterns.is_empty() { Some(share_postgres(&mut tests)?) } else { None };
    times::longest_first(&mut tests);
    std::thread::scope(|scope| {
        // It has a thread of its own, because its build waits for spare CPU time.
        if jobs::is_selected(UPGRADE, patterns) {
            scope.spawn(|| report.step(UPGRADE, || upgrade()?.execute(&report)));
        }
        jobs::side_by_side(tests, |job| _ = job.run(&report));
    });
    report.write_times()?;
    if *record {
        times::record()?;
    }
    report.finish()
}

/// Starts the PostgreSQL that the jobs share.
fn share_postgres(jobs: &mut [Job]) -> anyhow::Result<Postgres> {
    needs::programs(&["postgres"])?;
    let postgres = Postgres::start();
    jobs.iter_mut().for_each(|job| postgres.share_with(&mut job.command));
    Ok(postgres)
}

/// An upgrade from the previous release, which is built unless the tools directory has it.
fn upgrade() -> anyhow::Result<Job> {
    let mut job = Job::program(UPGRADE, "conclave-jepsen", released::UPGRADE)?;
    job.command.arg("--old").arg(released::program(released::PREVIOUS, "conclaved")?);
    Ok(job)
}

/// The jobs other than marked tests and the upgrade.
fn tests(path: &Path) -> anyhow::Result<Vec<Job>> {
    let mut jobs = vec![cargo_test(path)?, xtask("hvac's tests", "conformance hvac")?];
    jobs.push(Job::program("simulation", "conclave-sim", "--seeds 100")?);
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
    for page in docs::tested_pages(&step::root())? {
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
    let mut command = linted::cargo(&["test", "--no-fail-fast", "--config", &timing_runner()]);
    command.env("PATH", path).env("CONCLAVE_TEST_UNMARKED", "1");
    // Other jobs use the time in which its tests wait.
    command.env("RUST_TEST_THREADS", (jobs::cores() + 1).to_string());
    conclave_testkit::drop_privileges(&mut command);
    Ok(Job::new("cargo test", command))
}

/// Makes cargo's test programs print each test's duration. Setting the variable for cargo itself
/// would rebuild dependencies, and rustdoc's programs take no arguments.
fn timing_runner() -> String {
    let timed = format!(r#"{UNSTABLE_OPTIONS}=1 exec "$0" "$@" {}"#, REPORT_TIME.join(" "));
    let script = format!(r#"case $0 in */build/*/out/*) {timed};; *) exec "$0" "$@";; esac"#);
    format!("target.'cfg(unix)'.runner = ['sh', '-c', '{script}']")
}

/// Another task of this program, which uses the programs that are built.
fn xtask(name: &str, arguments: &str) -> anyhow::Result<Job> {
    let mut job = Job::program(name, "xtask", arguments)?;
    needs::permit(job.command.arg("--programs").arg(step::built_folder()?));
    Ok(job)
}

const UPGRADE: &str = "rolling upgrade";

/// The fault workloads.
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
