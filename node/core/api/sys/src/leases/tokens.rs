//! Presents tokens as leases, with IDs such as `auth/userpass/login/anna/h<token hash>`.
//!
//! No lease is stored: a lookup reads the token's record, and a listing scans all tokens.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_kernel::mounts::MountTable;
use conclave_kernel::tokens::{self, TokenRecord, is_valid, visit_all};
use conclave_kernel::{Error, Kernel};

const MARK: char = 'h';

/// Finds the valid token with this lease ID, and its hash.
pub(super) fn find_by_lease(
    kernel: &Kernel,
    tx: &mut Transaction,
    id: &str,
    now_ms: u64,
) -> Result<Option<([u8; 32], TokenRecord)>, Error> {
    let Some(hash) = decode_hash(id) else { return Ok(None) };
    let Some(token) = tokens::load(tx, &hash)? else { return Ok(None) };
    let mounts = kernel.mounts.at(tx)?;
    let name = Methods::of(&mounts).lease_id(&hash, &token);
    if name.is_none() || !token.is_of(tx) || !is_valid(tx, &token, now_ms)? {
        return Ok(None);
    }
    // Returning `None` would report a successful revocation while the token stays valid.
    if name.as_deref() != Some(id) {
        return Err(Error::invalid(
            "this token's lease is under another path; its auth mount may have moved; list \
             'sys/leases/lookup'",
        ));
    }
    Ok(Some((hash, token)))
}

fn decode_hash(id: &str) -> Option<[u8; 32]> {
    let (_, name) = id.rsplit_once('/')?;
    hex::decode(name.strip_prefix(MARK)?).ok()?.try_into().ok()
}

/// Passes the token leases and directories directly below a path to `add`, in any order.
pub(super) async fn list_leases(
    kernel: &Kernel,
    tx: &mut Transaction,
    path: &str,
    now_ms: u64,
    mut add: impl FnMut(&str),
) -> Result<(), Error> {
    let mounts = kernel.mounts.at(tx)?;
    let methods = Methods::of(&mounts);
    visit_all(&kernel.barrier, tx, now_ms, |tx, hash, token| {
        let id = methods.lease_id(hash, &token).filter(|_| token.is_of(tx));
        if let Some(name) = id.as_deref().and_then(|id| name_below(id, path)) {
            add(name);
        }
    })
    .await
}

/// The lease or directory through which `id` appears in a listing of `path`.
pub(super) fn name_below<'a>(id: &'a str, path: &str) -> Option<&'a str> {
    let below = if path.is_empty() { id } else { id.strip_prefix(path)?.strip_prefix('/')? };
    below.split_inclusive('/').next()
}

/// Auth mount paths by token parent, so that lease IDs follow a moved mount.
struct Methods<'a>(BTreeMap<&'a [u8], &'a str>);

impl<'a> Methods<'a> {
    fn of(mounts: &'a MountTable) -> Self {
        let methods = mounts.mounts().filter(|mount| !mount.token_parent.is_empty());
        Self(methods.map(|mount| (mount.token_parent.as_slice(), mount.path.as_str())).collect())
    }

    /// Non-expiring tokens and wrapping tokens have no lease ID.
    fn lease_id(&self, hash: &[u8; 32], token: &TokenRecord) -> Option<String> {
        if token.expires_ms == 0 || token.wraps() {
            return None;
        }
        let (mount, path) = match self.0.get(token.parent.as_slice()) {
            Some(mount) => (*mount, token.path.get(token.mount_path_bytes as usize..)?),
            None => ("", token.path.as_str()),
        };
        Some(format!("{mount}{path}/{MARK}{}", hex::encode(hash)))
    }
}
