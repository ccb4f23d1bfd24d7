//! `rotate-root/`: changing the password that a connection itself logs in with.
//!
//! Nobody can reset this password if it is lost. So one of the old and the pending password is
//! dropped only after the database accepted a login with the other.

use conclave_mount::{Context, EngineError};

use crate::driver::{Action, Failure};
use crate::pool::Pool;
use crate::records::{Connection, connection_row};

pub(crate) fn job(name: &str) -> String {
    format!("rotate-root/{name}")
}

pub(crate) async fn rotate(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = cx.param("name");
    let pool = Pool::of(&mut cx, name)?;
    begin(&mut cx, &pool, pool.connection.clone()).await
}

/// The job: begins a rotation that is due, or completes one that was begun.
pub(crate) async fn run(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = cx.param("name");
    let Some(mut connection) = cx.load::<Connection>(&connection_row(name))? else { return Ok(()) };
    let pool = Pool::of(&mut cx, name)?;
    let (account, mut outcome) = (&mut connection.account, Ok(()));
    if account.is_rotating() {
        let refusal = set_password(&pool).await.map_err(|failure| pool.error(failure))?;
        let now_ms = cx.wall_time_ms();
        match refusal {
            None => {
                account.finish(now_ms);
                cx.note_rotation(format!("config/{name}"));
            }
            Some(failure) => {
                account.abandon(now_ms, (1..=now_ms).contains(&account.due_ms));
                cx.commit_on_error();
                outcome = Err(pool.error(failure));
            }
        }
    } else if account.is_due(cx.wall_time_ms())? {
        return begin(&mut cx, &pool, connection).await;
    }
    connection.account.plan(&mut cx, &job(name))?;
    cx.store(&connection_row(name), &connection)?;
    outcome
}

pub(crate) fn check_possible(pool: &Pool) -> Result<(), EngineError> {
    let account = &pool.connection.account;
    let problem = match () {
        () if account.username.is_empty() => "no username in configuration",
        () if account.password.is_empty() => "no password in configuration",
        () if !pool.login().uses_password_field() => "connection_url lacks {{password}}",
        () => return Ok(()),
    };
    Err(EngineError::invalid(format!("unable to rotate root credentials: {problem}")))
}

async fn begin(
    cx: &mut Context<'_>,
    pool: &Pool,
    mut connection: Connection,
) -> Result<(), EngineError> {
    let name = cx.param("name");
    check_possible(pool)?;
    connection.account.begin(cx, pool, Action::SetOwnPassword, "").await?;
    if let Some(plugin) = pool.external() {
        plugin.expect_password(&connection.account.pending);
    }
    cx.store(&connection_row(name), &connection)?;
    cx.effect(&job(name))
}

/// Returns `None` if the pending password works, and the database's refusal if the old one is
/// unchanged. An error means that either may be in effect.
async fn set_password(pool: &Pool) -> Result<Option<Failure>, Failure> {
    let account = &pool.connection.account;
    match pool.apply(&account.change(Action::SetOwnPassword)).await {
        Ok(()) => pool.try_password(&account.pending).await.map(|()| None).map_err(|failure| {
            let problem = "the new password does not work yet, so both are kept";
            failure.kind.with(format!("{problem}: {}", failure.message))
        }),
        // An earlier attempt or an earlier statement may have set it nevertheless.
        Err(refusal) if refusal.is_refusal() => {
            match pool.try_password(&account.password).await {
                // A plugin that verifies nothing accepts both passwords, so both are kept.
                Ok(())
                    if pool.external().is_some()
                        && pool.try_password(&account.pending).await.is_ok() =>
                {
                    Err(refusal)
                }
                Ok(()) => Ok(Some(refusal)),
                // A proxy may report a wrong password as any kind of failure.
                Err(_) => pool.try_password(&account.pending).await.map(|()| None),
            }
        }
        Err(failure) => Err(failure),
    }
}
