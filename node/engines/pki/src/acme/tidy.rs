//! The steps of a tidy run that concern ACME.

use conclave_mount::Context;

use super::binding::{self, Binding};
use super::records::{ACCOUNTS, Account, Authorization, Order, Status};
use crate::error::Result;
use crate::tidy::{BATCH_MAX, Progress, Run};

/// Orders per step. Each has up to 100 authorizations.
const ORDERS_MAX: usize = 20;

/// Deletes some of one account's expired orders. After the last, it retires the account if unused.
pub(crate) fn accounts(cx: &mut Context<'_>, run: &mut Run) -> Result<Progress> {
    let id = run.next(cx, ACCOUNTS, 1)?.pop().unwrap_or_default();
    let Some(mut account) = Account::load(cx, &id)? else { return Ok(Progress::Done) };
    let orders = account.orders(cx, &run.order_cursor, ORDERS_MAX)?;
    for order in &orders {
        let end = order.expires.max(order.not_after);
        if run.is_past(end, run.options.safety_buffer) {
            order
                .authorization_ids()
                .try_for_each(|one| cx.delete(&Authorization::row(&id, &one)))?;
            cx.delete(&Order::row(&id, &order.id))?;
            run.acme_orders_deleted_count += 1;
            if account.status() == Status::Valid && account.idle_since < end {
                account.idle_since = end;
                account.save(cx)?;
            }
        }
        run.order_cursor.clone_from(&order.id);
    }
    if orders.len() < ORDERS_MAX {
        (run.cursor, run.order_cursor) = (id, String::new());
        run.total_acme_account_count += 1;
        retire(cx, run, account)?;
    }
    Ok(Progress::More)
}

fn retire(cx: &mut Context<'_>, run: &mut Run, mut account: Account) -> Result<()> {
    let is_idle = run.is_past(account.idle_since, run.options.acme_account_safety_buffer);
    if !is_idle || !account.orders(cx, "", 1)?.is_empty() {
        return Ok(());
    }
    if account.status() == Status::Valid {
        run.acme_account_revoked_count += 1;
        account.change_status(cx, Status::Revoked);
        return account.save(cx);
    }
    run.acme_account_deleted_count += 1;
    account.delete(cx)
}

pub(crate) fn bindings(cx: &mut Context<'_>, run: &mut Run) -> Result<Progress> {
    let mut progress = Progress::Done;
    for id in run.next(cx, binding::DIRECTORY, BATCH_MAX)? {
        let binding: Binding = cx.load(&Binding::row(&id))?.unwrap_or_default();
        if run.is_past(binding.created_at, run.options.acme_account_safety_buffer) {
            cx.delete(&Binding::row(&id))?;
        }
        (run.cursor, progress) = (id, Progress::More);
    }
    Ok(progress)
}
