//! An operator's view of ACME accounts.

use conclave_mount::{Context, EngineError, Hint, Response};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use super::records::{ACCOUNTS, Account, Status};
use crate::error::{Result, invalid};
use crate::fields::rfc3339;

const ORDERS_SHOWN_MAX: usize = 10_000;

pub(super) async fn list(mut cx: Context<'_>) -> Result<Response> {
    cx.list(ACCOUNTS)
}

pub(super) async fn read(mut cx: Context<'_>) -> Result<Response> {
    let (account, mut orders) = (load(&mut cx)?, Vec::new());
    for order in account.orders(&mut cx, "", ORDERS_SHOWN_MAX)? {
        orders.push(json!({
            "order_id": order.id,
            "status": order.status(&mut cx)?,
            "identifiers": order.identifiers.iter().map(|one| &one.value).collect::<Vec<_>>(),
            "order_expiry": rfc3339(order.expires),
            "cert_serial_number": order.serial_number,
            "cert_expiry": rfc3339(order.not_after),
        }));
    }
    let mut view = view(&account);
    view["orders"] = orders.into();
    Response::json(&view)
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct StatusRequest {
    /// `valid` or `revoked`.
    #[schemars(transform = Hint::OneOf(&["valid", "revoked"]))]
    status: String,
}

pub(super) async fn write(mut cx: Context<'_>, body: StatusRequest) -> Result<Response> {
    let status = match &*body.status {
        "valid" => Status::Valid,
        "revoked" => Status::Revoked,
        _ => return Err(invalid!("status must be valid or revoked")),
    };
    let mut account = load(&mut cx)?;
    account.change_status(&cx, status);
    account.save(&mut cx)?;
    Response::json(&view(&account))
}

fn load(cx: &mut Context<'_>) -> Result<Account> {
    Account::load(cx, cx.param("keyid"))?.ok_or_else(EngineError::not_found)
}

fn view(account: &Account) -> Value {
    let revoked_at = if account.status() == Status::Valid { 0 } else { account.idle_since };
    let eab = match &*account.binding_id {
        "" => json!({}),
        id => json!({"eab_id": id, "directory": account.directory, "key_type": "hs"}),
    };
    json!({
        "key_id": account.id,
        "status": account.status(),
        "contacts": account.contacts,
        "directory": account.directory,
        "created_time": rfc3339(account.created_at),
        "revoked_time": rfc3339(revoked_at),
        "eab": eab,
    })
}
