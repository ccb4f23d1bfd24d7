//! The AppRole auth method: a machine logs in with a role ID and a secret ID.
//!
//! ```text
//! roles/<name>                        RoleRecord: token settings, and the key for secret IDs
//! role-ids/<hash of the role ID>      the role's name
//! folded-role-ids/<hash>              the same for a mixed-case role ID, by its lower case
//! secret-ids/<role>/<accessor>        SecretIdRecord: expiry, remaining uses and CIDR blocks
//! imported/<role>/<derived accessor>  the accessor that an imported secret ID already had
//! ends/<hour>/<role>.<accessor>       index of the secret IDs that expire in that hour
//! counted/<epoch>/<role>.<accessor>   index of those with a use limit and no expiry
//! gone/<role>                         a deleted role whose secret IDs await the sweep
//! ```
//!
//! `<role>` is the role's random storage ID, which is never reused. A new role with an old name
//! therefore inherits no secret IDs. The invariants are:
//!
//! - **The accessor is the keyed hash of the secret ID**: 122 bits of `HMAC-SHA256(role key, secret
//!   ID)`. A login finds its row without an index, the row contains no credential, and an accessor
//!   is valid only for its own role. Only an imported secret ID has another accessor.
//! - **A secret ID with k uses yields k tokens.** The use is deducted in the log entry that creates
//!   the token. If logins on any nodes race for the last use, one wins. A restore loses the uses
//!   since the backup, so it invalidates all secret IDs with a use limit.
//! - **A failed login reveals nothing.** An unknown role ID, a wrong or expired secret ID and a
//!   wrong source address cost the same reads and return the same error. A valid secret ID from a
//!   wrong address is logged, because it may have been stolen.
//! - **Role names ignore case.** The core resolves a name before the policy check. `case_index.rs`
//!   keeps an index for that, in rows of its own.
//!
//! There is no lockout. A role ID is not secret and is shared by many machines, so anyone who knew
//! it could lock them all out, and 122 bits cannot be guessed. A failed login also costs no
//! password hash. Counting failures would thus let an unauthenticated caller write to the Raft log
//! at will, and evict users' counts from the lockout table.

mod case_index;
mod derive;
pub(crate) mod import;
mod issued;
mod login;
mod record;
mod repair;
mod role_id;
mod roles;
mod secret_id;
mod secret_id_options;
mod secret_ids;
mod settings;
mod single;
mod supersede;
mod sweep;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use conclave_mount::effects::{CHANGES, CredentialKind, DELETES, Effects, LOGS_IN, SHOWS, USES};
use conclave_mount::internal::{Claim, Coverage, Facts, Logins, NO_MANAGED_KEYS, SetBack};
use conclave_mount::trash::Trash;
use conclave_mount::{
    Class, Context, Engine, EngineError, MountOptions, Request, Response, Router, Storage,
    TokenFields, delete, get, list, post,
};
use futures::future::BoxFuture;

use issued::{AccessorBody, SecretIdBody, destroy, look_up};
use record::RoleRecord;

