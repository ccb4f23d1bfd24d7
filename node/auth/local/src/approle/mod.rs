//! Machines: a role says what a machine may do, and a secret id is what one of them proves it with.
//!
//! ```text
//! roles/<name>                     RoleRecord: what a login yields, and the key of its secret ids
//! role-ids/<hash of the role id>   the name of the role
//! folded-role-ids/<hash>           the same for an id with capitals, by its lower case
//! secret-ids/<role>/<accessor>     SecretIdRecord: until when, how often, from where
//! ends/<hour>/<role>.<accessor>    a secret id that ends in that hour
//! counted/<epoch>/<role>.<accessor>   one that ends when its uses are over, or a restore gives them back
//! spellings/<name in lower case>   the roles that an earlier version stored with capitals
//! spellings-indexed                how far that index is built
//! gone/<role>                      a role that was deleted and may still have secret ids
//! ```
//!
//! `<role>` is random and never used again, so a role that is made anew under an old name takes over
//! no secret id. What must hold:
//!
//! - **The accessor is the keyed hash of the secret id**: `HMAC-SHA256(key of the role, secret id)`,
//!   122 bits of it. So a login finds its row without an index, the row holds nothing that opens
//!   anything, and an accessor means something at its own role alone.
//! - **A secret id for k uses yields k tokens.** The login reads its row and takes the use off it in
//!   the entry that makes the token; of logins that race for the last one, on whatever node, one wins.
//!   After a restore nobody knows which uses were taken since the backup, so those with a count have ended.
//! - **Whoever may not log in learns no more than that.** An unknown role id, a wrong secret id, one that
//!   has ended and one from elsewhere cost the same look-ups and have one answer. Where a secret id was
//!   right and came from a wrong address, the node's log says so: it may have been stolen.
//! - **Role names ignore case.** The core resolves a name before the policy check; see `spellings.rs`.
//!
//! Failed logins lock nobody out. A role id is no secret and stands for all machines of a kind, so whoever
//! knew it could keep them out, and nobody guesses 122 bits. Nor does a failure cost a password hash here, so
//! counting would let any stranger write to the log at will, and push users' counts out of the table.

mod derive;
mod issued;
mod login;
mod record;
mod role_id;
mod roles;
mod secret_id;
mod secret_ids;
mod settings;
mod single;
mod spellings;
mod sweep;
mod terms;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use conclave_mount::{
    Class, Engine, EngineError, MountOptions, Request, Router, Storage, TokenFields, delete, get,
    list, post,
};

use issued::{AccessorBody, SecretIdBody, destroy, look_up};
use record::RoleRecord;

static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let role = "Create, update, read or delete a role.";
    let by_accessor = "Destroy a secret ID by accessor.";
    let local = "Whether secret IDs are marked as local to this cluster. They always are.";
    Router::auth("approle")
        .serving([
            post("login", "Log in with a role ID and a secret ID.", login::log_in)
                .public()
                .concurrent(),
            list("role/", "List roles.", roles::list),
            get("role/:role", role, roles::read),
            post("role/:role", role, roles::write).creates("roles/:role"),
            delete("role/:role", role, roles::delete),
            get("role/:role/role-id", "Read or set a role's ID.", role_id::read),
            post("role/:role/role-id", "Read or set a role's ID.", role_id::write),
            list(
                "role/:role/secret-id/",
                "List the accessors of a role's secret IDs.",
                secret_ids::list,
            ),
            post("role/:role/secret-id", "Generate a secret ID.", secret_ids::generate)
                .concurrent(),
            post(
                "role/:role/custom-secret-id",
                "Register a custom secret ID.",
                secret_ids::register,
            )
            .concurrent(),
            post(
                "role/:role/secret-id/lookup",
                "Read a secret ID's properties.",
                look_up::<SecretIdBody>,
            )
            .read_only(),
            post("role/:role/secret-id/destroy", "Destroy a secret ID.", destroy::<SecretIdBody>),
            delete("role/:role/secret-id/destroy", "Destroy a secret ID.", destroy::<SecretIdBody>),
            post(
                "role/:role/secret-id-accessor/lookup",
                "Read a secret ID's properties by accessor.",
                look_up::<AccessorBody>,
            )
            .read_only(),
            post("role/:role/secret-id-accessor/destroy", by_accessor, destroy::<AccessorBody>),
            delete("role/:role/secret-id-accessor/destroy", by_accessor, destroy::<AccessorBody>),
        ])
        .serving(single::routes())
        .serving([
            get("role/:role/local-secret-ids", local, single::read_local),
            post("tidy/secret-id", "Remove expired secret IDs from storage.", sweep::tidy),
        ])
        .on_unknown_path(|path| {
            crate::unknown_path(path == "role" || ROUTER.has_path(path.trim_end_matches('/')))
        })
});

/// The AppRole auth method.
#[derive(Debug, Default)]
pub struct AppRole;

impl AppRole {
    /// Creates the method.
    #[must_use]
    pub fn new() -> Self {
        Self
    }
}

impl Engine for AppRole {
    fn kind(&self) -> &'static str {
        "approle"
    }

    fn class(&self) -> Class {
        Class::Auth
    }

    fn router(&self, _: &MountOptions) -> Option<&Router> {
        Some(&ROUTER)
    }

    fn fold_case(&self, path: &str) -> Option<String> {
        crate::name::fold(path, "role/")
    }

    fn stored_path(
        &self,
        path: &str,
        storage: &mut dyn Storage,
    ) -> Result<Option<String>, EngineError> {
        let Some((name, rest)) = crate::name::split(path, "role/") else { return Ok(None) };
        Ok(Some(["role/", &spellings::stored_name(storage, name)?, rest].concat()))
    }

    fn login_role(&self, request: &Request, storage: &mut dyn Storage) -> Option<String> {
        login::role_name(request, storage)
    }

    fn token_fields(
        &self,
        metadata: &BTreeMap<String, String>,
        storage: &mut dyn Storage,
    ) -> Result<Option<TokenFields>, EngineError> {
        let Some(name) = metadata.get(login::ROLE_NAME) else { return Ok(None) };
        Ok(RoleRecord::load(storage, name)?.map(|role| role.token))
    }

    fn sweep(&self, now_ms: u64, storage: &mut dyn Storage) -> Result<(), EngineError> {
        spellings::index_some(storage)?;
        sweep::sweep(now_ms, storage)
    }
}
