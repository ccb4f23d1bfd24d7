//! Stored password policies, with which engines generate passwords.

use conclave_barrier::Transaction;
use prost::Message;

use crate::{Error, errors, policy_store, rows};

#[doc(hidden)]
#[expect(deprecated, reason = "released paths")]
pub use crate::deprecated::{put, put_with_source};
pub use conclave_password_policy::{PasswordPolicy, PasswordPolicyError};

/// The maximum size of a policy.
pub const TEXT_BYTES_MAX: usize = 64 << 10;

/// A password policy as it is stored. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct PasswordPolicyRecord {
    /// The policy in HCL.
    #[prost(string, tag = "1")]
    pub text: String,
    /// As the client sent it. Passwords always come from the operating system's entropy.
    #[prost(string, tag = "2")]
    pub entropy_source: String,
}

impl PasswordPolicyRecord {
    /// A record of a policy that was parsed and checked.
    pub fn new(text: String, entropy_source: String) -> Self {
        Self { text, entropy_source }
    }

    /// Stores the policy under this name.
    pub fn store(&self, tx: &mut Transaction, name: &str) -> Result<(), Error> {
        rows::write(tx, &rows::password_policy(name), self)
    }
}

/// The text of the policy with this name.
pub fn text(tx: &mut Transaction, name: &str) -> Result<Option<String>, Error> {
    let record: Option<PasswordPolicyRecord> = rows::read(tx, &rows::password_policy(name))?;
    Ok(record.map(|record| record.text))
}

/// Loads and parses a policy.
pub fn load(tx: &mut Transaction, name: &str) -> Result<Option<PasswordPolicy>, Error> {
    let Some(text) = text(tx, name)? else { return Ok(None) };
    let policy = PasswordPolicy::parse(&text)
        .map_err(|error| Error::internal(format!("a stored policy does not parse: {error}")))?;
    Ok(Some(policy))
}

/// The entropy source of a policy; empty if it has none.
pub fn entropy_source(tx: &mut Transaction, name: &str) -> Result<String, Error> {
    let record: Option<PasswordPolicyRecord> = rows::read(tx, &rows::password_policy(name))?;
    Ok(record.unwrap_or_default().entropy_source)
}

/// Deletes a policy if it exists.
pub fn delete(tx: &mut Transaction, name: &str) -> Result<(), Error> {
    tx.delete(&rows::password_policy(name)).map_err(errors::from_barrier)
}

/// All policy names, sorted.
pub fn names(tx: &mut Transaction) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    policy_store::collect_names(tx, &rows::password_policies(), "", &mut names)?;
    names.sort_unstable();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let record = PasswordPolicyRecord { text: "t".into(), entropy_source: String::new() };
        assert_eq!(hex::encode(record.encode_to_vec()), "0a0174");
    }
}
