//! Existing IAM users whose access key is rotated periodically.

use conclave_mount::{Context, EngineError, Json, format_time};
use conclave_provider::rotation::{self, Key, Rotate};
use conclave_provider::{Rotated, Schedule, Seconds, Secret, Setting, existing, require, settings};
use schemars::JsonSchema;
use serde::Serialize;

use super::config::Config;
use crate::iam::Entity;
use crate::keys::{RootConfig, UserKeys};

settings! {
    pub(crate) struct StaticRole, StaticRoleRequest {
        /// The name of an existing IAM user.
        username: String = 1,
        /// How often the key is rotated; one minute or more.
        rotation_period: Seconds = 2,
    }
    state {
        name: String = 3,
        /// The user's unique ID.
        id: String = 4,
        #[serde(skip)]
        access_key: String = 5,
        #[serde(skip)]
        secret_key: Secret = 6,
        #[serde(skip)]
        rotated_ms: u64 = 7,
        #[serde(skip)]
        previous_key: String = 8,
    }
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct StaticCredentials {
    access_key: String,
    secret_key: String,
    /// When the key is rotated next.
    expiration: String,
}

pub(crate) struct StaticKey {
    role: StaticRole,
    keys: UserKeys,
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Json<Rotated<StaticRole>>, EngineError> {
    let (role, job) =
        (cx.load(&row(&cx))?.ok_or_else(EngineError::not_found)?, StaticKey::job(&cx));
    Rotated::new(&mut cx, role, &job)
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    body: StaticRoleRequest,
) -> Result<Json<StaticRole>, EngineError> {
    let (row, job) = (row(&cx), StaticKey::job(&cx));
    let mut role: StaticRole = cx.load(&row)?.unwrap_or_default();
    let managed = role.username.clone();
    role.update(body)?;
    require!(!role.username.is_empty(), "'username' is required");
    require!(managed.is_empty() || managed == role.username, "'username' cannot be changed");
    require!(role.rotation_period.0 >= 60, "'rotation_period' must be one minute or more");
    if managed.is_empty() {
        let client = Config::client(&mut cx).await?;
        let user: Entity = client.iam().get("GetUser", &[("UserName", &role.username)]).await?;
        (role.name, role.id) = (cx.param("name").to_owned(), user.id);
        // Two roles would delete each other's keys.
        let owner = cx.load::<String>(&role.owner_row())?;
        require!(owner.is_none(), "another static role manages this 'username'");
        cx.store(&role.owner_row(), &role.name)?;
    }
    cx.store(&row, &role)?;
    if role.access_key.is_empty() {
        rotation::start::<StaticKey>(cx).await?;
    } else {
        rotation::plan(&mut cx, &job, &role.schedule())?;
    }
    Ok(Json(role))
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let (row, job) = (row(&cx), StaticKey::job(&cx));
    let Some(role) = cx.load::<StaticRole>(&row)? else { return Ok(()) };
    require!(!rotation::is_running(&mut cx, &job)?, "the key is being rotated; try again later");
    rotation::forget(&mut cx, &job)?;
    cx.effect(&format!("delete-keys/{}/{},{}", role.username, role.access_key, role.previous_key))?;
    cx.delete(&role.owner_row())?;
    cx.delete(&row)
}

pub(crate) async fn delete_keys(mut cx: Context<'_>) -> Result<(), EngineError> {
    let (client, user) = (Config::client(&mut cx).await?, ("UserName", cx.param("user")));
    for id in cx.param("ids").split(',').filter(|id| !id.is_empty()) {
        client.iam().remove("DeleteAccessKey", &[user, ("AccessKeyId", id)]).await?;
    }
    Ok(())
}

pub(crate) async fn credentials(
    mut cx: Context<'_>,
) -> Result<Json<StaticCredentials>, EngineError> {
    let role: StaticRole = cx.load(&row(&cx))?.ok_or_else(EngineError::not_found)?;
    require!(!role.access_key.is_empty(), "the role's first key has not been created yet");
    Ok(Json(StaticCredentials {
        expiration: format_time(role.rotated_ms.saturating_add(role.rotation_period.ms())),
        secret_key: role.secret_key.to_string(),
        access_key: role.access_key,
    }))
}

impl StaticRole {
    fn schedule(&self) -> Schedule {
        Schedule { rotation_period: self.rotation_period, ..Schedule::default() }
    }

    fn owner_row(&self) -> String {
        format!("static-users/{}", self.username.to_lowercase())
    }
}

impl Rotate for StaticKey {
    fn job(cx: &Context<'_>) -> String {
        format!("rotation/static/{}", cx.param("name"))
    }

    async fn open(cx: &mut Context<'_>) -> Result<Self, EngineError> {
        let role: StaticRole = existing(cx, &row(cx))?;
        let (user, current) = (role.username.clone(), role.access_key.clone());
        Ok(Self { role, keys: UserKeys { client: Config::client(cx).await?, user, current } })
    }

    fn schedule(&self) -> Schedule {
        self.role.schedule()
    }

    /// A user can have two keys, so one is kept: the current one, or at first the newest.
    async fn prepare(&self, _: &mut Context<'_>) -> Result<String, EngineError> {
        let (mut ids, current) = (self.keys.list().await?, &self.keys.current);
        let is_root = ids.contains(&self.keys.client.credentials.access_key);
        require!(!is_root, "'username' is the mount's own user; use config/rotate-root");
        Ok(if ids.contains(current) { current.clone() } else { ids.pop().unwrap_or_default() })
    }

    /// The previous key stays valid for another period, while applications pick up the new one.
    async fn create(&self, intent: &str) -> Result<Key, EngineError> {
        Ok(Key { replaces: String::new(), ..self.keys.create(intent).await? })
    }

    fn install(&self, cx: &mut Context<'_>, key: &Key) -> Result<(), EngineError> {
        let mut role = self.role.clone();
        role.previous_key = std::mem::replace(&mut role.access_key, key.id.clone());
        (role.secret_key, role.rotated_ms) = (key.secret.clone(), cx.wall_time_ms());
        cx.store(&row(cx), &role)
    }

    async fn delete(&self, id: &str) -> Result<(), EngineError> {
        self.keys.delete(id).await
    }
}

fn row(cx: &Context<'_>) -> String {
    format!("static-roles/{}", cx.param("name"))
}
