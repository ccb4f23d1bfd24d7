//! `creds/`, and the renewal and revocation of its leases.

use std::sync::Arc;
use std::time::Duration;

use conclave_mount::{
    Context, Credential, EngineError, ErrorCode, Hint, Issued, LEASE_PRIVATE_BYTES_MAX, Lease,
    NewLease, Reply,
};
use prost::Message;
use schemars::JsonSchema;
use serde::Serialize;

use crate::account::make_password;
use crate::driver::{Action, Change, FailureKind};
use crate::external::{CREATION_TIME_MAX, External, NewUser};
use crate::keys::{self, NewCredential, Secret};
use crate::pool::{self, Backend, Pool};
use crate::records::{LeasedUser, Role, role_row};

#[derive(Serialize, JsonSchema)]
pub(crate) struct Credentials {
    #[serde(flatten)]
    secret: Secret,
    #[schemars(transform = Hint::Public)]
    username: String,
}

pub(crate) async fn issue(mut cx: Context<'_>) -> Result<Reply<Credentials>, EngineError> {
    let name = cx.param("name");
    let role: Role = cx.load(&role_row(name))?.ok_or_else(|| unknown_role(name))?;
    let pool = Pool::of(&mut cx, &role.db_name)?;
    pool.connection.check_allows(name)?;
    pool.check_supports(keys::kind(role.key.as_ref())).await?;
    match &pool.backend {
        Backend::BuiltIn(built_in) => {
            let username = built_in.make_username(&cx.request.caller.display_name, name)?;
            issue_built_in(cx, pool, role, username).await
        }
        Backend::External(plugin) => issue_external(cx, &pool, role, plugin.clone()).await,
    }
}

async fn issue_built_in(
    mut cx: Context<'_>,
    pool: Arc<Pool>,
    role: Role,
    username: String,
) -> Result<Reply<Credentials>, EngineError> {
    let password = make_password(&mut cx, &pool, &role.password_policy)?;
    let creation = Change {
        password: Some(password.clone()),
        expires_ms: Some(expiry_ms(&cx, first_ttl_ms(&cx, &role))),
        ..Change::new(Action::Create, &username, &role.creation)
    };
    let revocation = match role.revocation.is_empty() {
        true => pool.default_revocation(&role.creation),
        false => role.revocation,
    };
    pool.check(&creation)?;
    pool.check(&Change::new(Action::Revoke, &username, &revocation))?;
    check_is_new(&pool, &creation).await?;

    let reply = Reply::new(&Credentials { secret: password.into(), username: username.clone() })?;
    let lease = new_lease(cx.param("name"), &Role { revocation, ..role }, username);
    let create = async move { pool.apply(&creation).await.map_err(|failure| pool.error(failure)) };
    Ok(reply.with_lease(lease.after(pool::TIME_MAX + Duration::from_secs(1), create)))
}

async fn issue_external(
    mut cx: Context<'_>,
    pool: &Pool,
    role: Role,
    plugin: Arc<External>,
) -> Result<Reply<Credentials>, EngineError> {
    let (name, expires_ms) = (cx.param("name"), expiry_ms(&cx, first_ttl_ms(&cx, &role)));
    let credential = match &role.key {
        Some(key) => key.make_credential(&mut cx, name, expires_ms).await?,
        None => {
            let password = make_password(&mut cx, pool, &role.password_policy)?;
            NewCredential { secret: password.into(), ..NewCredential::default() }
        }
    };
    let lease = new_lease(name, &role, String::new());
    let display_name = cx.request.caller.display_name.to_string();
    let user = NewUser { display_name, role_name: name.to_owned(), role, credential, expires_ms };
    cx.record_call();
    Ok(cx.issue(lease, CREATION_TIME_MAX + Duration::from_secs(1), async move {
        let username = plugin.create(&user).await.map_err(|failure| {
            let (kind, error) = (failure.kind, failure.into_error(&user.role.db_name));
            match kind {
                FailureKind::Unknown => EngineError { code: ErrorCode::OutcomeUnknown, ..error },
                _ => error,
            }
        })?;
        let private = new_lease(&user.role_name, &user.role, username.clone()).private;
        Ok(Issued::new(Credentials { secret: user.credential.secret, username })
            .with_private(private))
    }))
}

