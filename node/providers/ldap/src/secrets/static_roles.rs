//! Static roles: one existing account each, with a password that is rotated periodically.

use conclave_mount::{Context, EngineError, Json, Reply, Response, format_time};
use conclave_provider::{Rotated, Seconds, Setting, existing, repair, require, settings, warned};
use schemars::JsonSchema;
use serde::Serialize;

use super::Config;
use super::account::{self, Account};
use crate::root::MountConfig;

settings! {
    /// An account and its rotation period.
    pub(crate) struct StaticRole, StaticRoleRequest {
        /// The account's name. It cannot be changed.
        username: String = 1,
        /// The account's DN, instead of a search for `username`. It cannot be changed.
        dn: String = 2,
        /// How often the password is rotated; at least five seconds.
        rotation_period: Seconds = 3,
    }
    secret {
        /// When creating the role, keep the existing password until the first rotation.
        skip_import_rotation: bool = 4,
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct RoleView {
    #[serde(flatten)]
    role: StaticRole,
    /// The time of the last rotation.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_vault_rotation: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Credentials {
    #[serde(flatten)]
    role: RoleView,
    /// The current password; empty before the first rotation.
    password: String,
    /// The previous password.
    last_password: String,
    /// Seconds until the next rotation.
    ttl: u64,
}

pub(super) async fn write(
    mut cx: Context<'_>,
    body: StaticRoleRequest,
) -> Result<Response, EngineError> {
    let stored: Option<StaticRole> = cx.load(&cx.request.path)?;
    let skip_import_rotation = Config::load(&mut cx)?.skip_static_role_import_rotation;
    let mut role = StaticRole { skip_import_rotation, ..stored.clone().unwrap_or_default() };
    let asks_to_skip = body.skip_import_rotation.as_ref().is_some_and(|skip| skip.0);
    role.update(body)?;
    if let Some(stored) = stored.as_ref().filter(|_| role.dn.is_empty()) {
        role.dn.clone_from(&stored.dn);
    }
    role.check()?;
    cx.store(&cx.request.path, &role)?;
    let period_ms = role.rotation_period.ms();
    if let Some(stored) = stored {
        require!(role.username == stored.username, "'username' cannot be changed");
        require!(role.dn == stored.dn, "'dn' cannot be changed");
        Account { period_ms, ..Account::load(&mut cx, &role.username)? }.save(&mut cx)?;
        return Ok(warned((asks_to_skip && !stored.skip_import_rotation).then(|| LATE.to_owned())));
    }
    let account =
        Account { period_ms, ..Account::import(&mut cx, &role.username, &role.dn).await? };
    if role.skip_import_rotation {
        account.save(&mut cx)?;
    } else {
        account::rotate(&mut cx, [Account { is_importing: true, ..account }])?;
    }
    Ok(Response::empty())
}

pub(super) async fn read(mut cx: Context<'_>) -> Result<Json<Rotated<RoleView>>, EngineError> {
    let role: StaticRole = cx.load(&cx.request.path)?.ok_or_else(EngineError::not_found)?;
    let account = Account::load(&mut cx, &role.username)?;
    Rotated::new(&mut cx, view(role, &account), &account::row(&account.username))
}

pub(super) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let Some(role) = cx.load::<StaticRole>(&cx.request.path)? else { return Ok(()) };
    Account::load(&mut cx, &role.username)?.remove(&mut cx)?;
    cx.delete(&cx.request.path)
}

pub(super) async fn credentials(mut cx: Context<'_>) -> Result<Reply<Credentials>, EngineError> {
    let (account, role) = named(&mut cx)?;
    require!(!account.is_importing, "the role's first rotation has not finished; try again");
    let mut role = view(role, &account);
    role.last_vault_rotation.get_or_insert_with(|| "0001-01-01T00:00:00Z".to_owned());
    let remedy = format!("repair-role/{}", cx.param("name"));
    let warning = account.warning(&mut cx, &remedy)?;
    let reply = Reply::new(&Credentials {
        role,
        password: account.password.0.clone(),
        last_password: account.last_password.0.clone(),
        ttl: if account.is_idle() { account.time_left(&cx).as_secs() } else { 0 },
    })?;
    Ok(reply.with_warnings(warning))
}

pub(super) async fn rotate(mut cx: Context<'_>) -> Result<(), EngineError> {
    let (account, _) = named(&mut cx)?;
    account::rotate(&mut cx, [account])
}

pub(super) async fn repair(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let (account, _) = named(&mut cx)?;
    repair::on_request::<Account>(cx, &account::row(&account.username)).await
}

impl StaticRole {
    pub(super) fn check(&self) -> Result<(), EngineError> {
        require!(!self.username.is_empty(), "'username' is required");
        require!(self.rotation_period.0 >= 5, "'rotation_period' must be 5 seconds or more");
        Ok(())
    }
}

fn named(cx: &mut Context<'_>) -> Result<(Account, StaticRole), EngineError> {
    let role: StaticRole = existing(cx, &format!("static-role/{}", cx.param("name")))?;
    Ok((Account::load(cx, &role.username)?, role))
}

fn view(role: StaticRole, account: &Account) -> RoleView {
    let is_rotated = !account.password.is_empty();
    RoleView { role, last_vault_rotation: is_rotated.then(|| format_time(account.changed_ms)) }
}

const LATE: &str = "'skip_import_rotation' has no effect: the role already exists";
