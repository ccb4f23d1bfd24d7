//! Secrets of the cluster itself, such as the key of its certificate authority.

use bytes::Bytes;
use conclave_barrier::Transaction;
use zeroize::Zeroizing;

use crate::{Error, errors, rows};

/// The name of the key that verifies the cluster's backups. The key is public. It is stored here so
/// that replacing it requires the cluster's keys.
pub const BACKUP_PUBLIC_KEY: &str = "backup-public-key";

/// Reads a secret.
pub fn get(tx: &mut Transaction, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
    let row = tx.get(&rows::cluster_secret(name)).map_err(errors::from_barrier)?;
    Ok(row.map(|row| Zeroizing::new(row.value.to_vec())))
}

/// Stores or replaces a secret.
pub fn put(tx: &mut Transaction, name: &str, bytes: &[u8]) -> Result<(), Error> {
    let value = Bytes::copy_from_slice(bytes);
    tx.put(&rows::cluster_secret(name), value).map_err(errors::from_barrier)
}
