//! Passwords and leases that a forced promotion lost. See [`conclave_provider::repair`].

use std::mem::take;

use conclave_mount::{Context, EngineError, Lease, RevocationInputs, Storage};
use conclave_provider::repair::{Repair, Stored};
use conclave_provider::rotation::Key;
use conclave_provider::{Secret, decode, existing, require};
use prost::Message;

use crate::pool::Pool;
use crate::records::{Account, Connection, LeasedUser, StaticRole, connection_row};
use crate::static_roles;

impl Repair for Connection {
    const IS_ROOT: bool = true;

    fn read(storage: &mut dyn Storage, row: &str) -> Result<Option<Stored>, EngineError> {
        let connection = storage.load::<Self>(row)?.map(|it| Self { resets: 0, ..it });
        Ok(connection.map(|connection| stored(row, connection, |it| &mut it.account)))
    }

    async fn check(cx: &mut Context<'_>, _: &str, key: &Key) -> Result<(), EngineError> {
        let pool = Pool::of(cx, cx.param("name"))?;
        pool.try_password(&key.secret).await.map_err(|failure| pool.error(failure))
    }

    fn adopt(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let mut connection: Self = existing(cx, row)?;
        connection.account.password.clone_from(&key.secret.0);
        cx.store(row, &connection)
    }
}

impl Repair for StaticRole {
    const IS_ROOT: bool = false;
    const IS_SERVED: bool = true;

    fn read(storage: &mut dyn Storage, row: &str) -> Result<Option<Stored>, EngineError> {
        Ok(storage.load::<Self>(row)?.map(|role| stored(row, role, |it| &mut it.account)))
    }

    async fn check(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let role: Self = existing(cx, row)?;
        let pool = Pool::of(cx, &role.db_name)?;
        require!(pool.external().is_none(), "a plugin can verify only its connection's own user");
        pool.log_in_as(&role.account, &key.secret).await.map_err(|failure| pool.error(failure))
    }

    fn adopt(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let mut role: Self = existing(cx, row)?;
        role.account.password.clone_from(&key.secret.0);
        cx.store(row, &role)
    }

    async fn rotate(cx: &mut Context<'_>, row: &str) -> Result<bool, EngineError> {
        let role: Self = existing(cx, row)?;
        if role.account.is_rotating() || role.account.rejections > 0 {
            return Ok(false);
        }
        static_roles::begin(cx, role).await.map(|()| true)
    }
}

pub(crate) fn revocation_inputs(
    lease: &Lease,
    storage: &mut dyn Storage,
) -> Result<RevocationInputs, EngineError> {
    let row = connection_row(&decode::<LeasedUser>(&lease.private)?.db_name);
    RevocationInputs::of(storage, &row, |connection: Connection| {
        let details = connection.details().unwrap_or_default();
        let address = ["connection_url", "url", "host", "hosts", "port"];
        address.map(|name| details.text(name).unwrap_or_default()).join(" ")
    })
}

fn stored<M: Message>(row: &str, mut record: M, account: fn(&mut M) -> &mut Account) -> Stored {
    let account = account(&mut record);
    (account.rotated_ms, account.due_ms, account.rejections) = (0, 0, 0);
    let [username, password, pending] =
        [&mut account.username, &mut account.password, &mut account.pending].map(take);
    let mut stored = Stored::new(row, &username, Key::new("", Secret(password)), &record);
    stored.pending = Secret(pending);
    stored
}
