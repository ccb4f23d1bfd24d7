//! Changes to an account in Google Cloud.
//!
//! A new version of an account is committed as pending, then created, then made current. A version
//! that was replaced, refused or deleted is retired: whatever it has and the current one lacks is
//! removed. Both steps can be repeated after a crash.

use std::time::Duration;

use conclave_cloud::{Error, escape, text};
use conclave_mount::{Context, EngineError, ErrorCode};
use conclave_provider::rotation::PATIENCE;
use prost::Message;
use serde_json::json;

use super::EngineConfig;
use super::accounts::Account;
use super::policy::Resource;
use crate::access::connect;
use crate::client::{Client, may_be_missing};

/// Its row has the job's name.
#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct Rollout {
    #[prost(message, optional, tag = "1")]
    pub(crate) pending: Option<Account>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) retired: Vec<Account>,
}

/// Replaces the account at `row` with `next`, or deletes it.
pub(crate) fn begin(
    cx: &mut Context<'_>,
    row: &str,
    next: Option<Account>,
) -> Result<(), EngineError> {
    let job = format!("rollout/{row}");
    let Rollout { pending, mut retired } = cx.load(&job)?.unwrap_or_default();
    retired.extend(pending.map(Account::without_prior_bindings));
    if next.is_none() {
        retired.extend(cx.load::<Account>(row)?);
        cx.delete(row)?;
    }
    cx.store(&job, &Rollout { pending: next, retired })?;
    cx.effect(&job)
}

/// Schedules the removal of whatever `old` has and the account at `row` lacks.
pub(crate) fn retire(cx: &mut Context<'_>, row: &str, old: Account) -> Result<(), EngineError> {
    let job = format!("rollout/{row}");
    let mut rollout: Rollout = cx.load(&job)?.unwrap_or_default();
    rollout.retired.push(old);
    cx.store(&job, &rollout)?;
    cx.schedule(&job, Duration::ZERO)
}

pub(crate) async fn run(mut cx: Context<'_>) -> Result<(), EngineError> {
    let (job, row) = (&cx.request.path, cx.param("row"));
    let mut rollout: Rollout = cx.load(job)?.unwrap_or_default();
    let current = cx.load::<Account>(row)?;
    let Some(mut next) = rollout.pending.take() else {
        let mut outcome = Ok(());
        for old in &rollout.retired {
            let client = connect::<EngineConfig>(&mut cx).await?;
            outcome = outcome.and(remove(&client, old, current.as_ref()).await);
        }
        return outcome.and_then(|()| cx.delete(job));
    };
    let client = connect::<EngineConfig>(&mut cx).await?;
    let outcome = create(&client, &mut next, row).await;
    match &outcome {
        Ok(()) => {
            let is_replaced = |old: &Account| {
                old.private_key != next.private_key
                    || old.service_account_email != next.service_account_email
            };
            if current.as_ref().is_some_and(is_replaced) {
                next.rotated_ms = cx.wall_time_ms();
            }
            rollout.retired.extend(current);
            cx.store(row, &next)?;
            cx.effect(job)?;
        }
        Err(refusal) if refusal.code == ErrorCode::InvalidRequest => {
            // Without a unique ID, the service account itself was refused and nothing exists.
            if !next.unique_id.is_empty() {
                rollout.retired.push(next.without_prior_bindings());
            }
            cx.schedule(job, Duration::ZERO)?;
            cx.commit_on_error();
        }
        Err(_) => {}
    }
    cx.store(job, &rollout).and(outcome)
}

async fn create(client: &Client, account: &mut Account, row: &str) -> Result<(), EngineError> {
    let (email, is_new) = (&account.service_account_email, account.unique_id.is_empty());
    if is_new {
        let path = format!("v1/projects/{}/serviceAccounts", escape(&account.project));
        let details = json!({"description": format!("Managed by Conclave for {row:.56}")});
        let body = json!({"accountId": email.split('@').next(), "serviceAccount": details});
        let created = match client.post("iam", &path, &body).await {
            Err(Error { status: 409, .. }) => {
                let path = account.path();
                // An earlier attempt created it, so no failure counts as a refusal.
                let found = patiently(client, true, || client.get("iam", &path)).await;
                found.map_err(|error| EngineError::new(ErrorCode::Internal, error.message))?
            }
            created => created?,
        };
        account.unique_id = text(&created, "uniqueId")?.to_owned();
    }
    for (name, roles) in &account.bindings.0 {
        let resource = Resource::parse(name)?;
        patiently(client, is_new, || resource.set_member(client, email, roles, true)).await?;
    }
    if account.issues_tokens() {
        let id = patiently(client, is_new, || account.public_key.ensure(client)).await?;
        account.public_key.id = id;
    }
    Ok(())
}

/// A new service account can take a minute to become visible. That is no refusal.
async fn patiently<T, F: Future<Output = Result<T, Error>>>(
    client: &Client,
    is_new: bool,
    attempt: impl Fn() -> F,
) -> Result<T, EngineError> {
    let is_invisible = |error: &Error| {
        let is_unknown_member = error.status == 400 && error.message.contains("Service account");
        is_new && (error.is_not_found() || is_unknown_member)
    };
    let is_transient = |error: &Error| is_invisible(error) || is_new && may_be_missing(error);
    match client.cloud.retry(PATIENCE, is_transient, attempt).await {
        Err(error) if is_invisible(&error) => {
            let message = "the service account is not visible yet; the change continues by itself";
            Err(EngineError::new(ErrorCode::Internal, format!("{message}: {error}")))
        }
        outcome => Ok(outcome?),
    }
}

/// Credentials go first, so that access ends even if a policy cannot be changed.
async fn remove(
    client: &Client,
    old: &Account,
    current: Option<&Account>,
) -> Result<(), EngineError> {
    let email = &old.service_account_email;
    let kept = current.filter(|current| current.service_account_email == *email);
    if old.is_roleset() && kept.is_none() {
        client.delete(&old.path()).await?;
    } else if old.issues_tokens() && kept.is_none_or(|kept| kept.private_key != old.private_key) {
        old.public_key.delete(client).await?;
    }
    for (name, roles) in &old.bindings.0 {
        let kept = kept.and_then(|kept| kept.bindings.0.get(name));
        let roles = roles.iter().filter(|role| !kept.is_some_and(|kept| kept.has(role)));
        let roles: Vec<_> = roles.cloned().collect();
        let outcome = Resource::parse(name)?.set_member(client, email, &roles, false).await;
        outcome.or_else(Error::ignore_not_found)?;
    }
    Ok(())
}
