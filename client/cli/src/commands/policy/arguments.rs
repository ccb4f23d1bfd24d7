//! The name and file arguments of the policy commands.

use std::path::Path;

use crate::{Failure, input};

/// Policy names are case-insensitive.
pub(super) fn clean_name(name: &str) -> Result<String, Failure> {
    let name = name.trim().trim_matches('/').to_lowercase();
    if name.is_empty() {
        return Err(Failure::local("the policy name is empty".into()));
    }
    Ok(name)
}

/// Reads the file, or standard input for `-`.
pub(super) fn read_text(file: &Path) -> Result<String, Failure> {
    let text =
        if file == Path::new("-") { input::all(std::io::stdin()) } else { input::file(file) };
    text.map_err(|error| {
        let file = file.display();
        Failure::local(format!("Error opening policy file: {file}: {error}"))
    })
}
