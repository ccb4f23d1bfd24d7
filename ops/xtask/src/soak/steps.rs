//! The steps of one pass. Optimized and released programs are built when a step first needs them.

use std::path::PathBuf;
use std::process::Command;

use super::Part::{self, Compatibility, Deployments, Faults, Platforms};
use super::inputs::{CLI, Input, SERVER};
use crate::jobs::Job;
use crate::marked::{Mark, MarkedTest, TestProgram};
use crate::{cross, deploy_test, needs, released, step};
use Schedule::{Alone, Background, SideBySide};

/// A named command.
pub(super) struct Step {
    /// It starts with the part's name.
    pub(super) name: String,
    pub(super) part: Part,
    pub(super) schedule: Schedule,
    pub(super) inputs: Vec<Input>,
    /// Whether another run tests other inputs or interleavings.
    pub(super) is_random: bool,
    /// False if it runs a program that the user named, which `inputs` cannot describe.
    pub(super) is_recorded: bool,
    /// Builds or installs what the command needs, and returns the command.
    pub(super) prepare: Box<dyn FnOnce() -> anyhow::Result<Command> + Send>,
}

/// What may run at the same time as a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Schedule {
    /// It often waits for servers, so several such steps run at once.
    SideBySide,
    /// It only computes, in the CPU time that those steps leave.
    Background,
    /// It depends on wall-clock time, so it runs after the others.
    Alone,
}

impl Part {
    fn step(
        self,
        name: &str,
        schedule: Schedule,
        inputs: &[Input],
        prepare: impl FnOnce() -> anyhow::Result<Command> + Send + 'static,
    ) -> Step {
        let (name, inputs, prepare) = (format!("{self}: {name}"), inputs.into(), Box::new(prepare));
        Step { name, part: self, schedule, inputs, is_random: true, is_recorded: true, prepare }
    }
}

impl Step {
    /// Repeats the step when `arguments` change, and not only when its programs do.
    fn keyed_on(mut self, arguments: &'static str) -> Self {
        self.inputs.push(Input::Arguments(arguments));
        self
    }

    /// Marks a step whose result depends on its inputs alone.
    fn deterministic(self) -> Self {
        Self { is_random: false, ..self }
    }
}

/// The settings of a pass.
#[derive(Clone, Copy)]
pub(super) struct Pass<'a> {
    pub(super) seed: u64,
    /// Whether the fault workloads have their full size.
    pub(super) is_full: bool,
    /// The servers to upgrade from. If it is empty, all releases are built.
    pub(super) released: &'a [PathBuf],
}

