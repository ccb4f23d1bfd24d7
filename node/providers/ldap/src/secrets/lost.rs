//! Passwords and check-outs that a forced promotion lost. See [`conclave_provider::repair`].

use conclave_mount::repair::{Fate, LostRow};
use conclave_mount::{Context, EngineError, Lease, RevocationInputs, Storage};
use conclave_provider::repair::{self, Repair, Stored};
use conclave_provider::rotation::Key;
use conclave_provider::{confirmation, decode, existing, require};

use super::account::{self, Account, CheckOut};
use super::config::{self, Config};
use crate::root::CONFIG;

/// The hook for an account. A check-out continues if this cluster has not used the account, and the
/// core then adopts its lease. Any other ends with a rotation.
pub(super) fn account(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    // If a cluster lacks the account, its role or set has the finding.
    lost.ignore();
    let Some(own) = cx.load::<Account>(lost.path)? else { return Ok(()) };
    let Some(old) = lost.decode::<Account>()? else {
        // It may have been rotated before it was deleted.
        return confirmation::withdraw(cx, lost.path);
    };
    if old.check_out.is_some() && lost.fate == Fate::Unchanged && old.owner == own.owner {
        let Account { check_out, next_password, .. } = old;
        Account { check_out, next_password, ..own }.save(cx)?;
    }
    repair::lost::<Account>(cx, lost)
}

impl Repair for Account {
    const IS_ROOT: bool = false;
    const IS_SERVED: bool = true;

    fn read(storage: &mut dyn Storage, row: &str) -> Result<Option<Stored>, EngineError> {
        let Some(account) = storage.load::<Self>(row)? else { return Ok(None) };
        let Self { owner, username, password, .. } = account;
        // A library set has several accounts.
        let object = if account.period_ms > 0 { owner } else { format!("{owner} ({username})") };
        let mut stored =
            Stored::new(&object, &username.to_lowercase(), Key::new("", password), &());
        stored.pending = account.next_password.unwrap_or_default();
        stored.check_out = account.check_out.unwrap_or_default().id;
        Ok(Some(stored))
    }

    async fn check(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        // A bind without a password is anonymous, and succeeds.
        require!(!key.secret.is_empty(), "it has no password yet");
        let (account, directory) = (existing::<Self>(cx, row)?, config::directory(cx)?);
        let (mut client, dn) = account.locate(&directory).await?;
        Ok(client.bind(&dn, &key.secret).await?)
    }

    /// The account stays checked out, if it is, until its check-in or the end of its lease.
    fn adopt(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let mut account: Self = existing(cx, row)?;
        account.last_password = std::mem::replace(&mut account.password, key.secret.clone());
        if account.check_out.is_some() {
            // The old cluster may have given out the one that was chosen for the check-in.
            account.next_password = Some(config::make_password(cx)?);
        }
        account.save(cx)
    }

    async fn rotate(cx: &mut Context<'_>, row: &str) -> Result<bool, EngineError> {
        let account: Self = existing(cx, row)?;
        if account.check_out.is_none() && !account.is_idle() {
            return Ok(false);
        }
        account.locate(&config::directory(cx)?).await?;
        // The old cluster may have set the next password of a shared check-out, and given it out.
        account::rotate(cx, [Self { next_password: None, ..account }]).map(|()| true)
    }
}

pub(crate) fn revocation_inputs(
    lease: &Lease,
    storage: &mut dyn Storage,
) -> Result<RevocationInputs, EngineError> {
    let mut inputs = RevocationInputs::of(storage, CONFIG, |config: Config| config.connection.url)?;
    if !lease.path.starts_with("creds/") {
        inputs.rows.push(account::row(&decode::<CheckOut>(&lease.private)?.username));
    }
    Ok(inputs)
}
