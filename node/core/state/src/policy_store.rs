//! Stored ACL policies, and the built-in ones.
//!
//! A name with slashes, such as `team/reader`, is stored in a directory. An invalid name in a token
//! refers to no policy.

use bytes::Bytes;
use conclave_barrier::{Path, Transaction};
use conclave_policy::Policy;
use prost::Message;

use crate::{Error, errors, rows};

pub use conclave_policy::ROOT_POLICY;

/// The policy that tokens receive unless they opt out.
pub const DEFAULT_POLICY: &str = conclave_policy::internal::DEFAULT_POLICY;

/// The policy of wrapping tokens, which no other token can have.
pub const WRAPPING_POLICY: &str = "response-wrapping";

/// The maximum length of a policy name.
pub const NAME_BYTES_MAX: usize = 512;

const NAME_SEGMENTS_MAX: usize = 16;

/// A policy as it is stored. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PolicyRecord {
    /// The source text.
    #[prost(string, tag = "1")]
    pub text: String,
    /// The time of the last write.
    #[prost(uint64, tag = "2")]
    pub modified_ms: u64,
    /// Incremented by every write.
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// Whether writes must use check-and-set with the current version.
    #[prost(bool, tag = "4")]
    pub cas_required: bool,
    /// The expiry time; 0 for never.
    #[prost(uint64, tag = "5")]
    pub expires_ms: u64,
    /// Whether the policy grants access in namespaces created after it. Format 1 does not set
    /// this, so that an upgrade does not widen its policies.
    #[prost(bool, tag = "6")]
    pub covers_later_namespaces: bool,
}

impl PolicyRecord {
    fn lives(&self, now_ms: u64) -> bool {
        self.expires_ms == 0 || now_ms < self.expires_ms
    }
}

/// The revision of a policy's last write; 0 for a built-in policy.
#[derive(Clone, Copy, Default)]
pub struct PolicyRevision(u64);

impl PolicyRevision {
    /// Reads a policy's revision. `root` and policies that cover later namespaces get the maximum.
    pub fn of(tx: &mut Transaction, name: &str) -> Result<Self, Error> {
        if name == ROOT_POLICY
            || load_with_expired(tx, name)?.is_some_and(|record| record.covers_later_namespaces)
        {
            return Ok(Self(u64::MAX));
        }
        tx.revision_of(&rows::policy(name)).map(Self).map_err(errors::from_barrier)
    }

    /// Whether the policy grants anything in a child namespace created at revision `made_after`.
    pub fn reaches(self, made_after: u64) -> bool {
        self.0 > made_after
    }
}

/// Loads a policy. `default` has a built-in text until it is overwritten.
pub fn load(tx: &mut Transaction, name: &str, now_ms: u64) -> Result<Option<PolicyRecord>, Error> {
    Ok(load_with_expired(tx, name)?.filter(|record| record.lives(now_ms)))
}

fn load_with_expired(tx: &mut Transaction, name: &str) -> Result<Option<PolicyRecord>, Error> {
    if !is_name(name) {
        return Ok(None);
    }
    if name == WRAPPING_POLICY {
        return Ok(Some(PolicyRecord { text: WRAPPING_TEXT.into(), ..PolicyRecord::default() }));
    }
    let built_in = || PolicyRecord { text: DEFAULT_TEXT.into(), ..PolicyRecord::default() };
    Ok(rows::read(tx, &rows::policy(name))?.or_else(|| (name == DEFAULT_POLICY).then(built_in)))
}

/// Loads and parses a policy. Its rules get its expiry, so that cached ACLs are recompiled then.
pub fn load_parsed(tx: &mut Transaction, name: &str) -> Result<Option<Policy>, Error> {
    if name == ROOT_POLICY {
        return Ok(Some(Policy::root()));
    }
    let Some(record) = load_with_expired(tx, name)? else { return Ok(None) };
    let parsed = Policy::parse(name, &record.text)
        .map_err(|error| Error::internal(format!("a stored policy does not parse: {error}")))?;
    Ok(Some(if record.expires_ms == 0 { parsed } else { parsed.expiring_at(record.expires_ms) }))
}

/// Whether a policy can have this name.
pub fn is_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.split('/').count() <= NAME_SEGMENTS_MAX
        && conclave_mount::path::check(name).is_ok()
}

/// Stores the next version of a policy. `parsed` must match its text.
pub fn put(
    tx: &mut Transaction,
    name: &str,
    record: PolicyRecord,
    parsed: &Policy,
) -> Result<(), Error> {
    if parsed.depends_on_logins() {
        let row = rows::policies_on_logins();
        tx.put(&row, Bytes::new()).map_err(errors::from_barrier)?;
    }
    let version = load_with_expired(tx, name)?.map_or(0, |record| record.version) + 1;
    let record = PolicyRecord { version, ..record };
    rows::write(tx, &rows::policy(name), &record)?;
    invalidate_acls(tx)
}

