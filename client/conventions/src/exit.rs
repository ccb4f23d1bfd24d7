//! Exit codes, which match those of Vault's CLI.

/// The command succeeded.
pub const SUCCESS: u8 = 0;
/// An error in the flags, the input or a local file.
pub const LOCAL_ERROR: u8 = 1;
/// An error from the cluster or the network.
pub const SERVER_ERROR: u8 = 2;
/// As `vault` or `bao`, the first argument is not a command.
pub const UNKNOWN_COMMAND: u8 = 127;
