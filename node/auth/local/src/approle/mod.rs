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

use conclave_mount::{
    Access, Class, Engine, EngineError, ErrorCode, MountOptions, Operation, Request, Response,
    Route, Storage, TokenFields, TokenFieldsBody,
};
use futures::future::{BoxFuture, FutureExt, ready};

use record::RoleRecord;

/// The method.
#[derive(Debug, Default)]
pub struct AppRole;

impl AppRole {
    /// The method.
    #[must_use]
    pub fn new() -> Self {
        Self
    }
}

fn serve(request: &Request, storage: &mut dyn Storage) -> Result<Response, EngineError> {
    use Operation::{Delete, List, Read, Write};
    let parts: Vec<&str> = request.path.trim_end_matches('/').split('/').collect();
    match (parts.as_slice(), request.operation) {
        (["login"], Write) => login::log_in(request, storage),
        (["tidy", "secret-id"], Write) => sweep::tidy(request, storage),
        (["role"], List) => roles::list(request, storage),
        (["role", name], Read) => roles::read(name, storage),
        (["role", name], Write) => roles::write(request, name, storage),
        (["role", name], Delete) => roles::delete(name, storage),
        (["role", name, "role-id"], Read) => role_id::read(name, storage),
        (["role", name, "role-id"], Write) => role_id::write(request, name, storage),
        (["role", name, "secret-id"], List) => secret_ids::list(request, name, storage),
        (["role", name, "secret-id"], Write) => secret_ids::make(request, name, storage),
        (["role", name, "custom-secret-id"], Write) => secret_ids::take(request, name, storage),
        (["role", name, by @ ("secret-id" | "secret-id-accessor"), "lookup"], Write) => {
            issued::look_up(request, name, by, storage)
        }
        (["role", name, by @ ("secret-id" | "secret-id-accessor"), "destroy"], Write | Delete) => {
            issued::destroy(request, name, by, storage)
        }
        (["role", name, setting], _) => single::serve(request, name, setting, storage),
        _ => Err(unserved(request)),
    }
}

/// What no operation above serves: the path may be there all the same.
fn unserved(request: &Request) -> EngineError {
    let is_there = ROUTES.iter().any(|route| {
        let (pattern, path) = (route.pattern.trim_end_matches('/'), &request.path);
        let (parts, segments) = (pattern.split('/'), path.trim_end_matches('/').split('/'));
        parts.clone().count() == segments.clone().count()
            && parts.zip(segments).all(|(part, segment)| part.starts_with(':') || part == segment)
    });
    if is_there {
        return EngineError::new(ErrorCode::UnsupportedOperation, "unsupported operation");
    }
    EngineError::new(ErrorCode::NotFound, "unsupported path; see `path-help` for this auth method")
}

impl Engine for AppRole {
    fn kind(&self) -> &'static str {
        "approle"
    }

    fn class(&self) -> Class {
        Class::Auth
    }

    fn routes(&self, _: &MountOptions) -> &'static [Route] {
        ROUTES
    }

    fn access(&self, _: &MountOptions, operation: Operation, path: &str) -> Access {
        match operation {
            Operation::Read | Operation::List | Operation::Scan => Access::Read,
            Operation::Write if path.ends_with("/lookup") => Access::Read,
            Operation::Write | Operation::Delete | Operation::Patch => Access::Write,
        }
    }

    fn exists(&self, request: &Request, storage: &mut dyn Storage) -> Result<bool, EngineError> {
        match request.path.strip_prefix("role/") {
            Some(name) if !name.contains('/') => match roles::check_name(name) {
                Ok(name) => Ok(RoleRecord::load(storage, name)?.is_some()),
                Err(_) => Ok(false),
            },
            _ => Ok(true),
        }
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

    fn handle<'a>(
        &'a self,
        request: &'a Request,
        storage: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<Response, EngineError>> {
        ready(serve(request, storage)).boxed()
    }
}

