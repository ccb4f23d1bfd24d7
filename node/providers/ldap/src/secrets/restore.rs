//! Restores a static role's lost period. Its password is in the row of its account, and stays.

use conclave_mount::repair::LostRow;
use conclave_mount::{Context, EngineError};
use conclave_provider::restore::{self, OTHER_ACCOUNT};
use conclave_provider::{existing, require};

use super::account::Account;
use super::static_roles::StaticRole;

pub(super) fn offer(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    let both = lost.decode::<StaticRole>()?.zip(cx.load::<StaticRole>(lost.path)?);
    if both.is_some_and(|(old, own)| has_same_account(&old, &own)) {
        restore::offer_row(lost);
    }
    Ok(())
}

pub(super) fn static_role(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    let (row, old) = restore::take::<StaticRole>(lost)?;
    require!(has_same_account(&old, &existing(cx, row)?), "{OTHER_ACCOUNT}");
    let period_ms = old.rotation_period.ms();
    Account { period_ms, ..Account::load(cx, &old.username)? }.save(cx)?;
    cx.store(row, &old)
}

fn has_same_account(one: &StaticRole, other: &StaticRole) -> bool {
    one.username == other.username && one.dn == other.dn
}
