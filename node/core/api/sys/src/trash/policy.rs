//! ACL policies in the trash, each with its versions.

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::policy_store::{self, PolicyRecord};
use conclave_kernel::trash::Entry;
use conclave_kernel::{Error, rows};
use conclave_policy::Capability;
use prost::Message;

use super::index;
use super::scope::Scope;
use crate::policy_versions::History;

pub(super) const KIND: &str = "policy";

const PREFIX: &str = "sys/policies/acl/";

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct DeletedPolicy {
    #[prost(message, required, tag = "1")]
    policy: PolicyRecord,
    #[prost(message, required, tag = "2")]
    history: History,
}

/// Keeps a policy that is being deleted, or erases its versions if the trash is off.
pub(crate) fn keep(cx: &mut Context<'_>, name: &str) -> Result<(), Error> {
    let Some(policy) = rows::read(cx.tx, &rows::policy(name))? else { return Ok(()) };
    let deleted = DeletedPolicy { policy, history: History::take(cx.tx, name)? };
    if !index::add(cx, KIND, &[PREFIX, name].concat(), &deleted)? {
        deleted.history.erase(cx.tx)?;
    }
    Ok(())
}

/// Stores the policy with the version and expiry that it had, and returns warnings.
pub(super) fn restore(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    entry: &Entry,
) -> Result<Vec<String>, Error> {
    scope.require(Capability::Update, &entry.name)?;
    let name = entry.name.strip_prefix(PREFIX).unwrap_or_default();
    if rows::read::<PolicyRecord>(tx, &rows::policy(name))?.is_some() {
        return Err(Error::invalid(
            "a policy with this name exists; delete it, and restore this one by its 'id'",
        ));
    }
    let DeletedPolicy { policy, history } = index::object(tx, entry)?;
    rows::write(tx, &rows::policy(name), &policy)?;
    history.store(tx, name)?;
    policy_store::invalidate_acls(tx)?;
    let has_expired = policy_store::load(tx, name, scope.call.now_ms)?.is_none();
    Ok(Vec::from_iter(has_expired.then(|| "the policy has expired and grants nothing".into())))
}

pub(super) fn erase(tx: &mut Transaction, entry: &Entry) -> Result<(), Error> {
    index::object::<DeletedPolicy>(tx, entry)?.history.erase(tx)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let policy = PolicyRecord { version: 1, ..PolicyRecord::default() };
        let deleted = DeletedPolicy { policy, history: History::default() };
        assert_eq!(hex::encode(deleted.encode_to_vec()), "0a0218011200");
    }
}