const ROUTES: &[Route] = {
    use Operation::{Delete, List, Read, Write};
    const SETTING: &[Operation] = &[Read, Write, Delete];
    &[
        Route::new("login", &[Write], "Log in with a role ID and a secret ID.")
            .public()
            .apart()
            .takes(&[login::LOGIN]),
        Route::new("role/", &[List], "List roles."),
        Route::new("role/:role", &[Read, Write, Delete], "Create, update, read or delete a role.")
            .creates()
            .takes(&[settings::SETTINGS, TokenFieldsBody::BODY]),
        Route::new("role/:role/role-id", &[Read, Write], "Read or set a role's ID.")
            .takes(&[role_id::ROLE_ID]),
        Route::new("role/:role/secret-id/", &[List], "List the accessors of a role's secret IDs."),
        Route::new("role/:role/secret-id", &[Write], "Generate a secret ID.")
            .apart()
            .takes(&[terms::TERMS]),
        Route::new("role/:role/custom-secret-id", &[Write], "Register a custom secret ID.")
            .apart()
            .takes(&[issued::SECRET_ID, terms::TERMS]),
        Route::new("role/:role/secret-id/lookup", &[Write], "Read a secret ID's properties.")
            .takes(&[issued::SECRET_ID]),
        Route::new("role/:role/secret-id/destroy", &[Write, Delete], "Destroy a secret ID.")
            .takes(&[issued::SECRET_ID]),
        Route::new(
            "role/:role/secret-id-accessor/lookup",
            &[Write],
            "Read a secret ID's properties by accessor.",
        )
        .takes(&[issued::ACCESSOR]),
        Route::new(
            "role/:role/secret-id-accessor/destroy",
            &[Write, Delete],
            "Destroy a secret ID by accessor.",
        )
        .takes(&[issued::ACCESSOR]),
        Route::new("role/:role/policies", SETTING, "Policies attached to the role's tokens.")
            .takes(&[single::POLICIES]),
        Route::new("role/:role/bind-secret-id", SETTING, "Whether a login requires a secret ID.")
            .takes(&[single::BIND_SECRET_ID]),
        Route::new(
            "role/:role/bound-cidr-list",
            SETTING,
            "Deprecated alias of `secret-id-bound-cidrs`.",
        )
        .takes(&[single::BOUND_CIDR_LIST]),
        Route::new(
            "role/:role/secret-id-bound-cidrs",
            SETTING,
            "CIDR blocks from which clients can log in.",
        )
        .takes(&[single::SECRET_ID_BOUND_CIDRS]),
        Route::new(
            "role/:role/token-bound-cidrs",
            SETTING,
            "CIDR blocks from which the role's tokens can be used.",
        )
        .takes(&[single::TOKEN_BOUND_CIDRS]),
        Route::new(
            "role/:role/secret-id-num-uses",
            SETTING,
            "Number of logins that a secret ID allows.",
        )
        .takes(&[single::SECRET_ID_NUM_USES]),
        Route::new("role/:role/secret-id-ttl", SETTING, "TTL of new secret IDs.")
            .takes(&[single::SECRET_ID_TTL]),
        Route::new(
            "role/:role/token-num-uses",
            SETTING,
            "Number of times each of the role's tokens can be used.",
        )
        .takes(&[single::TOKEN_NUM_USES]),
        Route::new("role/:role/token-ttl", SETTING, "Initial TTL of the role's tokens.")
            .takes(&[single::TOKEN_TTL]),
        Route::new("role/:role/token-max-ttl", SETTING, "Maximum TTL of the role's tokens.")
            .takes(&[single::TOKEN_MAX_TTL]),
        Route::new(
            "role/:role/period",
            SETTING,
            "Period of the role's tokens: each renewal resets the TTL to this value.",
        )
        .takes(&[single::PERIOD]),
        Route::new(
            "role/:role/local-secret-ids",
            &[Read],
            "Whether secret IDs are marked as local to this cluster. They always are.",
        ),
        Route::new("tidy/secret-id", &[Write], "Remove expired secret IDs from storage."),
    ]
};
