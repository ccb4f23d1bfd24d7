//! Takes over connections, static roles and leases from another server, without contacting a
//! database. Rotations that are due or unfinished are scheduled as jobs.

use std::sync::Arc;

use conclave_mount::{Context, EngineError, LEASE_PRIVATE_BYTES_MAX};
use conclave_provider::ImportedPassword;
use prost::Message;

use crate::pool::Pool;
use crate::records::{
    Account, Connection, LeasedUser, Role, StaticRole, connection_row, role_row, static_role_row,
};
use crate::static_roles::{self, WriteRequest};
use crate::warnings::Warnings;
use crate::{connections, external, fields, keys, plugin, root_rotation};

/// Whether the engine has a plugin with this name, in this build or another.
pub fn has_plugin(plugin_name: &str) -> bool {
    plugin::find(plugin_name).is_some()
}

/// Stores a connection of an external plugin without starting it. Its settings are the request's
/// body. Returns what the operator must do if the plugin is not registered.
///
/// # Errors
/// The settings are invalid.
pub fn plugin_connection(cx: &mut Context<'_>, name: &str) -> Result<Option<String>, EngineError> {
    let body: connections::WriteRequest = cx.request.parse()?;
    let mut connection = body.apply(Connection::default(), cx.wall_time_ms())?;
    connection.details()?.refuse_self_managed()?;
    external::select_version(cx, &mut connection)?;
    let is_missing = external::program(cx, &connection)?.is_none();
    let version = &mut connection.plugin_version;
    if is_missing && (version.is_empty() || version.contains("+builtin")) {
        conclave_mount::catalog::LATEST.clone_into(version);
    }
    cx.store(&connection_row(name), &connection)?;
    Ok(is_missing
        .then(|| plugin::not_found(&connection.plugin_name, &connection.plugin_version).message))
}

/// Stores a connection of a built-in plugin, even if the driver refuses its settings, which are the
/// request's body. Returns the driver's error, with which every use fails until a write repairs them.
///
/// # Errors
/// A setting that is not the driver's is invalid.
pub fn built_in_connection(
    cx: &mut Context<'_>,
    name: &str,
) -> Result<Option<String>, EngineError> {
    let body: connections::WriteRequest = cx.request.parse()?;
    let connection = body.apply(Connection::default(), cx.wall_time_ms())?;
    cx.store(&connection_row(name), &connection)?;
    match Pool::new(cx, name, connection) {
        Ok(pool) if pool.connection.account.is_scheduled() => {
            root_rotation::check_possible(&pool).map(|()| None)
        }
        outcome => Ok(outcome.err().map(|error| error.message)),
    }
}

/// The pool of a stored connection. If the driver refuses its settings, this is the pool of a
/// placeholder address, which has the plugin's default statements and is never connected.
fn pool(cx: &mut Context<'_>, name: &str) -> Result<Option<Arc<Pool>>, EngineError> {
    let connection = Connection::load(cx, name)?;
    // Only MongoDB's default statements depend on the role.
    let details = r#"{"connection_url": "mongodb://{{username}}:{{password}}@invalid"}"#.into();
    let placeholder = Connection { details, ..connection };
    Ok(Pool::of(cx, name).or_else(|_| Pool::new(cx, name, placeholder).map(Arc::new)).ok())
}

/// Whether a connection with this plugin and version needs [`plugin_connection`].
///
/// # Errors
/// The catalog cannot be read.
pub fn is_external(cx: &mut Context<'_>, plugin: &str, version: &str) -> Result<bool, EngineError> {
    let (plugin_name, plugin_version) = (plugin.to_owned(), version.to_owned());
    external::is_external(cx, &Connection { plugin_name, plugin_version, ..Connection::default() })
}

/// Completes a connection that was written without verification. `verifies` is its
/// `verify_connection`, and `pending` the password of an unfinished root rotation, or empty.
///
/// # Errors
/// The connection does not exist.
pub fn finish_connection(
    cx: &mut Context<'_>,
    name: &str,
    verifies: bool,
    pending: &str,
) -> Result<(), EngineError> {
    let mut connection = Connection::load(cx, name)?;
    connection.skips_verification = !verifies;
    pending.clone_into(&mut connection.account.pending);
    connection.account.plan(cx, &root_rotation::job(name))?;
    cx.store(&connection_row(name), &connection)
}

/// Stores a static role, whose settings are the request's body. Returns warnings.
///
/// # Errors
/// The settings are invalid, or the connection does not exist.
pub fn static_role(
    cx: &mut Context<'_>,
    name: &str,
    password: &ImportedPassword,
) -> Result<Vec<String>, EngineError> {
    fields::check_name_is_free(cx, &role_row(name))?;
    let (body, mut warnings) = (cx.request.parse::<WriteRequest>()?, Warnings::default());
    let account = Account {
        password: password.current.clone(),
        pending: password.pending.clone(),
        rotated_ms: password.rotated_ms,
        ..Account::default()
    };
    let skipped_import_rotation =
        body.skip_import_rotation == Some(true) || account.rotated_ms == 0;
    let role = StaticRole { account, skipped_import_rotation, ..StaticRole::default() };
    let mut role = body.apply(role, cx.wall_time_ms(), &mut warnings)?;
    if password.due_ms > 0 {
        role.account.due_ms = password.due_ms;
    }
    let pool = pool(cx, &role.db_name)?;
    keys::check_connection(cx, role.key.as_ref(), &role.db_name)?;
    match pool {
        Some(pool) => static_roles::check_is_not_root(&role, &pool)?,
        None if Connection::load(cx, &role.db_name)?.account.username == role.account.username => {
            return Err(EngineError::invalid("'username' is the connection's own user"));
        }
        None => {}
    }
    cx.store(&static_role_row(name), &role)?;
    role.account.plan(cx, &static_roles::job(name))?;
    Ok(warnings.0)
}

/// The private data of a lease on `username`. The role may have been deleted since it issued the
/// lease with the connection `db_name` and the statements `revocation`; both may be empty.
///
/// # Errors
/// Neither that connection nor the role's exists.
pub fn lease(
    cx: &mut Context<'_>,
    role_name: &str,
    db_name: &str,
    username: &str,
    revocation: &[String],
) -> Result<Vec<u8>, EngineError> {
    let role: Option<Role> = cx.load(&role_row(role_name))?;
    let has_connection = !db_name.is_empty() && cx.storage().contains(&connection_row(db_name))?;
    let db_name = role.as_ref().filter(|_| !has_connection).map_or(db_name, |role| &role.db_name);
    fields::check_db_name(db_name, "the lease names no connection, and its role is deleted")?;
    let pool = pool(cx, db_name)?;
    let mut user = LeasedUser {
        db_name: db_name.to_owned(),
        role: role_name.to_owned(),
        username: username.to_owned(),
        revocation: revocation.to_vec(),
    };
    if let Some(role) = role.filter(|role| role.db_name == user.db_name) {
        user.revocation = match role.revocation.is_empty() {
            true => pool.map(|it| it.default_revocation(&role.creation)).unwrap_or_default(),
            false => role.revocation,
        };
        if user.encoded_len() > LEASE_PRIVATE_BYTES_MAX {
            user.revocation.clear();
        }
    }
    Ok(user.encode_to_vec())
}
