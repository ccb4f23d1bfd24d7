//! Takes over static roles, library sets and leases from another server, without contacting the
//! directory. A role or set is stored at the request's path, with the settings in its body.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_mount::{Caller, Context, EngineError};
use conclave_provider::{ImportedPassword, Secret, Setting, require};
use prost::Message;

use super::account::{self, Account, CheckOut};
use super::ldif;
use super::library::Set;
use super::static_roles::StaticRole;
use crate::template::render;

/// An account of a library set.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct LibraryAccount {
    /// Its current password.
    pub password: Secret,
    /// If it is checked out, the ID of the entity that did that, which may be empty.
    pub checked_out_by: Option<String>,
}

/// Stores a static role.
///
/// # Errors
/// The settings are invalid, or another role or set has the account.
pub fn static_role(cx: &mut Context<'_>, password: &ImportedPassword) -> Result<(), EngineError> {
    let mut role = StaticRole::default();
    role.update(cx.request.parse()?)?;
    role.check()?;
    let (mut account, period_ms) =
        (Account::new(cx, &role.username, &role.dn)?, role.rotation_period.ms());
    account.period_ms = period_ms;
    account.password = Secret(password.current.clone());
    account.last_password = Secret(password.previous.clone());
    if password.rotated_ms > 0 {
        account.changed_ms = password.rotated_ms;
    } else if password.due_ms > 0 {
        account.changed_ms = password.due_ms.saturating_sub(period_ms);
    }
    if !password.pending.is_empty() {
        account.next_password = Some(Secret(password.pending.clone()));
        cx.schedule(&account::row(&role.username), Duration::ZERO)?;
    }
    account.save(cx)?;
    cx.store(&cx.request.path, &role)
}

/// Stores a library set, which has these `accounts` by name.
///
/// # Errors
/// The settings are invalid, or another role or set has one of the accounts.
pub fn library_set(
    cx: &mut Context<'_>,
    accounts: &BTreeMap<String, LibraryAccount>,
) -> Result<(), EngineError> {
    let mut set = Set::default();
    set.update(cx.request.parse()?)?;
    set.complete(&cx.request.path)?;
    for name in set.service_account_names.iter() {
        let missing = || EngineError::invalid(format!("the password of {name:?} is missing"));
        let LibraryAccount { password, checked_out_by } =
            accounts.get(name).ok_or_else(missing)?.clone();
        let username = name.clone();
        let check_out =
            checked_out_by.map(|entity_id| CheckOut { username, entity_id, ..CheckOut::default() });
        Account { password, check_out, ..Account::new(cx, name, "")? }.save(cx)?;
    }
    cx.store(&cx.request.path, &set)
}

/// The private data of a check-out's lease. A lease outlives a check-in, so an account can have
/// several. Only the last one to be issued holds the account, in whatever order they are imported.
///
/// # Errors
/// As a write.
pub fn check_out_lease(
    cx: &mut Context<'_>,
    username: &str,
    issued_ms: u64,
    client: &Caller,
) -> Result<Vec<u8>, EngineError> {
    let Caller { entity_id, token_id, accessor, .. } = client.clone();
    let (id, row) = (format!("{issued_ms:020}"), account::row(username));
    let check_out = CheckOut { id, username: username.to_owned(), entity_id, token_id, accessor };
    if let Some(mut account) = cx.load::<Account>(&row)?
        && account.check_out.as_ref().is_some_and(|held| held.id < check_out.id)
    {
        account.check_out = Some(check_out.clone());
        account.save(cx)?;
    }
    Ok(check_out.encode_to_vec())
}

/// The private data of a dynamic account's lease, from its role's `deletion_ldif` and the `fields`
/// that its templates were rendered with.
///
/// # Errors
/// The template does not yield LDIF.
pub fn dynamic_lease(
    cx: &Context<'_>,
    deletion_ldif: &str,
    fields: &BTreeMap<String, String>,
) -> Result<Vec<u8>, EngineError> {
    require!(!deletion_ldif.is_empty(), "the lease has no 'deletion_ldif'");
    let fields = Vec::from_iter(fields.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let deletion = render(cx.ports(), "deletion_ldif", deletion_ldif, &fields)?;
    ldif::parse("deletion_ldif", &deletion).map(|_| deletion.into_bytes())
}
