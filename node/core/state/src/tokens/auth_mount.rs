//! The common parent of an auth mount's tokens. It is a token record under a random hash, and
//! deleting it revokes all of them, with their children and leases.

use conclave_barrier::Transaction;
use conclave_ports::Ports;

use super::record::TokenRecord;
use super::{store, tidy};
use crate::mounts::MountRecord;
use crate::{Error, errors, expiration, namespaces, rows};

/// Creates the parent of a mount's future tokens, and returns the mount to store.
pub fn create_parent(
    ports: &Ports,
    tx: &mut Transaction,
    mount: MountRecord,
) -> Result<MountRecord, Error> {
    let hash: [u8; 32] = ports.random();
    let record = TokenRecord {
        path: mount.path.clone(),
        namespace: namespaces::stored_id(tx.namespace()),
        ..TokenRecord::default()
    };
    store::put(tx, &hash, &record)?;
    Ok(MountRecord { token_parent: hash.to_vec(), ..mount })
}

/// Revokes all tokens that the mount has issued.
pub fn revoke_all(tx: &mut Transaction, mount: &MountRecord) -> Result<(), Error> {
    let Ok(hash) = <[u8; 32]>::try_from(mount.token_parent.as_slice()) else { return Ok(()) };
    expiration::revoke_leases_of(tx, &hash)?;
    tx.delete(&rows::token(&hash)).map_err(errors::from_barrier)?;
    tidy::request(tx)
}
