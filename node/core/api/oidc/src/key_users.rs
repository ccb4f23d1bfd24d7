//! Indexes the roles and clients of each key, to block its deletion and to build key sets.
//!
//! ```text
//! oidc/key-users/<key>/roles/<role>       written and removed with the role
//! oidc/key-users/<key>/clients/<client>   likewise
//! ```

use bytes::Bytes;
use conclave_barrier::Transaction;
use conclave_kernel::{Error, errors, rows};

use crate::store;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum User {
    Role,
    Client,
}

impl User {
    const fn directory(self) -> &'static str {
        match self {
            Self::Role => "roles",
            Self::Client => "clients",
        }
    }
}

const KEY_USERS: &str = "key-users";

/// Moves a role or client from its previous key to its current one.
pub(crate) fn reassign(
    tx: &mut Transaction,
    user: User,
    name: &str,
    before: Option<&str>,
    now: Option<&str>,
) -> Result<(), Error> {
    let row = |key: &str| rows::oidc(&[KEY_USERS, key, user.directory(), name]);
    if let Some(before) = before.filter(|before| now != Some(*before)) {
        tx.delete(&row(before)).map_err(errors::from_barrier)?;
    }
    match now {
        Some(now) if before != Some(now) => {
            tx.put(&row(now), Bytes::new()).map_err(errors::from_barrier)
        }
        _ => Ok(()),
    }
}

/// The names of a key's users, sorted.
pub(crate) fn of(tx: &mut Transaction, key: &str, user: User) -> Result<Vec<String>, Error> {
    store::below(tx, &[KEY_USERS, key, user.directory()])
}

pub(crate) fn any(tx: &mut Transaction, key: &str, user: User) -> Result<bool, Error> {
    store::has_any(tx, &[KEY_USERS, key, user.directory()])
}
