//! The secrets engine's configuration.

use conclave_mount::{Context, EngineError, Json, Response};
use conclave_provider::{
    RotationPolicy, Schedule, Secret, Setting, View, require, settings, warned,
};

use crate::auth::config::{GROUP_FILTER, USER_FILTER};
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
        login: LoginSettings = 6,
    }
}

settings! {
    /// The auth method's settings. As in Vault, the engine stores and returns them without using them.
    pub(crate) struct LoginSettings, LoginSettingsRequest {
        /// Only for the auth method.
        anonymous_group_search: bool = 1,
        /// Only for the auth method.
        case_sensitive_names: bool = 2,
        /// Only for the auth method.
        deny_null_bind: bool = 3,
        /// Only for the auth method.
        discoverdn: bool = 4,
        /// Only for the auth method.
        enable_samaccountname_login: bool = 5,
        /// Only for the auth method.
        groupattr: String = 6,
        /// Only for the auth method.
        groupdn: String = 7,
        /// Only for the auth method.
        groupfilter: String = 8,
        /// Only for the auth method.
        max_page_size: i64 = 9,
        /// Only for the auth method.
        use_pre111_group_cn_behavior: bool = 10,
        /// Only for the auth method.
        use_token_groups: bool = 11,
        /// Only for the auth method.
        userfilter: String = 12,
        /// Only for the auth method.
        username_as_alias: bool = 13,
    }
}

pub(super) async fn read(mut cx: Context<'_>) -> Result<Json<View<Config>>, EngineError> {
    let mut config: Config = cx.load(CONFIG)?.ok_or_else(EngineError::not_found)?;
    config.login.complete();
    let unset: &[&str] = if config.login.use_pre111_group_cn_behavior {
        &[]
    } else {
        &["use_pre111_group_cn_behavior"]
    };
    Ok(Json(View::of(&config).without_empty(&["length", "password_policy"]).without(unset)))
}

pub(super) async fn write(
    mut cx: Context<'_>,
    request: ConfigRequest,
) -> Result<Response, EngineError> {
    let mut config: Config = cx.load(CONFIG)?.unwrap_or_default();
    config.login.complete();
    let login = config.login.clone();
    config.update(request)?;
    config.login.complete();
    let unused = (config.login != login).then(|| NO_LOGINS.to_owned());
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
    let response = warned(connection.warning().into_iter().chain(unused));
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

impl LoginSettings {
    fn complete(&mut self) {
        if *self == Self::default() {
            (self.deny_null_bind, self.groupfilter) = (true, GROUP_FILTER.to_owned());
        }
        default_to(&mut self.groupattr, "cn");
        default_to(&mut self.userfilter, USER_FILTER);
    }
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

const NO_LOGINS: &str = "the settings for logins and groups have no effect on the secrets engine";
