//! `config/`, `reset/` and `reload/`.

use conclave_mount::fields::StringList;
use conclave_mount::{Context, EngineError, Hint, JobFailure, Json, Response};
use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::details::Details;
use crate::driver::Action;
use crate::fields::{ScheduleFields, Statements, update};
use crate::pool::Pool;
use crate::records::{Connection, connection_row};
use crate::warnings::Warnings;
use crate::{external, plugin, root_rotation, trash};

#[derive(Deserialize, JsonSchema)]
pub(crate) struct WriteRequest {
    /// The kind of database, such as `postgresql-database-plugin`.
    #[schemars(transform = Hint::Essential(1))]
    plugin_name: Option<String>,
    /// The version of an external plugin. By default the unversioned one, or else the newest.
    plugin_version: Option<String>,
    /// The database's address, with `{{username}}` and `{{password}}` in place of the login.
    #[schemars(transform = Hint::Essential(2))]
    connection_url: Option<String>,
    /// The database user that manages other users.
    #[schemars(transform = Hint::Essential(3))]
    username: Option<String>,
    /// That user's password. It is never returned.
    #[schemars(transform = Hint::Essential(4), transform = Hint::Secret)]
    password: Option<String>,
    /// The roles that may use this connection. `*` matches any text.
    #[schemars(transform = Hint::Essential(5), transform = Hint::Reference("./roles"))]
    allowed_roles: Option<StringList>,
    /// Whether to log in before saving. Defaults to true.
    verify_connection: Option<bool>,
    /// The password policy for generated passwords.
    #[schemars(transform = Hint::Reference("sys/policies/password"))]
    password_policy: Option<String>,
    /// The statements that change the connection's own password.
    root_rotation_statements: Option<Statements>,
    /// Whether new static roles keep their user's password until their first scheduled rotation.
    skip_static_role_import_rotation: Option<bool>,
    /// Suspends the rotation period or schedule.
    disable_automated_rotation: Option<bool>,
    /// Not supported; must be empty.
    rotation_policy: Option<String>,
    #[serde(flatten)]
    schedule: ScheduleFields,
    #[serde(flatten)]
    details: Details,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ReadResponse {
    allowed_roles: Vec<String>,
    /// The plugin's settings, without passwords and keys.
    connection_details: Details,
    disable_automated_rotation: bool,
    password_policy: String,
    plugin_name: String,
    plugin_version: String,
    root_credentials_rotate_statements: Vec<String>,
    rotation_period: u64,
    rotation_policy: &'static str,
    rotation_schedule: String,
    rotation_window: u64,
    skip_static_role_import_rotation: bool,
    verify_connection: bool,
    #[serde(flatten)]
    failure: Option<JobFailure>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ReloadResponse {
    /// The connections that were reset.
    connections: Vec<String>,
    count: usize,
}

pub(crate) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    cx.list("config")
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Json<ReadResponse>, EngineError> {
    let row = connection_row(cx.param("name"));
    let connection: Connection = cx.load(&row)?.ok_or_else(EngineError::not_found)?;
    let mut details = connection.details()?;
    if external::is_external(&mut cx, &connection)? {
        details.remove_plugin_secrets();
    } else {
        details = details.redacted();
    }
    let account = connection.account;
    if !account.username.is_empty() {
        details.0.insert("username".into(), account.username.into());
    }
    Ok(Json(ReadResponse {
        allowed_roles: connection.allowed_roles,
        connection_details: details,
        disable_automated_rotation: account.paused,
        password_policy: connection.password_policy,
        plugin_name: connection.plugin_name,
        plugin_version: connection.plugin_version,
        root_credentials_rotate_statements: account.statements,
        rotation_period: account.period_ms / 1000,
        rotation_policy: "",
        rotation_schedule: account.schedule,
        rotation_window: account.window_ms / 1000,
        skip_static_role_import_rotation: connection.skips_import_rotation,
        verify_connection: !connection.skips_verification,
        failure: cx.job_failure(&root_rotation::job(cx.param("name")))?,
    }))
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    body: WriteRequest,
) -> Result<Response, EngineError> {
    let name = cx.param("name");
    let stored: Connection = cx.load(&connection_row(name))?.unwrap_or_default();
    let key = stored.encode_to_vec();
    let sent: Vec<_> = body.details.changed().map(str::to_owned).collect();
    let mut connection = body.apply(stored, cx.wall_time_ms())?;
    external::select_version(&mut cx, &mut connection)?;
    let mut pool = Pool::new(&mut cx, name, connection)?;
    if pool.connection.account.is_scheduled() {
        root_rotation::check_possible(&pool)?;
    }
    if let Some(plugin) = pool.external() {
        pool.connection.details = cx.once(key, plugin.configure()).await?;
    } else if !pool.connection.skips_verification {
        cx.once(key, log_in(&pool)).await?;
    }
    cx.store(&connection_row(name), &pool.connection)?;
    pool.connection.account.plan(&mut cx, &root_rotation::job(name))?;
    Ok(warnings(&pool, &sent)?.into_response())
}

/// Tests the settings in the body alone, so that a stored password never reaches another address.
pub(crate) async fn verify(
    mut cx: Context<'_>,
    body: WriteRequest,
) -> Result<Response, EngineError> {
    let sent: Vec<_> = body.details.changed().map(str::to_owned).collect();
    let name = cx.param("name");
    let mut connection = body.apply(Connection::default(), cx.wall_time_ms())?;
    external::select_version(&mut cx, &mut connection)?;
    let pool = Pool::new(&mut cx, name, connection)?;
    cx.once((), log_in(&pool)).await?;
    Ok(warnings(&pool, &sent)?.into_response())
}

/// Tests a stored connection with a new session, because an open one outlives a changed password.
pub(crate) async fn ping(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = cx.param("name");
    let connection = Connection::load(&mut cx, name)?;
    let pool = Pool::new(&mut cx, name, connection)?;
    cx.once(pool.connection.encode_to_vec(), log_in(&pool)).await
}

async fn log_in(pool: &Pool) -> Result<(), EngineError> {
    pool.ping().await.map_err(|failure| {
        let cause = pool.error(failure).message;
        EngineError::invalid(format!("error verifying connection: {cause}"))
    })
}

/// `sent` names the plugin settings that the request gave a value.
fn warnings(pool: &Pool, sent: &[String]) -> Result<Warnings, EngineError> {
    let Connection { plugin_name, plugin_version, account, .. } = &pool.connection;
    let (mut warnings, details) = (Warnings::default(), pool.connection.details()?);
    if pool.login().has_literal_password() {
        warnings.0.push(LITERAL_PASSWORD.to_owned());
    }
    if pool.external().is_some() {
        return Ok(warnings);
    }
    let is_pinned = !plugin_version.is_empty() && !plugin_version.contains("+builtin");
    warnings.no_effect(
        is_pinned,
        "plugin_version",
        "it is not in the catalog, so the built-in plugin is used",
    );
    warnings.unused_statements(plugin_name, Action::SetOwnPassword, &account.statements);
    let (escaping, others): (Vec<_>, Vec<_>) =
        sent.iter().map(String::as_str).partition(|name| *name == "disable_escaping");
    let reason = "the username and password are always sent as they are written";
    warnings.no_effect(!escaping.is_empty(), "disable_escaping", reason);
    let is_unused = |name: &&str| !plugin::uses_setting(plugin_name, &details, name);
    warnings.unrecognized(others.into_iter().filter(is_unused));
    Ok(warnings)
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = cx.param("name");
    if cx.storage().contains(&connection_row(name))? {
        cx.release_connection(name).await?;
    }
    trash::delete(&mut cx, &connection_row(name))?;
    cx.cancel(&root_rotation::job(name))
}

pub(crate) async fn reset(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = cx.param("name");
    let connection = Connection::load(&mut cx, name)?;
    replace_pool(&mut cx, name, connection)
}

pub(crate) async fn reload(mut cx: Context<'_>) -> Result<Json<ReloadResponse>, EngineError> {
    let mut connections = Vec::new();
    for name in cx.storage().list("config", None, RELOAD_CONNECTIONS_MAX)?.names {
        let connection = Connection::load(&mut cx, &name)?;
        if connection.plugin_name == cx.param("plugin_name") {
            replace_pool(&mut cx, &name, connection)?;
            connections.push(name);
        }
    }
    Ok(Json(ReloadResponse { count: connections.len(), connections }))
}

fn replace_pool(cx: &mut Context<'_>, name: &str, old: Connection) -> Result<(), EngineError> {
    cx.store(&connection_row(name), &Connection { resets: old.resets.wrapping_add(1), ..old })
}

impl WriteRequest {
    pub(crate) fn apply(
        self,
        mut connection: Connection,
        now_ms: u64,
    ) -> Result<Connection, EngineError> {
        if self.plugin_name.as_ref().is_some_and(|name| *name != connection.plugin_name) {
            connection.plugin_version.clear();
        }
        update(&mut connection.plugin_name, self.plugin_name);
        if connection.plugin_name.is_empty() {
            return Err(EngineError::invalid("empty plugin name"));
        }
        if self.rotation_policy.is_some_and(|policy| !policy.is_empty()) {
            return Err(EngineError::invalid("'rotation_policy' is not supported"));
        }
        update(&mut connection.plugin_version, self.plugin_version);
        update(&mut connection.allowed_roles, self.allowed_roles.map(|StringList(roles)| roles));
        update(&mut connection.skips_verification, self.verify_connection.map(|verify| !verify));
        update(&mut connection.password_policy, self.password_policy);
        update(&mut connection.skips_import_rotation, self.skip_static_role_import_rotation);

        let mut details = connection.details()?;
        details.0.extend(self.details.0);
        details.0.extend(self.connection_url.map(|url| ("connection_url".to_owned(), url.into())));
        details.0.retain(|name, value| name != "name" && !value.is_null());
        connection.details = serde_json::Value::from_iter(details.0).to_string();

        let account = &mut connection.account;
        // A new `password` does not end a rotation, whose statement may still reach the database.
        if self.username.as_ref().is_some_and(|username| *username != account.username) {
            account.pending.clear();
        }
        update(&mut account.username, self.username);
        update(&mut account.password, self.password);
        update(&mut account.statements, self.root_rotation_statements);
        update(&mut account.paused, self.disable_automated_rotation);
        account.reschedule(self.schedule, now_ms)?;
        Ok(connection)
    }
}

const RELOAD_CONNECTIONS_MAX: usize = 100_000;

const LITERAL_PASSWORD: &str = "Password found in connection_url, use a templated url to enable \
                                root rotation and prevent read access to password information.";
