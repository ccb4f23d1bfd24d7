//! Support for unit tests: golden files and command lines.

use std::ffi::OsString;
use std::path::Path;

use clap::{Args, CommandFactory};

use crate::{Cli, flags};

/// Asserts that `text` equals the file `name` in `tests/golden`. `UPDATE=1` rewrites the file.
pub(crate) fn golden(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    if std::env::var_os("UPDATE").is_some_and(|value| value == "1") {
        let folder = path.parent().expect("a file has a folder");
        std::fs::create_dir_all(folder).expect("the folder can be made");
        std::fs::write(&path, text).expect("the file can be written");
        return;
    }
    let golden = std::fs::read_to_string(&path)
        .unwrap_or_else(|error| panic!("{name}: {error}; UPDATE=1 writes it"));
    assert!(golden == text, "{name} differs; UPDATE=1 rewrites it. It is now:\n{text}");
}

/// Splits a command line at spaces and rewrites its flags for clap.
pub(crate) fn arguments(line: &str) -> Vec<OsString> {
    flags::rewrite(&Cli::command(), line.split(' ').map(OsString::from).collect())
}

/// Parses the arguments of one command. `line` starts with the command's name.
pub(crate) fn parse<T: Args>(line: &str) -> Result<T, clap::Error> {
    let command = T::augment_args(clap::Command::new("test"));
    T::from_arg_matches(&command.try_get_matches_from(arguments(line))?)
}