impl Pass<'_> {
    /// All steps. Those with the same part and schedule start in this order.
    pub(super) fn steps(self, tests: &[TestProgram]) -> anyhow::Result<Vec<Step>> {
        let mut steps = self.faults();
        steps.extend(self.upgrades());
        for program in tests {
            let marked = program.marked()?.into_iter();
            steps.extend(marked.filter_map(|test| self.marked_test(program, test)));
            steps.extend(self.property_tests(program)?);
        }
        steps.extend(self.simulations());
        steps.extend(source_checks().into_iter().chain(deployments()).map(Step::deterministic));
        Ok(steps)
    }

    fn faults(self) -> Vec<Step> {
        let size = if self.is_full { "--full" } else { "" };
        let jepsen = |which| move || debug("conclave-jepsen", &format!("{which} {size}"));
        let big_state = || debug("conclave-benches", BIG_STATE);
        vec![
            Faults.step(
                "workloads without thresholds",
                SideBySide,
                JEPSEN,
                jepsen("untimed --jobs 2"),
            ),
            Faults
                .step("regions", SideBySide, JEPSEN, || matrix(REGION_MATRIX))
                .keyed_on(REGION_MATRIX),
            Faults.step("workloads with thresholds", Alone, JEPSEN, jepsen("timed")),
            Faults.step("big state", Alone, BENCHES, big_state).keyed_on(BIG_STATE),
        ]
    }

    fn marked_test(self, program: &TestProgram, test: MarkedTest) -> Option<Step> {
        let (Mark::Soak(part), seed) = (test.mark, self.seed) else { return None };
        let Job { name, mut command } = program.job(&test);
        command.arg("--nocapture").env("PROPTEST_RNG_SEED", seed.to_string());
        let schedule = if test.reason.contains("wall-clock") { Alone } else { SideBySide };
        let mut inputs = vec![Input::Tests(program.directory.clone())];
        let recipes = RECIPES.iter().filter(|(module, _)| test.name.starts_with(module));
        inputs.extend(recipes.map(|(_, path)| Input::Files(path)));
        Some(part.step(&name, schedule, &inputs, move || {
            if test.name.starts_with("mutations::") {
                command.env("CONCLAVE_MUTATIONS_FROM", (seed * MUTATIONS_PER_SEED).to_string());
                command.env("CONCLAVE_MUTATIONS_SERVER", optimized_server()?);
            }
            for (word, target) in CROSS_BUILDS {
                if test.reason.contains(word) {
                    command.env("CONCLAVE_CROSS_PROGRAMS", target.compile()?);
                }
            }
            Ok(command)
        }))
    }

    /// Runs a program's unmarked tests with this pass's seed, if its crate uses proptest.
    fn property_tests(self, program: &TestProgram) -> anyhow::Result<Option<Step>> {
        let manifest = step::root().join(&program.directory).join("Cargo.toml");
        let mut command = program.command();
        command.env("PROPTEST_RNG_SEED", self.seed.to_string());
        // The seed replays a failure. A file of regressions would change the source.
        command.env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
        let inputs = [Input::Tests(program.directory.clone())];
        let name = format!("property tests of {program}");
        let step = Faults.step(&name, SideBySide, &inputs, || Ok(command));
        Ok(std::fs::read_to_string(manifest)?.contains("\nproptest").then_some(step))
    }

    fn upgrades(self) -> Vec<Step> {
        let is_given = !self.released.is_empty();
        let releases = match is_given {
            true => Vec::from_iter(self.released.iter().map(|path| path.display().to_string())),
            false => released::ALL.map(String::from).into(),
        };
        let upgrade = |what: &str, release: &String, command: fn() -> anyhow::Result<Command>| {
            let (name, release) = (format!("{what} from {release}"), release.clone());
            let step = Compatibility.step(&name, SideBySide, JEPSEN, move || {
                let mut command = command()?;
                command.arg("--old").arg(match is_given {
                    true => std::path::absolute(release)?,
                    false => released::program(&release, "conclaved")?,
                });
                Ok(command)
            });
            Step { is_recorded: !is_given, ..step }
        };
        let all = |previous| {
            upgrade("upgrade matrix", previous, || matrix(UPGRADE_MATRIX)).keyed_on(UPGRADE_MATRIX)
        };
        let one = |old| {
            upgrade("rolling upgrade", old, || debug("conclave-jepsen", released::UPGRADE))
                .keyed_on(released::UPGRADE)
        };
        releases.last().map(all).into_iter().chain(releases.iter().rev().map(one)).collect()
    }

    fn simulations(self) -> Vec<Step> {
        let simulate = |name: &str, arguments: String| {
            let simulator = [Input::Programs("node/sim")];
            Faults.step(name, Background, &simulator, move || debug("conclave-sim", &arguments))
        };
        let search = |bug| {
            let arguments = format!("--seeds 1000 --inject-bug {bug} --expect-found");
            simulate(&format!("injected bug {bug}"), arguments).deterministic()
        };
        let seeds = simulate("simulation", format!("--seeds {SEEDS} --from {}", self.seed));
        [seeds].into_iter().chain(INJECTED_BUGS.map(search)).collect()
    }
}

fn source_checks() -> [Step; 5] {
    let minimal = || Ok(step::cargo(&words(MINIMAL_SERVER)));
    let (all, documented) = (&[Input::Workspace], &[Input::Workspace, Input::Comments]);
    [
        Compatibility.step("released crates", Background, all, || debug("xtask", "check-api")),
        Compatibility.step("server without optional engines", Background, &[SERVER], minimal),
        Compatibility.step("rustdoc", Background, documented, || Ok(documentation())),
        Platforms.step("other targets", Background, all, || debug("xtask", "cross")),
        Platforms.step("instruction counts", Alone, BENCHES, instruction_counts),
    ]
}

