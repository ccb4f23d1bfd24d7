//! Token keys and service accounts that a forced promotion lost. See [`conclave_provider::repair`].

use conclave_mount::repair::{Fate, Finding, LostRow, Remedy, Severity, Status};
use conclave_mount::{Context, EngineError, Storage};
use conclave_provider::repair::{self, Repair, Stored};
use conclave_provider::rotation::Key;
use conclave_provider::{existing, require};

use super::accounts::Account;
use super::rollout::Rollout;
use super::{EngineConfig, rollout};
use crate::access::connect;
use crate::keys::PublicKey;

/// The hook for a roleset or static account. A roleset's new service account is taken over only with
/// unchanged bindings, because others could grant more.
pub(super) fn account(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    let both = lost.decode::<Account>()?.zip(cx.load::<Account>(lost.path)?);
    let is_replaced = |(old, own): &(Account, Account)| {
        old.is_roleset() && old.service_account_email != own.service_account_email
    };
    let Some((old, own)) = both.filter(is_replaced) else {
        return repair::lost::<Account>(cx, lost);
    };
    let (row, email) = (lost.path, &old.service_account_email);
    let replaced = format!("The old cluster used the service account {email}.");
    let finding = |status, text: &str| {
        Finding::new(Severity::Critical, status, "roleset", row, format!("{replaced} {text}"))
    };
    let is_equivalent = (&old.bindings, &old.token_scopes, &old.secret_type, &old.project)
        == (&own.bindings, &own.token_scopes, &own.secret_type, &own.project);
    let job = format!("rollout/{row}");
    if is_equivalent && lost.fate == Fate::Unchanged && !cx.storage().contains(&job)? {
        cx.store(row, &old)?;
        rollout::retire(cx, row, own)?;
        cx.schedule(&repair::job(row), std::time::Duration::ZERO)?;
        lost.report(
            finding(Status::Repaired, "The roleset takes it over.").until_job(repair::job(row)),
        );
    } else {
        let text = "It may have deleted this roleset's. Check the bindings, rotate the roleset, and delete that account.";
        let remedy = Remedy::Write(format!("{row}/rotate"), Vec::new());
        lost.report(finding(Status::NeedsOperator, text).remedy(remedy));
    }
    Ok(())
}

impl Repair for Account {
    const IS_ROOT: bool = false;

    fn read(storage: &mut dyn Storage, row: &str) -> Result<Option<Stored>, EngineError> {
        let Some(mut account) = storage.load::<Self>(row)? else { return Ok(None) };
        account.rotated_ms = 0;
        let id = std::mem::take(&mut account.public_key).id;
        let key = Key::new(id, std::mem::take(&mut account.private_key));
        Ok(Some(Stored::new(row, &account.service_account_email, key, &account)))
    }

    async fn check(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let account: Self = existing(cx, row)?;
        let path = match account.issues_tokens() {
            true => format!("{}/keys/{}", account.path(), key.id),
            false => account.path(),
        };
        Ok(connect::<EngineConfig>(cx).await?.get("iam", &path).await.map(drop)?)
    }

    fn adopt(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let account: Self = existing(cx, row)?;
        let public_key =
            PublicKey { account: account.path(), certificate: String::new(), id: key.id.clone() };
        cx.store(row, &Self { public_key, private_key: key.secret.clone(), ..account })
    }

    async fn rotate(cx: &mut Context<'_>, row: &str) -> Result<bool, EngineError> {
        let rollout: Rollout = cx.load(&format!("rollout/{row}"))?.unwrap_or_default();
        let mut account: Self = existing(cx, row)?;
        connect::<EngineConfig>(cx).await?.get("iam", &account.path()).await?;
        require!(account.issues_tokens(), "the account is checked again");
        if rollout.pending.is_some() {
            return Ok(false);
        }
        account.plan_key(cx).await?;
        rollout::begin(cx, row, Some(account)).map(|()| true)
    }
}
