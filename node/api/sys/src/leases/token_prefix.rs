//! Revoking tokens by where they were made: what `sys/leases/revoke-prefix/auth/…` means.
//!
//! All of an auth method end with the entry that says so. Where only some of its tokens are meant, or those
//! that other tokens have made, nothing but their own rows tells which they are: then the order stands in
//! the row that asks for a sweep, and the sweep ends them.

use conclave_barrier::Transaction;
use prost::Message;

use super::record::TokenRecord;
use super::{find_by_lease, method, store, sweep};
use crate::mounts::{AUTH_PREFIX, MountRecord, MountTable};
use crate::{Core, Error, ErrorCode, leases, namespaces};

/// Orders that may wait for the same sweep.
const ORDERS_MAX: usize = 256;

/// Tokens that are to end: those made at or below a path until a time. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct OrderRecord {
    /// Of the namespace that they were made in; empty: the root.
    #[prost(bytes = "vec", tag = "1")]
    namespace: Vec<u8>,
    /// What the tokens of the auth method hang on that gave them; empty: no login did.
    #[prost(bytes = "vec", tag = "2")]
    method: Vec<u8>,
    /// Whole segments; of logins relative to the mount, which may move meanwhile.
    #[prost(string, tag = "3")]
    path: String,
    #[prost(uint64, tag = "4")]
    ordered_ms: u64,
}

impl OrderRecord {
    /// Whether this is one of them. A token that lives for ever is nobody's lease, and stays.
    pub(super) fn is_about(&self, token: &TokenRecord) -> bool {
        let method: &[u8] = if token.mount_path_bytes > 0 { &token.parent } else { &[] };
        let path = token.path.get(token.mount_path_bytes as usize..).unwrap_or_default();
        token.expires_ms > 0
            && token.created_ms <= self.ordered_ms
            && token.namespace == self.namespace
            && method == self.method
            && leases::is_below(path, &self.path)
    }
}

/// Revokes all tokens of the transaction's namespace that were made at or below `path` until now, or the
/// one whose lease it names. True: a sweep is to end some of them, see [`sweep::finish`].
pub(crate) fn revoke_below(
    core: &Core,
    tx: &mut Transaction,
    path: &str,
    now_ms: u64,
) -> Result<bool, Error> {
    let inside = [path, "/"].concat();
    if !inside.starts_with(AUTH_PREFIX) {
        return Ok(false);
    }
    if let Some((hash, token)) = find_by_lease(core, tx, path, now_ms)? {
        store::delete(&core.barrier, tx, &hash, &token)?;
        return Ok(false);
    }
    let table = core.mounts.at(tx)?;
    revoke_methods(core, tx, &table, |mount| mount.path.starts_with(&inside))?;
    let (method, path) = match table.find(&inside) {
        Some(mount) if mount.path == inside => return Ok(false),
        Some(mount) => (mount.token_parent.clone(), &path[mount.path.len()..]),
        None => (Vec::new(), path),
    };
    let namespace = namespaces::stored_id(tx.namespace());
    let order = OrderRecord { namespace, method, path: path.to_owned(), ordered_ms: now_ms };
    let mut asked = sweep::asked(tx)?.unwrap_or_default();
    if asked.orders.len() >= ORDERS_MAX {
        return Err(Error::new(
            ErrorCode::Busy,
            "too many revocations by prefix are in progress; try again later",
        ));
    }
    asked.orders.push(order);
    sweep::put_asked(tx, &asked)?;
    Ok(true)
}

/// Ends all that these mounts have given; their next logins yield tokens as before.
fn revoke_methods(
    core: &Core,
    tx: &mut Transaction,
    table: &MountTable,
    is_meant: impl Fn(&MountRecord) -> bool,
) -> Result<(), Error> {
    let mut begun = Vec::new();
    for mount in table.mounts().filter(|mount| is_meant(mount)) {
        method::end(tx, mount)?;
        begun.push(method::begin(&core.ports, tx, mount.clone())?);
    }
    if begun.is_empty() {
        return Ok(());
    }
    table.rewrite(tx, |mounts| {
        mounts.retain(|mount| !is_meant(mount));
        mounts.extend(begun);
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let order =
            OrderRecord { namespace: vec![1], method: vec![2], path: "p".into(), ordered_ms: 3 };
        let asked = sweep::AskedRecord { orders: vec![order] };
        assert_eq!(hex::encode(asked.encode_to_vec()), "0a0b0a01011201021a01702003");
    }
}
