//! Linters and type checkers for the code that is not Rust.

use std::process::Command;

use conclave_testkit::plugins::go;
use conclave_testkit::program;

use crate::report::Report;
use crate::{needs, step};

pub(crate) fn lint(report: &Report) {
    report.step("console lints and types", console);
    report.step("gofmt and go vet", || GO_MODULES.into_iter().try_for_each(go_module));
    for (linter, patterns) in LINTERS {
        report.step(linter, || tracked_files(linter, patterns));
    }
}

fn console() -> anyhow::Result<()> {
    let directory = step::root().join("client/ui");
    needs::node_modules(&directory)?;
    let mut npm = Command::new(program("npm"));
    npm.current_dir(directory).args(["run", "--silent", "lint"]);
    step::run("Prettier, ESLint and TypeScript", npm)
}

fn go_module(path: &str) -> anyhow::Result<()> {
    needs::programs(&["go"])?;
    let directory = step::root().join(path);
    let gofmt = program("go").canonicalize()?.with_file_name("gofmt");
    let diff = Command::new(gofmt).arg("-d").arg(&directory).output()?.stdout;
    anyhow::ensure!(diff.is_empty(), "gofmt:\n{}", String::from_utf8_lossy(&diff));
    let mut vet = go("vet");
    vet.current_dir(directory);
    step::run("go vet", vet)
}

fn tracked_files(linter: &str, patterns: &str) -> anyhow::Result<()> {
    let (name, flags) = linter.split_once(' ').unwrap_or((linter, ""));
    needs::programs(&[name])?;
    let mut git = Command::new("git");
    git.current_dir(step::root()).arg("ls-files").args(patterns.split(' '));
    let files = String::from_utf8(git.output()?.stdout)?;
    let mut command = Command::new(program(name));
    command.current_dir(step::root()).env("CHECKPOINT_DISABLE", "1");
    command.args(flags.split_whitespace()).args(files.lines());
    step::run(linter, command)
}

const GO_MODULES: [&str; 2] = ["jepsen/porcupine", "ops/testkit/plugin"];

/// Each linter, and the Git patterns of its files. The tests that build other Go code run `go vet`.
const LINTERS: [(&str, &str); 7] = [
    ("actionlint", ".github/workflows/*.yml"),
    ("shellcheck", "*.sh .ci/run ops/packaging/debian/p*"),
    (
        "yamllint -d relaxed --no-warnings",
        "ops/*.yml ops/*.yaml :!ops/helm/*/templates/* :!ops/clients",
    ),
    ("helm lint --set image.repository=conclave ops/helm/conclave --values", "*/values.yaml"),
    ("terraform fmt -check", "ops/*.tf"),
    ("rubocop --lint", "*.rb"),
    ("puppet-lint --fail-on-warnings", "*.pp"),
];