fn new_lease(name: &str, role: &Role, username: String) -> NewLease {
    let (db_name, revocation) = (role.db_name.clone(), role.revocation.clone());
    let mut user = LeasedUser { db_name, role: name.into(), username, revocation };
    if user.encoded_len() > LEASE_PRIVATE_BYTES_MAX {
        user.revocation.clear();
    }
    NewLease {
        ttl_ms: role.default_ttl_ms,
        max_ttl_ms: role.max_ttl_ms,
        renewable: true,
        private: user.encode_to_vec().into(),
        ..NewLease::default()
    }
}

pub(crate) async fn renew(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    let (user, role) = leased_user(&mut cx, lease)?;
    let role = role.ok_or_else(|| unknown_role(&user.role))?;
    let pool = Pool::of(&mut cx, &user.db_name)?;
    let expires_ms = Some(expiry_ms(&cx, lease.expires_ms.saturating_sub(lease.now_ms)));
    let renewal =
        Change { expires_ms, ..Change::new(Action::Renew, &user.username, &role.renewal) };
    pool.apply(&renewal).await.map_err(|failure| pool.error(failure))
}

pub(crate) async fn revoke(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    let (user, role) = leased_user(&mut cx, lease)?;
    if user.username.is_empty() {
        // The plugin never reported a user, so there is no name to delete.
        return Ok(());
    }
    // The role's current statements come first, so that correcting them repairs a revocation.
    let current = role.map(|role| role.revocation).filter(|statements| !statements.is_empty());
    let pool = Pool::of(&mut cx, &user.db_name)?;
    let revocation =
        Change::new(Action::Revoke, &user.username, &current.unwrap_or(user.revocation));
    pool.apply(&revocation).await.map_err(|failure| pool.error(failure))
}

pub(crate) fn describe(lease: &Lease) -> Option<Credential> {
    let user = LeasedUser::decode(lease.private.clone()).ok()?;
    Some(Credential::named(user.username).with_connection(user.db_name))
}

pub(crate) fn unknown_role(name: &str) -> EngineError {
    EngineError::invalid(format!("unknown role: {name}"))
}

/// A creation that fails is revoked, which would drop an existing user of the same name. The check
/// also keeps an outage from piling up leases that wait for revocation.
async fn check_is_new(pool: &Pool, creation: &Change) -> Result<(), EngineError> {
    let failure = match pool.exists(creation).await {
        Ok(false) => return Ok(()),
        Ok(true) => FailureKind::Invalid
            .with("the user already exists; 'username_template' must produce unique names"),
        Err(failure) => failure,
    };
    Err(pool.error(failure))
}

/// The lease's user, and its role if that still belongs to the same connection.
fn leased_user(
    cx: &mut Context<'_>,
    lease: &Lease,
) -> Result<(LeasedUser, Option<Role>), EngineError> {
    let user = LeasedUser::decode(lease.private.clone())
        .map_err(|error| EngineError::internal(format!("cannot decode a lease: {error}")))?;
    let role = cx.load::<Role>(&role_row(&user.role))?;
    let role = role.filter(|role| role.db_name == user.db_name);
    Ok((user, role))
}

fn first_ttl_ms(cx: &Context<'_>, role: &Role) -> u64 {
    let mount = &cx.request.mount;
    let or = |ms, default| if ms == 0 { default } else { ms };
    let ttl_ms = or(role.default_ttl_ms, mount.default_lease_ttl_ms);
    ttl_ms.min(or(role.max_ttl_ms, u64::MAX)).min(mount.max_lease_ttl_ms)
}

/// A little after the lease's expiry, which is computed later and on another clock.
fn expiry_ms(cx: &Context<'_>, ttl_ms: u64) -> u64 {
    cx.wall_time_ms().saturating_add(ttl_ms).saturating_add(5000)
}
