//! Ends the accounts and binding keys that the old cluster ended after a forced promotion.

use conclave_mount::Context;
use conclave_mount::repair::{self, Finding, LostRow, Severity};

use super::binding;
use super::records::{ACCOUNTS, Account, Status};
use crate::error::Result;

pub(crate) fn row(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<()> {
    match lost.path.rsplit_once('/').unwrap_or_default() {
        // The configuration.
        ("acme", _) => return Ok(()),
        (binding::DIRECTORY, id) if lost.is_removal() => {
            cx.delete(lost.path)?;
            let consequence =
                "The old cluster used or deleted this key, so it is deleted here too.";
            lost.report(Finding::access_removed(&format!("eab/{id}"), consequence));
        }
        (ACCOUNTS, id) if cx.storage().contains(lost.path)? => {
            if let Some((old, mut own)) = lost.decode::<Account>()?.zip(Account::load(cx, id)?)
                && own.status() == Status::Valid
                && old.status() != Status::Valid
            {
                own.change_status(cx, old.status());
                own.save(cx)?;
                let consequence = "The old cluster ended this account, so it is ended here too.";
                lost.report(Finding::access_removed(
                    &format!("acme/mgmt/account/keyid/{id}"),
                    consequence,
                ));
            }
        }
        _ if lost.value.is_some() => {
            let consequence = "The old cluster's new accounts, orders and binding keys are lost; clients must register or order again.";
            lost.report(Finding::new(
                Severity::Info,
                repair::Status::NeedsOperator,
                "acme",
                "acme",
                consequence,
            ));
        }
        _ => {}
    }
    lost.ignore();
    Ok(())
}
