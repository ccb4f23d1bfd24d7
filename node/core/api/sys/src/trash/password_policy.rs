//! Password policies in the trash. Restored connections and roles refer to them by name.

use conclave_kernel::endpoint::Context;
use conclave_kernel::password_policy::{self, PasswordPolicyRecord};
use conclave_kernel::restorable::{Restorable, Restoring, name_in_use};
use conclave_kernel::{Error, Response};
use conclave_routes::trash::Kind;
use prost::Message;

const PREFIX: &str = "sys/policies/password/";

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct DeletedPolicy {
    #[prost(string, tag = "1")]
    text: String,
    #[prost(string, tag = "2")]
    entropy_source: String,
}

/// Puts a password policy that is being deleted into the trash.
pub(crate) fn keep(cx: &mut Context<'_>, name: &str) -> Result<Response, Error> {
    let Some(text) = password_policy::text(cx.tx, name)? else { return Ok(Response::empty()) };
    let entropy_source = password_policy::entropy_source(cx.tx, name)?;
    cx.discard(&[PREFIX, name].concat(), DeletedPolicy { text, entropy_source })
}

impl Restorable for DeletedPolicy {
    const KIND: &str = Kind::PasswordPolicy.name();
    const LEVEL: u32 = 5;
    const USES_RESERVE: bool = true;

    fn restore(self, cx: &mut Restoring<'_>) -> Result<(), Error> {
        let name = cx.path.strip_prefix(PREFIX).unwrap_or_default();
        if password_policy::text(cx.tx, name)?.is_some() {
            return Err(name_in_use("a password policy"));
        }
        PasswordPolicyRecord::new(self.text, self.entropy_source).store(cx.tx, name)
    }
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
