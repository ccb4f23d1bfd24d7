//! The `conclave` command: it turns arguments into SDK calls and responses into text.
//!
//! It owns the command-line conventions: flags with one dash or two, the `CONCLAVE_*`, `BAO_*` and
//! `VAULT_*` variables, output formats and exit codes. When run as `vault` or `bao`, it also uses
//! their error format. **A token or key is printed only by the command that requested it.** It never
//! reads a node's files; `conclaved` does that.

mod answer;
mod commands;
mod duration;
mod environment;
mod flags;
mod input;
mod numbers;
mod output;
mod style;
mod terminal;
mod token;
mod values;
mod yaml;

#[cfg(test)]
mod golden;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use clap::Parser;

use crate::commands::{Context, Failure};
use crate::environment::Environment;
use crate::output::Output;
use crate::style::Style;

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    let style = Style::of_program(arguments.first().map(OsString::as_os_str));
    let environment = Environment::of_process();
    if let Some(words) = commands::completion::answer(style, &environment) {
        return finish(Ok(Output::good(words)), style);
    }
    let arguments = flags::rewrite(arguments);
    match arguments.get(1).and_then(|word| word.to_str()) {
        Some("server") => {
            return finish(commands::server::replace_process(&arguments[2..]), style);
        }
        Some("--version" | "-v" | "-V") => {
            return finish(Ok(Output::good(commands::version::line(style))), style);
        }
        Some("--autocomplete-install") => {
            return finish(commands::completion::install(style, &environment), style);
        }
        Some("--autocomplete-uninstall") => {
            return finish(commands::completion::uninstall(style, &environment), style);
        }
        _ => {}
    }
    let cli = match flags::Cli::try_parse_from(arguments) {
        Ok(cli) => cli,
        Err(error) => {
            // clap also returns `-help` as an error.
            let code = if error.use_stderr() { EXIT_LOCAL } else { EXIT_GOOD };
            let printed = error.print();
            return ExitCode::from(if printed.is_ok() { code } else { EXIT_LOCAL });
        }
    };
    finish(execute(cli, environment, style), style)
}

fn execute(cli: flags::Cli, environment: Environment, style: Style) -> Result<Output, Failure> {
    let context = Context::new(cli.global, environment, style);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::local(format!("cannot start the async runtime: {error}")))?;
    runtime
        .block_on(commands::run(cli.command, &context))
        .or_else(|failure| failure.show_held(&context))
}

fn finish(result: Result<Output, Failure>, style: Style) -> ExitCode {
    let output = match result {
        Ok(output) => output,
        Err(Failure::Shown(request)) => Output::good(request),
        Err(failure) => {
            // If standard error is closed, the exit code still reports the failure.
            let _ = std::io::stderr().write_all(failure.told(style).as_bytes());
            return ExitCode::from(failure.exit_code());
        }
    };
    let _ = std::io::stderr().write_all(output.notes.as_bytes());
    let mut stdout = std::io::stdout().lock();
    let Err(error) = stdout.write_all(output.text.as_bytes()).and_then(|()| stdout.flush()) else {
        return ExitCode::from(output.code);
    };
    let lost = format!("the command succeeded, but its output could not be written: {error}");
    match output.advice_if_lost {
        Some(advice) => finish(Err(Failure::local(format!("{lost}; {advice}"))), style),
        // The reader has closed the pipe, as `head` does.
        None if error.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::from(EXIT_LOCAL),
        None => finish(Err(Failure::local(lost)), style),
    }
}

/// Done.
pub(crate) const EXIT_GOOD: u8 = 0;
/// A flag, an input or a file on this side.
pub(crate) const EXIT_LOCAL: u8 = 1;
/// The cluster, or the way to it.
pub(crate) const EXIT_SERVER: u8 = 2;
