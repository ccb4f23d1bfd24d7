//! Tokens, and what belongs to them: roles, cubbyholes, leases and lockouts.
//!
//! ```text
//! sys/token/id/<salted ID>                    a token, with its ID and its parent's in clear
//! sys/token/{accessor,parent}/…               indexes
//! sys/token/roles/<name>                      a token role
//! sys/expire/id/<creation path>/<salted ID>   the token's lease, which holds its expiry
//! ```

mod cubbyhole;
mod keys;
mod lockouts;
mod roles;
mod token;
mod tree;

#[cfg(test)]
mod tests;

use std::rc::Rc;

use crate::grants::Mounts;
use crate::{Error, Mount, Namespace, Result, leases};

/// Runs once, after every mount is filled. Trees and leases can span namespaces.
pub(crate) fn import(namespaces: &[Rc<Namespace>], mounts: &[Mount]) -> Result {
    for namespace in namespaces {
        if namespace.path.is_empty() {
            keys::import(namespace)?;
            let batch_tokens = || Err::<(), _>(Error::manual(BATCH_TOKENS));
            namespace.source.object("auth/token/", batch_tokens)?;
        }
        roles::import(namespace)?;
        lockouts::import(namespace, mounts)?;
    }
    let mounts = Mounts::new(mounts);
    let outcomes = tree::import(namespaces, &mounts)?;
    for namespace in namespaces {
        leases::import(namespace, &mounts, &outcomes)?;
        namespace.cubbyhole.discard("", "cubbyhole entries without a token");
        for key in ["sys/token/accessor/", "sys/token/parent/", "sys/token/salt"] {
            namespace.source.discard(key, "index entries");
        }
    }
    Ok(())
}

const BATCH_TOKENS: &str = "batch tokens are not imported, because Vault does not store them; \
                            clients that hold one must log in again";
