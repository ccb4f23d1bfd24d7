//! The lines on standard output that test libraries and scripts for Vault wait for.

use std::io::Write as _;

pub(super) const STARTED: &str = "==> Vault server started! Log data will stream in below:";
pub(super) const DEVELOPMENT: &str =
    "Development mode should NOT be used in production installations!";

/// The image's entry point sets this variable, because the image replaces Vault's.
const VARIABLE: &str = "CONCLAVE_STARTUP_LINES";

/// Call it only once the server responds as the line promises.
pub(super) fn print(line: &str, emulate_vault: bool) {
    if emulate_vault || std::env::var_os(VARIABLE).is_some_and(|value| value == "true") {
        // A closed standard output must not stop the server.
        let _ = writeln!(std::io::stdout(), "{line}");
    }
}
