//! The cluster setting `safeguards`, which selects the safer defaults that could change the result
//! of a script.
//!
//! It describes the cluster, not its data, so a restore in place keeps the current value.

use conclave_barrier::Transaction;

use crate::{Error, cluster_secrets};

/// The feature level from which every member honors the setting.
pub const FEATURE_LEVEL: u32 = 7;

/// The name of the cluster secret that stores the setting, as one byte.
pub const RECORD: &str = "safeguards";

/// The longest life, with renewals, that the setting gives a token for which nobody has chosen one.
pub const TOKEN_LIFETIME_MS: u64 = 24 * 60 * 60 * 1000;

/// Whether the setting is on. It works in a transaction of any namespace.
pub fn is_on(tx: &mut Transaction) -> Result<bool, Error> {
    Ok(cluster_secrets::get(tx, RECORD)?.is_some_and(|value| value[..] == [1]))
}

/// Turns the setting on or off. **The cluster must have [`FEATURE_LEVEL`].**
pub fn set(tx: &mut Transaction, is_on: bool) -> Result<(), Error> {
    cluster_secrets::put(tx, RECORD, &[u8::from(is_on)])
}
