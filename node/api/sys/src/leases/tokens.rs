//! Tokens as leases: `sys/leases` knows what a login gave by where it was given.
//!
//! ```text
//! auth/userpass/login/anna/h<keyed hash of the token's text, in hexadecimal>
//! ```
//!
//! Nothing is stored for that, since a login is one small entry: the hash names the token's row, and the
//! row says where it was made. So a lease is found at once, and a list looks at all tokens.

use std::collections::{BTreeMap, BTreeSet};

use conclave_barrier::Transaction;

use super::record::TokenRecord;
use super::{lives, store};
use crate::mounts::MountTable;
use crate::{Core, Error, errors, rows};

/// Tokens that one list looks at.
const SURVEY_MAX: usize = 100_000;

/// What stands before the hash.
const MARK: char = 'h';

/// The token that a lease is for, if it lives, and its hash.
pub(crate) fn find_by_lease(
    core: &Core,
    tx: &mut Transaction,
    id: &str,
    now_ms: u64,
) -> Result<Option<([u8; 32], TokenRecord)>, Error> {
    let Some(hash) = decode_hash(id) else { return Ok(None) };
    let Some(token) = store::load(tx, &hash)? else { return Ok(None) };
    let mounts = core.mounts.at(tx)?;
    let name = Methods::of(&mounts).lease_id(&hash, &token);
    if name.is_none() || !token.is_of(tx) || !lives(tx, &token, now_ms)? {
        return Ok(None);
    }
    // Revoking what is gone succeeds: that must not be said of a token that lives.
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

/// What stands directly below a path where tokens are leases; directories end in a slash. With a warning
/// where there may be more.
pub(crate) fn list_leases(
    core: &Core,
    tx: &mut Transaction,
    path: &str,
    now_ms: u64,
) -> Result<(BTreeSet<String>, Option<String>), Error> {
    let mounts = core.mounts.at(tx)?;
    let (methods, mut names) = (Methods::of(&mounts), BTreeSet::new());
    let warning = visit(tx, now_ms, |hash, token| {
        let id = methods.lease_id(hash, &token);
        let below = id.as_deref().and_then(|id| match path {
            "" => Some(id),
            _ => id.strip_prefix(path)?.strip_prefix('/'),
        });
        names.extend(below.and_then(|below| below.split_inclusive('/').next()).map(str::to_owned));
    })?;
    Ok((names, warning))
}

/// Shows every token of the transaction's namespace that somebody has and that lives. With a warning where
/// there may be more.
pub(crate) fn visit(
    tx: &mut Transaction,
    now_ms: u64,
    mut show: impl FnMut(&[u8; 32], TokenRecord),
) -> Result<Option<String>, Error> {
    let found = tx.survey(&rows::tokens(), SURVEY_MAX).map_err(errors::from_barrier)?;
    for hash in found.names.iter().filter_map(|name| rows::decode_hash(name)) {
        let Some(token) = store::load(tx, &hash)? else { continue };
        if token.is_somebodys() && token.is_of(tx) && lives(tx, &token, now_ms)? {
            show(&hash, token);
        }
    }
    Ok(found
        .more
        .then(|| format!("only the first {SURVEY_MAX} tokens were examined; tidy the token store")))
}

/// The paths of auth methods, by what their tokens hang on: a method moves, and what it gave moves along.
struct Methods<'a>(BTreeMap<&'a [u8], &'a str>);

impl<'a> Methods<'a> {
    fn of(mounts: &'a MountTable) -> Self {
        let methods = mounts.mounts().filter(|mount| !mount.token_parent.is_empty());
        Self(methods.map(|mount| (mount.token_parent.as_slice(), mount.path.as_str())).collect())
    }

    /// What a token is called as a lease. One that lives for ever is nobody's, and what opens a wrapped
    /// answer is called by its accessor alone.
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
