//! The secrets engine's configuration.

use conclave_mount::{Context, EngineError, Response};
use conclave_provider::{RotationPolicy, Schedule, Secret, Setting, require, settings, warned};

use crate::connection::{Connection, default_to};
use crate::directory::Directory;
use crate::root::{self, CONFIG, MountConfig};

settings! {
    /// The directory whose accounts the engine manages.
    pub(crate) struct Config, ConfigRequest {
        /// The default of a static role's `skip_import_rotation`.
        skip_static_role_import_rotation: bool = 1,
        /// Deprecated: the length of passwords if there is no `password_policy`.
        length: i64 = 2,
        /// Not supported; must be empty.
        rotation_policy: RotationPolicy = 5,
    }
    flatten {
        connection: Connection = 3,
        schedule: Schedule = 4,
    }
}

pub(super) async fn write(
    mut cx: Context<'_>,
    request: ConfigRequest,
) -> Result<Response, EngineError> {
    let mut config: Config = cx.load(CONFIG)?.unwrap_or_default();
    config.update(request)?;
    let connection = &mut config.connection;
    require!(connection.has_account(), "'binddn' and 'bindpass' are required");
    require!(matches!(config.length, 0 | 8..=256), "'length' must be from 8 to 256");
    require!(
        config.length == 0 || connection.password_policy.is_empty(),
        "set only one of 'password_policy' and 'length'"
    );
    match connection.schema.as_str() {
        "ad" => default_to(&mut connection.userattr, "userPrincipalName"),
        "racf" => default_to(&mut connection.userattr, "racfid"),
        _ => {}
    }
    connection.complete()?;
    let response = warned(connection.warning());
    config.save(&mut cx).map(|()| response)
}

pub(super) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    if cx.storage().contains(CONFIG)? {
        cx.release_connection("").await?;
    }
    root::forget(&mut cx)?;
    cx.delete(CONFIG)
}

pub(super) fn directory(cx: &mut Context<'_>) -> Result<Directory, EngineError> {
    let config = Config::load(cx)?;
    Directory::open(cx, &config.connection)
}

pub(super) fn make_password(cx: &mut Context<'_>) -> Result<Secret, EngineError> {
    Config::load(cx)?.make_password(cx)
}

impl MountConfig for Config {
    fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    fn schedule(&self) -> &Schedule {
        &self.schedule
    }

    fn rotation_connection(&self) -> Connection {
        self.connection.clone()
    }

    fn make_password(&self, cx: &mut Context<'_>) -> Result<Secret, EngineError> {
        self.connection.make_password(cx, usize::try_from(self.length).unwrap_or(0))
    }
}
