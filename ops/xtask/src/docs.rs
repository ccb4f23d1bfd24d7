//! Runs the manual's examples, with one Bash session for each page.
//!
//! "Documentation" in `docs/develop/contributing.md` describes the comments with which a page
//! names its fixtures, and adds hidden steps and checks.

mod fixtures;
mod page;
mod pages;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::ensure;

use crate::step;
use fixtures::Session;
use page::{Example, Page, contains};
pub(crate) use pages::{check, tested_pages};

/// The time limit for running one page.
const TIME_MAX: Duration = Duration::from_secs(300);

/// `cargo xtask docs`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Pages to run, relative to the repository's root [default: all tested pages]
    pages: Vec<String>,
    /// Use `conclaved` and `conclave` from this directory instead of building them.
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

/// Runs the pages that the command line selects, and reports every page that fails.
///
/// # Errors
/// A command fails, or its output differs from the page.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let programs = step::programs(arguments.programs.as_deref())?;
    let mut pages = arguments.pages.clone();
    if pages.is_empty() {
        pages = tested_pages(&step::root())?;
    }
    let mut failed = Vec::new();
    for page in &pages {
        match run_page(&step::root().join(page), &programs) {
            Ok(count) => println!("{page}: {count} examples passed"),
            Err(error) => {
                println!("{page}: {error:#}");
                failed.push(page.as_str());
            }
        }
    }
    ensure!(failed.is_empty(), "examples failed in {}", failed.join(", "));
    Ok(())
}

fn run_page(file: &Path, programs: &Path) -> anyhow::Result<usize> {
    let mut page = Page::parse(&std::fs::read_to_string(file)?)?;
    ensure!(!page.examples.is_empty(), "the page has no examples");
    let home = tempfile::tempdir()?;
    let mut session = Session::start(&mut page, programs, home.path())?;
    run_examples(session.bash(), session.script.clone(), &page.examples, home.path())?;
    session.check()?;
    Ok(page.examples.len())
}

/// Runs the examples after `script`, and compares their output.
fn run_examples(
    mut bash: Command,
    mut script: String,
    examples: &[Example],
    home: &Path,
) -> anyhow::Result<()> {
    for (index, Example { commands, expected, is_repeated }) in examples.iter().enumerate() {
        script += &format!("exec >~/{index}.out 2>&1\n");
        if *is_repeated {
            ensure!(!expected.is_empty(), "no output ends the wait for:\n{commands}");
            std::fs::write(home.join(format!("{index}.expected")), expected)?;
            script += &format!("block() {{\n{commands}}}\neventually prints {index}\n");
        } else {
            script += commands;
        }
    }
    bash.args(["-eo", "pipefail", "-c", &script]);
    let status = step::status_within(TIME_MAX, bash)?;

    let outputs: Vec<String> = (0..examples.len())
        .map_while(|index| std::fs::read_to_string(home.join(format!("{index}.out"))).ok())
        .collect();
    for (index, (Example { commands, expected, .. }, output)) in
        examples.iter().zip(&outputs).enumerate()
    {
        let exited = index + 1 == outputs.len() && !status.success();
        ensure!(!exited, "this example failed:\n{commands}output:\n{output}");
        ensure!(contains(output, expected), "{commands}expected:\n{expected}output:\n{output}");
    }
    ensure!(outputs.len() == examples.len(), "Bash exited early with {status}");
    Ok(())
}

/// A command that inherits no address, token or proxy from the developer's environment.
fn isolated(program: &Path, programs: &Path, home: &Path) -> Command {
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
    let mut command = Command::new(program);
    command.env_clear().env("PATH", path).env("HOME", home).env("TMPDIR", home);
    command.env("CONCLAVE_CLOUD_METADATA", "off");
    command.current_dir(home).stdin(Stdio::null());
    command
}