fn deployments() -> impl Iterator<Item = Step> {
    let inputs = [&[SERVER, CLI][..], &DEPLOYED.map(Input::Files)].concat();
    deploy_test::stage_names().map(move |stage| {
        let arguments = format!("deploy-test {stage}");
        Deployments.step(&stage, Alone, &inputs, move || debug("xtask", &arguments))
    })
}

fn documentation() -> Command {
    let mut docs = step::cargo(&words(
        "doc --workspace --no-deps --document-private-items --locked --keep-going",
    ));
    // These pages are for developers, so links to private items are intended.
    docs.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private_intra_doc_links");
    docs
}

fn instruction_counts() -> anyhow::Result<Command> {
    needs::programs(&["valgrind"])?;
    let mut count = debug("conclave-benches", "instructions --server")?;
    count.arg(optimized_server()?);
    Ok(count)
}

fn matrix(arguments: &str) -> anyhow::Result<Command> {
    needs::programs(&["go"])?;
    debug("conclave-jepsen", &format!("matrix --seconds 20 {arguments}"))
}

/// A command for a program of the debug build.
fn debug(program: &str, arguments: &str) -> anyhow::Result<Command> {
    let mut command = step::built(program, &words(arguments))?;
    needs::permit(&mut command);
    Ok(command)
}

/// The path of the server in the release profile.
fn optimized_server() -> anyhow::Result<PathBuf> {
    Ok(step::build_optimized()?.join("conclaved"))
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

const JEPSEN: &[Input] = &[Input::Programs("jepsen"), SERVER, CLI];
const BENCHES: &[Input] = &[Input::Programs("benches"), SERVER];

/// Modules of tests that run files from outside their crate.
const RECIPES: [(&str, &str); 2] =
    [("integrations::", "ops/integrations"), ("platforms::powershell", "docs/use/run.md")];

/// The pages that the stages of `deploy-test` follow, and the files that those pages use.
const DEPLOYED: [&str; 10] = [
    "Dockerfile",
    "docs/reference/auth/kubernetes.md",
    "docs/start",
    "docs/operate",
    "docs/use/orchestrators.md",
    "ops/docker",
    "ops/guest",
    "ops/helm",
    "ops/packaging",
    "ops/testkit/plugin",
];

/// A test gets the programs of the target that its reason names.
const CROSS_BUILDS: [(&str, &cross::Target); 3] =
    [("Wine", &cross::WINDOWS), ("arm64", &cross::ARM64), ("musl", &cross::MUSL)];

/// Upgrades a cluster under every workload of the fault matrix, and checks each history.
const UPGRADE_MATRIX: &str = "--nemesis upgrade --nodes 3 --out target/jepsen/upgrades";

/// The faults of regions and links, with linearizable and with local reads, and the repair of a split.
const REGION_MATRIX: &str = "--nemesis region-loss,slow-link,switchover,promotion,broken-link,\
    refusal --workload register,revocation,bounded-staleness,repair --out target/jepsen/regions";

/// The server without any optional engine must still compile.
const MINIMAL_SERVER: &str = "check --locked -p conclave-server --no-default-features";

/// Simulation seeds in one pass.
pub(super) const SEEDS: u64 = 300;

/// Keeps the mutation seeds of one pass apart from those of the next.
const MUTATIONS_PER_SEED: u64 = 1000;

/// Bugs that the simulation must find within 1,000 seeds.
const INJECTED_BUGS: [&str; 9] = [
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

/// Memory may grow by 128 MiB a step. Writes may pause for 250 ms, because a client also sees the
/// machine's other load; a test of the state machine limits how long applies wait.
const BIG_STATE: &str = "big-state --mib 96 --small-percent 1 --rate 100 --baseline-seconds 3 \
                         --pause-ms 250 --growth-mib 128 --check";
