//! Password policies in the trash. Restored connections and roles refer to them by name.

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::trash::Entry;
use conclave_kernel::{Error, password_policy};
use conclave_policy::Capability;
use prost::Message;

use super::index;
use super::scope::Scope;

pub(super) const KIND: &str = "password-policy";

/// The feature level from which every member knows this kind.
const LEVEL: u32 = 5;

const PREFIX: &str = "sys/policies/password/";

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct DeletedPolicy {
    #[prost(string, tag = "1")]
    text: String,
    #[prost(string, tag = "2")]
    entropy_source: String,
}

/// Keeps a policy that is being deleted.
pub(crate) fn keep(cx: &mut Context<'_>, name: &str) -> Result<(), Error> {
    if cx.kernel.operator.feature_level() >= LEVEL
        && let Some(text) = password_policy::text(cx.tx, name)?
    {
        let entropy_source = password_policy::entropy_source(cx.tx, name)?;
        index::add(cx, KIND, &[PREFIX, name].concat(), &DeletedPolicy { text, entropy_source })?;
    }
    Ok(())
}

pub(super) fn restore(scope: &Scope<'_>, tx: &mut Transaction, entry: &Entry) -> Result<(), Error> {
    scope.require(Capability::Update, &entry.name)?;
    let name = entry.name.strip_prefix(PREFIX).unwrap_or_default();
    if password_policy::text(tx, name)?.is_some() {
        return Err(Error::invalid(
            "a password policy with this name exists; delete it, and restore this one by its 'id'",
        ));
    }
    let DeletedPolicy { text, entropy_source } = index::object(tx, entry)?;
    password_policy::PasswordPolicyRecord::new(text, entropy_source).store(tx, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let deleted = DeletedPolicy { text: "a".into(), entropy_source: "b".into() };
        assert_eq!(hex::encode(deleted.encode_to_vec()), "0a0161120162");
    }
}
