//! Token roles in the trash.

use conclave_kernel::Error;
use conclave_kernel::restorable::{Kind, Restorable, Restoring, name_in_use};
use conclave_kernel::tokens::{self, RoleRecord};
use prost::Message;

/// The kinds of trash entries below `auth/token/`.
pub const TRASH_KINDS: &[Kind] = &[Kind::of::<DeletedRole>()];

/// Tags are never reused.
#[derive(Message)]
#[doc(hidden)]
pub struct DeletedRole {
    #[prost(message, required, tag = "1")]
    pub role: RoleRecord,
}

impl Restorable for DeletedRole {
    const KIND: &str = "token-role";

    fn restore(self, cx: &mut Restoring<'_>) -> Result<(), Error> {
        let name = cx.path.rsplit('/').next().unwrap_or_default();
        if tokens::load_role(cx.tx, name)?.is_some() {
            return Err(name_in_use("a token role"));
        }
        tokens::put_role(cx.tx, name, &self.role)
    }
}
