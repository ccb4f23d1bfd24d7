//! Linters and type checkers for the code that is not Rust.

use std::process::Command;

use conclave_testkit::program;

use crate::report::Report;
use crate::{needs, step};

pub(crate) fn lint(report: &Report) {
    report.step("console lints and types", console);
    report.step("shell lints", shell);
}

fn console() -> anyhow::Result<()> {
    let directory = step::root().join("client/ui");
    needs::node_modules(&directory)?;
    let mut npm = Command::new(program("npm"));
    npm.current_dir(directory).args(["run", "--silent", "lint"]);
    step::run("Prettier, ESLint and TypeScript", npm)
}

/// Checks every tracked file that has a shell's `#!` line.
fn shell() -> anyhow::Result<()> {
    needs::programs(&["shellcheck"])?;
    let mut git = Command::new("git");
    git.current_dir(step::root()).args(["grep", "-lE", "^#!/.*[/ ](ba)?sh", ":!*.md", ":!*.rs"]);
    let scripts = String::from_utf8(git.output()?.stdout)?;
    let mut shellcheck = Command::new(program("shellcheck"));
    shellcheck.current_dir(step::root()).args(scripts.lines());
    step::run("ShellCheck", shellcheck)
}
