//! `users/` and `users/:user`: who may log in.

use conclave_mount::fields::{DurationMs, Object, TextList, present};
use conclave_mount::{
    BodyFields, EngineError, Request, Response, Storage, TokenFields, TokenFieldsBody,
    TokenFieldsView, Workers, word,
};
use serde::{Deserialize, Serialize};

use crate::names;

use super::name;
use super::password::PasswordBody;
use super::record::{USERS, UserRecord};

/// The users' names.
pub(super) fn list(request: &Request, storage: &mut dyn Storage) -> Result<Response, EngineError> {
    names::list(request, USERS, storage)
}

/// What a login yields. Nothing of the password is shown, not even its hash.
pub(super) fn read(name: &str, storage: &mut dyn Storage) -> Result<Response, EngineError> {
    let name = name::check(name)?;
    let record = UserRecord::load(storage, &name)?.ok_or_else(EngineError::not_found)?;
    Response::json(&UserView::new(&record.token))
}

/// Creates a user, who needs a password, or changes what the body names.
pub(super) async fn write(
    request: &Request,
    name: &str,
    workers: &dyn Workers,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let name = name::check(name)?;
    let Object(old_names): Object<OldNames> = request.parse()?;
    let Object(fields): Object<TokenFieldsBody> = request.parse()?;
    let Object(password): Object<PasswordBody> = request.parse()?;
    let known = UserRecord::load(storage, &name)?;
    let is_new = known.is_none();
    let mut record = known.unwrap_or_default();
    old_names.apply(&mut record.token)?;
    fields.apply(&mut record.token)?;
    match password.hash(workers, request).await? {
        Some(hash) => record.password_hash = hash,
        None if is_new => return Err(EngineError::invalid("missing password")),
        None => {}
    }
    record.store(storage, &name)?;
    Ok(Response::empty())
}

/// Removes a user; no error where none is there. Tokens that the user has live on.
pub(super) fn delete(name: &str, storage: &mut dyn Storage) -> Result<Response, EngineError> {
    UserRecord::remove(storage, &name::check(name)?)?;
    Ok(Response::empty())
}

pub(super) const OLD_NAMES: BodyFields = BodyFields::of::<OldNames>(&[
    word("policies", "Deprecated alias of `token_policies`."),
    word("ttl", "Deprecated alias of `token_ttl`."),
    word("max_ttl", "Deprecated alias of `token_max_ttl`."),
    word("bound_cidrs", "Deprecated alias of `token_bound_cidrs`."),
]);

/// What fields were called before they were shared; the new names win.
#[derive(Deserialize)]
struct OldNames {
    #[serde(default, deserialize_with = "present")]
    policies: Option<TextList>,
    ttl: Option<DurationMs>,
    max_ttl: Option<DurationMs>,
    #[serde(default, deserialize_with = "present")]
    bound_cidrs: Option<TextList>,
}

impl OldNames {
    fn apply(self, token: &mut TokenFields) -> Result<(), EngineError> {
        if let Some(TextList(policies)) = self.policies {
            token.set_policies(policies)?;
        }
        if let Some(TextList(networks)) = self.bound_cidrs {
            token.set_bound_cidrs(networks)?;
        }
        if let Some(DurationMs(ms)) = self.ttl {
            token.ttl_ms = ms;
        }
        if let Some(DurationMs(ms)) = self.max_ttl {
            token.max_ttl_ms = ms;
        }
        Ok(())
    }
}

#[derive(Serialize)]
struct UserView<'a> {
    #[serde(flatten)]
    token: TokenFieldsView<'a>,
    /// The deprecated names of fields, which older tools read back.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    policies: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_ttl: Option<u64>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    bound_cidrs: &'a [String],
}

impl<'a> UserView<'a> {
    fn new(token: &'a TokenFields) -> Self {
        let seconds = |ms: u64| (ms > 0).then_some(ms / 1000);
        Self {
            token: token.view(),
            policies: &token.policies,
            ttl: seconds(token.ttl_ms),
            max_ttl: seconds(token.max_ttl_ms),
            bound_cidrs: &token.bound_cidrs,
        }
    }
}
