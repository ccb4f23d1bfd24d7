//! Everything a change must pass.

use crate::clients::Client;
use crate::conformance::{self, Suite};
use crate::{check, outside, step};

/// Seeds that every change runs.
const SIM_SEEDS: &str = "300";
/// Within this many seeds each planted bug must be found.
const PLANT_SEEDS: &str = "1000";

/// Bugs that the simulation must find.
const PLANTS: [&str; 9] = [
    "skipped-fsync",
    "skipped-vote-fsync",
    "skipped-snapshot-fsync",
    "skipped-directory-fsync",
    "forgotten-vote",
    "clock-in-apply",
    "unchecked-condition",
    "reused-id",
    "stale-follower-read",
];

/// A state small enough for every change. Where no control group can be made, growth is measured
/// without one. Growth is held to the goal, 128 MiB a step. Writes may pause for longer than the
/// goal's 100 ms: what a client sees through three nodes says what the machine does besides, and 28
/// to 45 ms on a quiet one became 145 with a gigabyte beside compile jobs. How
/// long applies wait is judged by a test of the state machine.
const BIG_STATE: [&str; 14] = [
    "big-state",
    "--mib",
    "96",
    "--small-percent",
    "1",
    "--rate",
    "100",
    "--baseline-seconds",
    "3",
    "--pause-ms",
    "250",
    "--growth-mib",
    "128",
    "--check",
];

/// Runs it.
///
/// # Errors
/// The first step that fails.
pub(crate) fn run() -> anyhow::Result<()> {
    check::run()?;
    let mut docs =
        step::cargo(&["doc", "--workspace", "--no-deps", "--document-private-items", "--locked"]);
    // Readers of these pages are developers: links to private items are meant.
    docs.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private_intra_doc_links");
    step::run("documentation", docs)?;
    step::build_programs()?;
    step::run("real processes that are timed", step::built("conclave-jepsen", &["timed"])?)?;
    step::run("memory of a big state", step::built("conclave-benches", &BIG_STATE)?)?;
    // From here on nobody is timed, and most of it waits: the simulation computes meanwhile.
    std::thread::scope(|scope| {
        let simulation = scope.spawn(simulate);
        let others = step::built("conclave-jepsen", &["untimed"])
            .and_then(|command| step::run("real processes", command))
            .and_then(|()| foreign());
        println!("{}", simulation.join().expect("it returns its errors")?);
        others
    })
}

/// Whole clusters in one thread, and the bugs that they must find; answers with what was said.
fn simulate() -> anyhow::Result<String> {
    let run = |name: &str, arguments: &[&str]| {
        step::run_behind(name, &step::built("conclave-sim", arguments)?)
    };
    let mut said = run("simulation", &["--seeds", SIM_SEEDS])?;
    for plant in PLANTS {
        let arguments = ["--seeds", PLANT_SEEDS, "--plant", plant, "--expect-found"];
        said += &run(&format!("planted bug {plant}"), &arguments)?;
    }
    Ok(said)
}

/// What others wrote: a service that secrets are for, client libraries, and the tests of one.
fn foreign() -> anyhow::Result<()> {
    step::part("leases on users of Redis", outside::run)?;
    let programs = step::built_folder()?;
    for client in Client::ALL {
        step::part(&format!("{} client", client.name()), || client.run(&programs))?;
    }
    step::part("hvac's tests", || conformance::run_whole(Suite::Hvac, programs))
}
