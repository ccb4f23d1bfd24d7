//! Standard output for key shares, which are shown only once.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};

/// Checks that printed shares would reach somebody.
///
/// # Errors
/// Standard output is `/dev/null`, which Rust's runtime also opens in place of a closed one.
pub fn check() -> anyhow::Result<()> {
    let output = stdout().and_then(|output| output.metadata());
    let (Ok(output), Ok(null)) = (output, fs::metadata("/dev/null")) else { return Ok(()) };
    anyhow::ensure!(
        !output.file_type().is_char_device() || output.rdev() != null.rdev(),
        "standard output is closed or /dev/null, so the new credentials or shares would be lost; \
         use a terminal, a file or a pipe"
    );
    Ok(())
}

/// Returns once `text` is written and, if it goes to a file, on the disk.
///
/// # Errors
/// It may not have arrived.
pub fn print(text: &str) -> io::Result<()> {
    let mut output = stdout()?;
    output.write_all(text.as_bytes())?;
    if output.metadata()?.is_file() { output.sync_all() } else { Ok(()) }
}

fn stdout() -> io::Result<File> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}
