//! The command-line conventions that the CLI shares with Vault's: flags with one dash or two, the
//! `CONCLAVE_*`, `BAO_*` and `VAULT_*` variables, output formats and exit codes.
//!
//! **Output for a pipe or a file does not depend on the terminal.** The crate defines no command and
//! sends no request.

pub mod environment;
pub mod exit;
pub mod flags;
pub mod output;
pub mod style;
pub mod width;
