//! Checking accounts out and in. An account is available again only after its password has changed.

use std::collections::BTreeMap;

use conclave_mount::fields::{DurationMs, StringList};
use conclave_mount::{Caller, Context, EngineError, Hint, Json, Lease, NewLease, Reply};
use conclave_provider::{decode, existing, make_uuid, require};
use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::account::{self, Account, CheckOut};
use super::config;
use super::library::Set;

#[derive(Deserialize, JsonSchema)]
pub(super) struct CheckOutRequest {
    /// A shorter TTL than the set's.
    ttl: Option<DurationMs>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Credentials {
    /// The account's name.
    #[schemars(transform = Hint::Public)]
    service_account_name: String,
    /// Its password until check-in.
    password: String,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct CheckInRequest {
    /// The accounts to check in. Optional if there is only one.
    service_account_names: Option<StringList>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct CheckIns {
    /// The accounts that this request checked in.
    check_ins: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Status {
    /// Whether the account can be checked out.
    available: bool,
    /// The accessor of the token that checked it out.
    #[serde(skip_serializing_if = "String::is_empty")]
    borrower_client_token: String,
    /// The entity that checked it out.
    #[serde(skip_serializing_if = "String::is_empty")]
    borrower_entity_id: String,
}

pub(super) async fn check_out(
    mut cx: Context<'_>,
    body: CheckOutRequest,
) -> Result<Reply<Credentials>, EngineError> {
    cx.refuse_on_copy()?;
    let set = named_set(&mut cx, "library/")?;
    let Some(mut account) = set.accounts(&mut cx)?.into_iter().find(Account::is_idle) else {
        return Err(EngineError::invalid("No service accounts available for check-out."));
    };
    let Caller { entity_id, token_id, accessor, .. } = cx.request.caller.clone();
    let (id, username) = (make_uuid(&cx), account.username.clone());
    let check_out = CheckOut { id, username, entity_id, token_id, accessor };
    let ttls_ms = [set.ttl.ms(), body.ttl.map_or(0, |ttl| ttl.0)];
    let lease = NewLease {
        ttl_ms: ttls_ms.into_iter().filter(|ms| *ms > 0).min().unwrap_or(0),
        max_ttl_ms: set.max_ttl.ms(),
        renewable: true,
        private: check_out.encode_to_vec().into(),
        effect: None,
    };
    account.check_out = Some(check_out);
    // Chosen now, so that a check-in and a concurrent revocation set the same password.
    account.next_password = Some(config::make_password(&mut cx)?);
    account.save(&mut cx)?;
    let remedy = format!("library/{}/check-in", cx.param("name"));
    let warning = account.warning(&mut cx, &remedy)?;
    let (service_account_name, password) = (account.username, account.password.0.clone());
    let reply = Reply::new(&Credentials { service_account_name, password })?;
    Ok(reply.with_lease(lease).with_warnings(warning))
}

pub(super) async fn check_in(
    mut cx: Context<'_>,
    body: CheckInRequest,
) -> Result<Json<CheckIns>, EngineError> {
    let (set, caller) = (named_set(&mut cx, "library/")?, &cx.request.caller);
    let same = |ours: &str, theirs: &str| !ours.is_empty() && ours == theirs;
    release(&mut cx, &set, body, |check_out| {
        set.disable_check_in_enforcement
            || same(&caller.entity_id, &check_out.entity_id)
            || same(&caller.token_id, &check_out.token_id)
    })
}

pub(super) async fn force(
    mut cx: Context<'_>,
    body: CheckInRequest,
) -> Result<Json<CheckIns>, EngineError> {
    let set = named_set(&mut cx, "library/manage/")?;
    release(&mut cx, &set, body, |_| true)
}

pub(super) async fn status(
    mut cx: Context<'_>,
) -> Result<Json<BTreeMap<String, Status>>, EngineError> {
    let accounts = named_set(&mut cx, "library/")?.accounts(&mut cx)?;
    let statuses = accounts.into_iter().map(|account| {
        let available = account.is_idle();
        let CheckOut { accessor: borrower_client_token, entity_id: borrower_entity_id, .. } =
            account.check_out.unwrap_or_default();
        (account.username, Status { available, borrower_client_token, borrower_entity_id })
    });
    Ok(Json(statuses.collect()))
}

pub(super) fn renew(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    require!(leased(&mut cx, lease)?.is_some(), "the account is already checked in");
    Ok(())
}

/// Changes the password itself, because a mount that is being disabled runs no more jobs. The account
/// stays checked out until this commits, so a failed attempt is simply repeated.
pub(super) async fn revoke(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    let Some(mut account) = leased(&mut cx, lease)? else { return Ok(()) };
    let directory = config::directory(&mut cx)?;
    let (mut client, dn) = account.locate(&directory).await?;
    let mut password =
        account.next_password.take().map_or_else(|| config::make_password(&mut cx), Ok)?;
    match directory.set_password(&mut client, &dn, &password).await {
        // Either an earlier attempt or a concurrent check-in has set it, or it is unacceptable.
        Err(error) if error.is_refusal() => match client.bind(&dn, &password).await {
            Err(error) if error.is_refusal() => {
                password = config::make_password(&mut cx)?;
                directory.bind(&mut client).await?;
                directory.set_password(&mut client, &dn, &password).await?;
            }
            outcome => outcome?,
        },
        outcome => outcome?,
    }
    account.finish(&mut cx, password)
}

fn release(
    cx: &mut Context<'_>,
    set: &Set,
    body: CheckInRequest,
    is_allowed: impl Fn(&CheckOut) -> bool,
) -> Result<Json<CheckIns>, EngineError> {
    let names = body.service_account_names.map(|list| list.0).unwrap_or_default();
    let mut accounts = set.accounts(cx)?;
    for name in &names {
        let Some(account) = accounts.iter().find(|account| account.username == *name) else {
            return Err(EngineError::invalid(format!("{name:?} is not in this set")));
        };
        let is_own = account.check_out.as_ref().is_none_or(&is_allowed);
        require!(is_own, "{name:?} was checked out by another caller");
    }
    accounts.retain(|account| account.check_out.as_ref().is_some_and(&is_allowed));
    if names.is_empty() {
        require!(
            accounts.len() < 2,
            "several accounts are checked out; set 'service_account_names'"
        );
    } else {
        accounts.retain(|account| names.contains(&account.username));
    }
    let check_ins = accounts.iter().map(|account| account.username.clone()).collect();
    account::rotate(cx, accounts)?;
    Ok(Json(CheckIns { check_ins }))
}

/// The lease's account, unless it has been checked in since.
fn leased(cx: &mut Context<'_>, lease: &Lease) -> Result<Option<Account>, EngineError> {
    let check_out: CheckOut = decode(&lease.private)?;
    let account: Option<Account> = cx.load(&account::row(&check_out.username))?;
    Ok(account.filter(|account| account.check_out == Some(check_out)))
}

/// The set that the path names between `prefix` and its last segment.
fn named_set(cx: &mut Context<'_>, prefix: &str) -> Result<Set, EngineError> {
    let rest = cx.request.path.strip_prefix(prefix).and_then(|rest| rest.rsplit_once('/'));
    existing(cx, &format!("library/{}", rest.unwrap_or_default().0))
}