/// Deletes a policy if it exists.
pub fn delete(tx: &mut Transaction, name: &str) -> Result<(), Error> {
    if !is_name(name) {
        return Ok(());
    }
    tx.delete(&rows::policy(name)).map_err(errors::from_barrier)?;
    invalidate_acls(tx)
}

/// All policy names, sorted, including `root`, `default` and expired policies.
pub fn names(tx: &mut Transaction) -> Result<Vec<String>, Error> {
    let mut names = vec![ROOT_POLICY.to_owned(), DEFAULT_POLICY.to_owned()];
    collect_names(tx, &rows::policies(), "", &mut names)?;
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

/// Collects the policy names below `directory`. Name validation bounds the recursion depth.
pub(crate) fn collect_names(
    tx: &mut Transaction,
    directory: &Path,
    prefix: &str,
    names: &mut Vec<String>,
) -> Result<(), Error> {
    let page = tx.list(directory, None, usize::MAX).map_err(errors::from_barrier)?;
    for name in page.names {
        let full_name = [prefix, &name].concat();
        match name.strip_suffix('/') {
            None => names.push(full_name),
            Some(below) => {
                let mut directory = directory.clone();
                directory.segments.push(below.to_owned());
                collect_names(tx, &directory, &full_name, names)?;
            }
        }
    }
    Ok(())
}

/// Whether any policy has ever used alias metadata in a template. If not, a login that changes this
/// metadata need not invalidate ACLs.
pub fn depend_on_logins(tx: &mut Transaction) -> Result<bool, Error> {
    Ok(tx.get(&rows::policies_on_logins()).map_err(errors::from_barrier)?.is_some())
}

/// Invalidates the cached ACLs of the namespace on all nodes.
pub fn invalidate_acls(tx: &mut Transaction) -> Result<(), Error> {
    tx.put(&rows::authority(), Bytes::new()).map_err(errors::from_barrier)
}

/// The `default` policy. It lets a token manage itself, use its cubbyhole and unwrap responses.
const DEFAULT_TEXT: &str = r#"# Every token has this policy, unless it is created with no_default_policy.

# Look up, renew and revoke the token itself.
path "auth/token/lookup-self" {
  capabilities = ["read", "update"]
}
path "auth/token/renew-self" {
  capabilities = ["update"]
}
path "auth/token/revoke-self" {
  capabilities = ["update"]
}

# Read its own capabilities.
path "sys/capabilities-self" {
  capabilities = ["update"]
}
path "sys/internal/ui/resultant-acl" {
  capabilities = ["read"]
}

# Use its cubbyhole, and sessions for idempotent requests.
path "cubbyhole/*" {
  capabilities = ["create", "read", "update", "delete", "list"]
}
path "sys/sessions/open" {
  capabilities = ["update"]
}
path "sys/sessions/close" {
  capabilities = ["update"]
}

# Log in to clients of the OIDC provider.
path "identity/oidc/provider/+/authorize" {
  capabilities = ["read", "update"]
}

# Look up and renew a lease by its ID.
path "sys/leases/lookup" {
  capabilities = ["update"]
}
path "sys/leases/renew" {
  capabilities = ["update"]
}
path "sys/renew" {
  capabilities = ["update"]
}

# Check the status of a request that needs approval.
path "sys/control-group/request" {
  capabilities = ["update"]
}

# Wrap and unwrap responses, hash data and generate random bytes.
path "sys/wrapping/wrap" {
  capabilities = ["update"]
}
path "sys/wrapping/lookup" {
  capabilities = ["update"]
}
path "sys/wrapping/unwrap" {
  capabilities = ["update"]
}
path "sys/tools/hash" {
  capabilities = ["update"]
}
path "sys/tools/hash/*" {
  capabilities = ["update"]
}
path "sys/tools/random" {
  capabilities = ["update"]
}
path "sys/tools/random/*" {
  capabilities = ["update"]
}
"#;

/// The immutable policy of wrapping tokens, which allows only unwrapping. With `rewrap`, an
/// interceptor could keep a response indefinitely without detection.
const WRAPPING_TEXT: &str = r#"path "cubbyhole/response" {
  capabilities = ["read"]
}
path "sys/wrapping/unwrap" {
  capabilities = ["update"]
}
"#;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let record = PolicyRecord {
            text: "t".into(),
            modified_ms: 1,
            version: 2,
            cas_required: true,
            expires_ms: 3,
            covers_later_namespaces: true,
        };
        assert_eq!(hex::encode(record.encode_to_vec()), "0a017410011802200128033001");
    }

    #[test]
    fn the_built_in_policies_parse() {
        assert!(Policy::parse(DEFAULT_POLICY, DEFAULT_TEXT).is_ok());
        assert!(Policy::parse(WRAPPING_POLICY, WRAPPING_TEXT).is_ok());
    }
}
