//! Exit codes, which match those of Vault's CLI.

pub(crate) const SUCCESS: u8 = 0;
/// An error in the flags, the input or a local file.
pub(crate) const LOCAL_ERROR: u8 = 1;
/// An error from the cluster or the network.
pub(crate) const SERVER_ERROR: u8 = 2;
