//! Logins and token renewals. A renewal repeats the login, so a disabled account cannot renew.

use std::collections::BTreeMap;

use conclave_mount::{Context, EngineError, IssuedLogin, LOGIN_PRIVATE_BYTES_MAX, Login, Renewal};
use conclave_provider::require;
use schemars::JsonSchema;
use serde::Deserialize;
use zeroize::ZeroizeOnDrop;

use super::lookup::Lookup;
use super::{Config, mappings};
use crate::directory::Directory;
use crate::root::MountConfig;

#[derive(Deserialize, JsonSchema, ZeroizeOnDrop)]
pub(super) struct LoginRequest {
    /// The user's password in the directory.
    password: Option<String>,
}

pub(super) async fn login(mut cx: Context<'_>, body: LoginRequest) -> Result<Login, EngineError> {
    let (username, password) = (cx.param("username"), body.password.as_deref().unwrap_or_default());
    let config = Config::load(&mut cx)?;
    let (alias, grant) = authenticate(&mut cx, &config, username, password).await?;
    cx.set_alias_custom_metadata(config.alias_metadata.0.clone());
    let mut alias_metadata = config.alias_metadata.0;
    alias_metadata.insert("name".to_owned(), username.to_owned());
    cx.set_alias_metadata(alias_metadata);
    cx.keep_with_token(password.to_owned());
    let metadata = BTreeMap::from([("username".to_owned(), username.to_owned())]);
    let login = grant.fields.login(username, metadata, cx.request.caller.address)?;
    Ok(Login { alias, groups: grant.groups.unwrap_or_default(), ..login })
}

pub(super) async fn renew(
    mut cx: Context<'_>,
    login: &IssuedLogin,
) -> Result<Renewal, EngineError> {
    let username = login.metadata.get("username").map_or("", String::as_str);
    let password = str::from_utf8(&login.private).unwrap_or_default();
    let config = Config::load(&mut cx)?;
    Ok(authenticate(&mut cx, &config, username, password).await?.1)
}

/// Returns the name of the user's alias and what the user is granted.
async fn authenticate(
    cx: &mut Context<'_>,
    config: &Config,
    username: &str,
    password: &str,
) -> Result<(String, Renewal), EngineError> {
    // A bind without a password succeeds as anonymous (RFC 4513, section 5.1.2), and some servers
    // end a password at NUL.
    require!(!password.trim().is_empty() && !password.starts_with('\0'), "missing password");
    require!(password.len() <= LOGIN_PRIVATE_BYTES_MAX, "'password' is too long");
    let directory = Directory::open(cx, &config.connection)?;
    let lookup = Lookup { config, directory, ports: cx.ports(), username };
    let person = cx.once(config.clone(), Box::pin(lookup.authenticate(password))).await?;
    Ok((person.alias, mappings::grant(cx, config, username, person.groups)?))
}
