//! Accounts (RFC 8555, section 7.3).

use conclave_mount::{Context, Raw};
use serde::Deserialize;
use serde_json::json;

use super::binding;
use super::config::NOT_REQUIRED;
use super::jws::{self, Jwk, Jws};
use super::problem::{Kind, Outcome, Problem};
use super::records::{Account, Status};
use super::request::{Call, check_usable, json, report};
use crate::fields::{make_id, now};

const CONTACTS_MAX: usize = 32;
const CONTACT_BYTES_MAX: usize = 320;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AccountRequest {
    contact: Option<Vec<String>>,
    status: Option<String>,
    only_return_existing: Option<bool>,
    external_account_binding: Option<Jws>,
}

pub(super) fn create(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<Raw> {
    let (body, directory): (AccountRequest, _) = (call.body()?, call.directory);
    if let Some(account) = Account::find(cx, &directory.path, &call.key)? {
        return check_usable(&account, directory).map(|()| view(call, &account));
    }
    let may_create = body.only_return_existing != Some(true);
    Kind::AccountDoesNotExist.unless(may_create, "no account has this key")?;
    let contacts = checked(body.contact.unwrap_or_default())?;
    let binding_id = match body.external_account_binding {
        Some(message) => binding::redeem(cx, call, &message)?,
        None if directory.config.eab_policy == NOT_REQUIRED => String::new(),
        None => Err(Kind::ExternalAccountRequired.because("create a binding key at new-eab"))?,
    };
    let account = Account {
        id: make_id(cx),
        directory: directory.path.clone(),
        key: call.key.clone(),
        status: Status::Valid.into(),
        contacts,
        binding_id,
        created_at: now(cx),
        idle_since: now(cx),
    };
    account.save(cx)?;
    Ok(view(call, &account).with_status(201))
}

pub(super) fn update(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<Raw> {
    let (mut account, body): (_, AccountRequest) = (call.account()?.clone(), call.body()?);
    Kind::Unauthorized.unless(account.id == cx.param("kid"), "this is another account")?;
    if let Some(contacts) = body.contact {
        account.contacts = checked(contacts)?;
    }
    if body.status.as_deref() == Some("deactivated") {
        account.change_status(cx, Status::Deactivated);
    }
    account.save(cx)?;
    Ok(view(call, &account))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeyChange {
    account: String,
    old_key: Jwk,
}

pub(super) fn change_key(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<Raw> {
    let (old, inner): (_, Jws) = (call.account()?, call.body()?);
    let header = inner.header()?;
    let key = header.jwk.ok_or_else(|| Kind::Malformed.because("the inner JWS needs jwk"))?;
    let change: KeyChange = jws::parse(&inner.verify(&key)?)?;
    let matches = header.url == call.directory.request_url(cx)
        && change.account == url(call, old)
        && change.old_key == old.key;
    Kind::Malformed.unless(matches, "the inner JWS names another URL, account or key")?;
    if let Some(other) = Account::find(cx, &old.directory, &key)? {
        let conflict = report(Problem::conflict("an account already has this key").into())?;
        return Ok(conflict.with_header("location", url(call, &other)));
    }
    let account = Account { key, ..old.clone() };
    old.delete(cx)?;
    account.save(cx)?;
    Ok(view(call, &account))
}

fn checked(contacts: Vec<String>) -> Outcome<Vec<String>> {
    let fit = contacts.len() <= CONTACTS_MAX
        && contacts.iter().all(|contact| contact.len() <= CONTACT_BYTES_MAX);
    Kind::InvalidContact.unless(fit, "the contacts are too many or too long")?;
    Ok(contacts)
}

fn view(call: &Call<'_>, account: &Account) -> Raw {
    let orders = call.directory.url("orders");
    json(&json!({"status": account.status(), "contact": account.contacts, "orders": orders}))
        .with_header("location", url(call, account))
}

fn url(call: &Call<'_>, account: &Account) -> String {
    call.directory.url(&format!("account/{}", account.id))
}
