//! What the tokens of an auth method hang on: a row among those of tokens, under a name that is the hash of
//! no text. So they all end with one row, however many were given, and with them whatever they have made
//! and were lent.

use conclave_barrier::Transaction;
use conclave_ports::Ports;

use super::record::TokenRecord;
use super::{store, sweep};
use crate::mounts::MountRecord;
use crate::{Error, errors, leases, namespaces, rows};

/// Lets logins at a mount yield tokens from the commit on: the mount as it is to be stored.
pub(crate) fn begin(
    ports: &Ports,
    tx: &mut Transaction,
    mount: MountRecord,
) -> Result<MountRecord, Error> {
    let place: [u8; 32] = ports.random();
    let record = TokenRecord {
        path: mount.path.clone(),
        namespace: namespaces::stored_id(tx.namespace()),
        ..TokenRecord::default()
    };
    store::put(tx, &place, &record)?;
    Ok(MountRecord { token_parent: place.to_vec(), ..mount })
}

/// Ends with the commit all tokens that logins at a mount have yielded.
pub(crate) fn end(tx: &mut Transaction, mount: &MountRecord) -> Result<(), Error> {
    let Ok(place) = <[u8; 32]>::try_from(mount.token_parent.as_slice()) else { return Ok(()) };
    leases::note_end_of_token(tx, &place)?;
    tx.delete(&rows::token(&place)).map_err(errors::from_barrier)?;
    sweep::ask(tx)
}
