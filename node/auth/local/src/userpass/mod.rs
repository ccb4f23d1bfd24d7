//! The userpass auth method: logins with a username and a password.
//!
//! ```text
//! users/<name>    UserRecord: the password hash and the token settings
//! hash-cost       CostRecord: the highest bcrypt cost on this mount, which every login pays
//! ```
//!
//! Policies and MFA identify a user by name, so each name has one canonical form: lower-case ASCII.
//! To prevent user enumeration, an unknown user takes the same time and gets the same error as a
//! wrong password.

mod hash;
pub(crate) mod import;
mod login;
mod name;
mod password;
mod policies;
mod record;
mod repair;
mod users;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock};

use conclave_mount::effects::{CHANGES, DELETES, Effects, LOGS_IN, SHOWS};
use conclave_mount::internal::{Claim, Coverage, Facts, Logins, NO_MANAGED_KEYS};
use conclave_mount::trash::Trash;
use conclave_mount::{
    Class, Context, Engine, EngineError, MountOptions, Operation, Request, Response, Router,
    Storage, TokenFields, Workers, delete, get, list, post,
};
use futures::future::BoxFuture;

use record::UserRecord;

/// Builds the routes. `COST` is the cost of new hashes, which is also the least that a login pays.
fn router<const COST: u32>() -> Router {
    let user = "Create, update, read or delete a user. The password is never returned.";
    Router::auth("userpass")
        .covering(COVERAGE)
        .with_facts(Facts::of_logins(Logins::Passwords))
        .on_unknown_path(|path| crate::unknown_path(path == "users"))
        .serving([
            post("login/:user", "Log in with a username and password.", login::log_in::<COST>)
                .does(LOGS_IN.on("users/:username").secret(&["password"]))
                .public()
                .concurrent(),
            list("users/", "List users.", users::list).does(SHOWS),
            get("users/:user", user, users::read).does(SHOWS.user_data(&["alias_metadata"])),
            post("users/:user", user, users::write::<COST>)
                .does(CHANGES_USER)
                .creates("users/:user"),
            delete("users/:user", user, users::delete).does(DELETES),
            post("users/:user/password", "Update a user's password.", password::write::<COST>)
                .does(CHANGES_USER),
            post("users/:user/policies", "Update a user's token policies.", policies::write)
                .does(CHANGES_USER),
        ])
        .repairs("*row", repair::row)
}

/// The userpass auth method.
pub struct Userpass {
    workers: Arc<dyn Workers>,
    router: &'static Router,
}

impl Userpass {
    /// Creates the method. `workers` hash the passwords.
    pub fn new(workers: Arc<dyn Workers>) -> Self {
        static ROUTER: LazyLock<Router> = LazyLock::new(router::<{ hash::COST }>);
        Self { workers, router: &ROUTER }
    }
}

/// Creates a userpass method that hashes at the lowest cost. It is for tests that run without a
/// server, and would otherwise spend half of their time on hashes.
pub fn danger_userpass_with_cheap_hashes(workers: Arc<dyn Workers>) -> Userpass {
    static ROUTER: LazyLock<Router> = LazyLock::new(router::<{ hash::CHEAP_COST }>);
    Userpass { workers, router: &ROUTER }
}

/// `Workers` has no `Debug`.
impl fmt::Debug for Userpass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Userpass").finish_non_exhaustive()
    }
}

impl Engine for Userpass {
    fn kind(&self) -> &'static str {
        "userpass"
    }

    fn class(&self) -> Class {
        Class::Auth
    }

    fn router(&self, _: &MountOptions) -> Option<&Router> {
        Some(self.router)
    }

    fn trash(&self) -> Option<&'static dyn Trash> {
        Some(&crate::trash::Deleted(record::restore))
    }

    fn fold_case(&self, path: &str) -> Option<String> {
        crate::name::fold(path, "users/").or_else(|| crate::name::fold(path, "login/"))
    }

    fn login_name<'a>(&self, request: &'a Request) -> Option<Cow<'a, str>> {
        let name = request.path.strip_prefix("login/").filter(|name| !name.contains('/'))?;
        (request.operation == Operation::Write).then_some(Cow::Borrowed(name))
    }

    fn has_login_names(&self) -> bool {
        true
    }

    fn sweep(&self, _: u64, storage: &mut dyn Storage) -> Result<(), EngineError> {
        record::lower_cost(storage)
    }

    fn token_fields(
        &self,
        metadata: &BTreeMap<String, String>,
        storage: &mut dyn Storage,
    ) -> Result<Option<TokenFields>, EngineError> {
        let Some(name) = metadata.get(login::USERNAME) else { return Ok(None) };
        Ok(UserRecord::load(storage, name)?.map(|user| user.token))
    }

    fn serve<'a>(&'a self, cx: Context<'a>) -> BoxFuture<'a, Result<Response, EngineError>> {
        self.router.serve(cx.with_workers(&*self.workers))
    }

    fn handle<'a>(
        &'a self,
        request: &'a Request,
        storage: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<Response, EngineError>> {
        self.router.serve(Context::storage_only(request, storage, Some(&*self.workers)))
    }
}

const CHANGES_USER: Effects =
    CHANGES.on("users/:user").secret(&["password", "password_hash"]).user_data(&["alias_metadata"]);

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::NotApplicable("a password is checked only by the cluster"),
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("an auth method returns no secret"),
    pause: Claim::NotApplicable("it changes no external system"),
    password_check: Claim::NotApplicable("it keeps no credential of an external system"),
    managed_keys: NO_MANAGED_KEYS,
};