static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let role = "Create, update, read or delete a role.";
    let by_accessor = "Destroy a secret ID by accessor.";
    let local = "Whether secret IDs are marked as local to this cluster. They always are.";
    Router::auth("approle")
        .covering(COVERAGE)
        .with_facts(Facts::of_logins(Logins::SecretIds))
        .serving([
            post("login", "Log in with a role ID and a secret ID.", login::log_in)
                .does(LOGIN)
                .public()
                .concurrent(),
            list("role/", "List roles.", roles::list).does(SHOWS),
            get("role/:role", role, roles::read).does(on_role(SHOWS)),
            post("role/:role", role, roles::write).does(on_role(CHANGES)).creates("roles/:role"),
            delete("role/:role", role, roles::delete).does(DELETES),
            get("role/:role/role-id", "Read or set a role's ID.", role_id::read)
                .does(on_role(SHOWS).issuing(CredentialKind::RoleId)),
            post("role/:role/role-id", "Read or set a role's ID.", role_id::write)
                .does(on_role(CHANGES)),
            list(
                "role/:role/secret-id/",
                "List the accessors of a role's secret IDs.",
                secret_ids::list,
            )
            .does(on_role(SHOWS)),
            post("role/:role/secret-id", "Generate a secret ID.", secret_ids::generate)
                .does(on_role(USES).issuing(CredentialKind::SecretId))
                .concurrent(),
            post(
                "role/:role/custom-secret-id",
                "Register a custom secret ID.",
                secret_ids::register,
            )
            .does(on_role(USES).issuing(CredentialKind::SecretId))
            .concurrent(),
            post(
                "role/:role/secret-id/lookup",
                "Read a secret ID's properties.",
                look_up::<SecretIdBody>,
            )
            .does(on_role(SHOWS))
            .read_only(),
            post("role/:role/secret-id/destroy", "Destroy a secret ID.", destroy::<SecretIdBody>)
                .does(on_role(CHANGES))
                .removes(),
            delete("role/:role/secret-id/destroy", "Destroy a secret ID.", destroy::<SecretIdBody>)
                .does(on_role(CHANGES)),
            post(
                "role/:role/secret-id-accessor/lookup",
                "Read a secret ID's properties by accessor.",
                look_up::<AccessorBody>,
            )
            .does(on_role(SHOWS))
            .read_only(),
            post("role/:role/secret-id-accessor/destroy", by_accessor, destroy::<AccessorBody>)
                .does(on_role(CHANGES))
                .removes(),
            delete("role/:role/secret-id-accessor/destroy", by_accessor, destroy::<AccessorBody>)
                .does(on_role(CHANGES)),
        ])
        .serving([
            post(
                "role/:role/secret-id-accessor/supersede",
                "Shorten the TTL of the secret IDs that are older than this one.",
                supersede::after_ttl,
            )
            .does(on_role(CHANGES)),
            post(
                "role/:role/secret-id-accessor/supersede-at-login",
                "Shorten the TTL of older secret IDs, and destroy them at this one's next login.",
                supersede::at_login,
            )
            .does(on_role(CHANGES)),
        ])
        .serving(single::routes())
        .serving([
            get("role/:role/local-secret-ids", local, single::read_local).does(on_role(SHOWS)),
            post("tidy/secret-id", "Remove expired secret IDs from storage.", sweep::tidy)
                .does(CHANGES)
                .removes(),
        ])
        .with_name_rule(conclave_mount::names::is_generic)
        .repairs("*row", repair::row)
        .with_complete_fields()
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

    fn trash(&self) -> Option<&'static dyn Trash> {
        Some(&crate::trash::Deleted(record::restore))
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
        Ok(Some(["role/", &case_index::stored_name(storage, name)?, rest].concat()))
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

    fn serve<'a>(&'a self, cx: Context<'a>) -> BoxFuture<'a, Result<Response, EngineError>> {
        ROUTER.serve(cx)
    }

    fn limited_use_credentials(
        &self,
        now_ms: u64,
        storage: &mut dyn Storage,
    ) -> Result<u64, EngineError> {
        repair::count_limited(now_ms, storage)
    }

    fn sweep(&self, now_ms: u64, storage: &mut dyn Storage) -> Result<(), EngineError> {
        case_index::index_next_page(storage)?;
        sweep::sweep(now_ms, storage)
    }

    fn dated_rows(&self) -> Option<&'static str> {
        Some(secret_id::SECRET_IDS)
    }

    fn set_back(
        &self,
        step: SetBack,
        name: &str,
        storage: &mut dyn Storage,
    ) -> Result<(), EngineError> {
        secret_id::set_back(step, name, storage)
    }
}

/// Declares a route that reaches a role or its credentials.
const fn on_role(effects: Effects) -> Effects {
    effects.on("role/:role").secret(CREDENTIALS).user_data(&["metadata", "alias_metadata"])
}

const LOGIN: Effects =
    LOGS_IN.on("role/:role_name").accepting(CredentialKind::SecretId).secret(CREDENTIALS);
const CREDENTIALS: &[&str] = &["role_id", "secret_id"];

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::NotApplicable("a secret ID is checked only by the cluster"),
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("an auth method returns no secret"),
    pause: Claim::NotApplicable("it changes no external system"),
    password_check: Claim::NotApplicable("it keeps no credential of an external system"),
    managed_keys: NO_MANAGED_KEYS,
};
