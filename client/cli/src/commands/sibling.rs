//! The sibling program `conclaved`, which reads what belongs to a node.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use super::Failure;
use crate::output::Format;

/// Becomes `conclaved` with these words. Comes back only if it cannot be started.
pub(crate) fn replace_process<S: AsRef<OsStr>>(words: impl IntoIterator<Item = S>) -> Failure {
    let program = program();
    let error = Command::new(&program).args(words).exec();
    Failure::local(format!(
        "cannot run {}: {error}; install {PROGRAM} next to conclave or on the PATH",
        program.display()
    ))
}

/// What `conclaved` says to these words; `None` where it is not installed. Its temporary files go into `room`
/// unless the user has named a place: the machine's own may be small, or not to be written.
pub(crate) fn ask(words: &[OsString], room: &Path) -> io::Result<Option<Output>> {
    let room = std::env::var_os("TMPDIR").unwrap_or_else(|| room.into());
    match Command::new(program()).args(words).env("TMPDIR", room).output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        asked => asked.map(Some),
    }
}

/// `conclaved` knows two formats; whatever scripts read is JSON there.
pub(crate) fn format_word(format: Format) -> &'static str {
    if format.is_table() { "--format=table" } else { "--format=json" }
}

/// The one beside this program, else whichever the PATH has.
fn program() -> PathBuf {
    let beside_us = || {
        let here = std::env::current_exe().ok()?;
        let program = here.parent()?.join(PROGRAM);
        program.is_file().then_some(program)
    };
    beside_us().unwrap_or_else(|| PathBuf::from(PROGRAM))
}

/// The node's program.
const PROGRAM: &str = "conclaved";
