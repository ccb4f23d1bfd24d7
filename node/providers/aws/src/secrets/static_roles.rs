//! Existing IAM users whose access key is rotated periodically.

use conclave_cloud::aws::assume_role;
use conclave_mount::{Context, EngineError, Hint, Json, Reply, Response, Storage, format_time};
use conclave_provider::repair::{self, Repair, Stored};
use conclave_provider::rotation::{self, Key, Rotate};
use conclave_provider::{
    Rotated, Schedule, Seconds, Secret, Setting, View, confirmation, existing, require, settings,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::config::Config;
use crate::access::Client;
use crate::iam::Entity;
use crate::keys::{RootConfig, UserKeys, check_key};

settings! {
    pub(crate) struct StaticRole, StaticRoleRequest {
        /// The name of an existing IAM user.
        username: String = 1,
        /// How often the key is rotated; one minute or more.
        rotation_period: Seconds = 2,
        /// A role to assume, for a user in another account. Its account cannot be changed.
        assume_role_arn: String = 9,
        /// The name of that role's session.
        assume_role_session_name: String = 10,
        /// The external ID that the role requires.
        external_id: String = 11,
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
    #[schemars(transform = Hint::Public)]
    access_key: String,
    secret_key: String,
    /// When the key is rotated next.
    expiration: String,
}

pub(crate) struct StaticKey {
    role: StaticRole,
    keys: UserKeys,
    /// The ID of the mount's own key.
    root_key: String,
}

pub(crate) async fn read(
    mut cx: Context<'_>,
) -> Result<Json<Rotated<View<StaticRole>>>, EngineError> {
    let role: StaticRole = cx.load(&row(&cx))?.ok_or_else(EngineError::not_found)?;
    let job = StaticKey::job(&cx);
    Rotated::new(&mut cx, role.view(), &job)
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    body: StaticRoleRequest,
) -> Result<Json<View<StaticRole>>, EngineError> {
    let (row, job) = (row(&cx), StaticKey::job(&cx));
    let mut role: StaticRole = cx.load(&row)?.unwrap_or_default();
    let (managed, account) = (role.username.clone(), role.account().to_owned());
    role.update(body)?;
    require!(managed.is_empty() || managed == role.username, "'username' cannot be changed");
    require!(
        managed.is_empty() || account == role.account(),
        "the account of 'assume_role_arn' cannot be changed"
    );
    role.check()?;
    if !role.assume_role_arn.is_empty() {
        // An older member would replace the keys of the user with this name in the mount's account.
        cx.require_feature_level(3, "'assume_role_arn'")?;
    }
    if managed.is_empty() {
        let client = role.client(Config::client(&mut cx).await?).await?;
        let user: Entity = client.iam().get("GetUser", &[("UserName", &role.username)]).await?;
        (role.name, role.id) = (cx.param("name").to_owned(), user.id);
        role.claim_user(&mut cx)?;
    }
    cx.store(&row, &role)?;
    if role.access_key.is_empty() {
        rotation::start::<StaticKey>(cx).await?;
    } else {
        rotation::plan(&mut cx, &job, &role.schedule())?;
    }
    Ok(Json(role.view()))
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let (row, job) = (row(&cx), StaticKey::job(&cx));
    let Some(role) = cx.load::<StaticRole>(&row)? else { return Ok(()) };
    require!(!rotation::is_running(&mut cx, &job)?, "the key is being rotated; try again later");
    rotation::forget(&mut cx, &job)?;
    let job = format!("delete-keys/{}/{},{}", role.username, role.access_key, role.previous_key);
    if !role.assume_role_arn.is_empty() {
        cx.store(&job, &StaticRole { secret_key: Secret::default(), ..role.clone() })?;
    }
    cx.effect(&job)?;
    cx.delete(&role.owner_row())?;
    confirmation::forget(&mut cx, &row)?;
    cx.delete(&row)
}

/// For a user in another account, the row with the job's name is the deleted role.
pub(crate) async fn delete_keys(mut cx: Context<'_>) -> Result<(), EngineError> {
    let role: StaticRole = cx.load(&cx.request.path)?.unwrap_or_default();
    let client = role.client(Config::client(&mut cx).await?).await?;
    let user = ("UserName", cx.param("user"));
    for id in cx.param("ids").split(',').filter(|id| !id.is_empty()) {
        client.iam().remove("DeleteAccessKey", &[user, ("AccessKeyId", id)]).await?;
    }
    cx.delete(&cx.request.path)
}

pub(crate) async fn credentials(
    mut cx: Context<'_>,
) -> Result<Reply<StaticCredentials>, EngineError> {
    let (row, remedy) = (row(&cx), format!("repair-role/{}", cx.param("name")));
    let role: StaticRole = cx.load(&row)?.ok_or_else(EngineError::not_found)?;
    require!(!role.access_key.is_empty(), "the role's first key has not been created yet");
    let reply = Reply::new(&StaticCredentials {
        expiration: format_time(role.rotated_ms.saturating_add(role.rotation_period.ms())),
        secret_key: role.secret_key.to_string(),
        access_key: role.access_key,
    })?;
    Ok(reply.with_warnings(confirmation::warning(&mut cx, &row, &remedy)?))
}

pub(crate) async fn repair(cx: Context<'_>) -> Result<Response, EngineError> {
    let row = row(&cx);
    repair::on_request::<StaticKey>(cx, &row).await
}

impl StaticRole {
    pub(crate) fn check(&self) -> Result<(), EngineError> {
        require!(!self.username.is_empty(), "'username' is required");
        require!(
            !self.account().is_empty()
                || [&self.assume_role_arn, &self.assume_role_session_name, &self.external_id]
                    .iter()
                    .all(|field| field.is_empty()),
            "'assume_role_arn' must be the ARN of a role; 'assume_role_session_name' and 'external_id' need it"
        );
        require!(self.rotation_period.0 >= 60, "'rotation_period' must be one minute or more");
        Ok(())
    }

    /// Two roles for one user would delete each other's keys.
    pub(crate) fn claim_user(&self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        let owner = cx.load::<String>(&self.owner_row())?;
        require!(owner.is_none(), "another static role manages this 'username'");
        cx.store(&self.owner_row(), &self.name)
    }

    pub(crate) fn schedule(&self) -> Schedule {
        Schedule { rotation_period: self.rotation_period, ..Schedule::default() }
    }

    fn owner_row(&self) -> String {
        match (self.account(), self.username.to_lowercase()) {
            ("", user) => format!("static-users/{user}"),
            (account, user) => format!("static-users/{account}:{user}"),
        }
    }

    /// The user's account, or empty for the mount's own.
    fn account(&self) -> &str {
        self.assume_role_arn.split(':').nth(4).unwrap_or_default()
    }

    /// A client for the user's account, given the mount's own.
    async fn client(&self, own: Client) -> Result<Client, EngineError> {
        let Self { assume_role_arn: arn, assume_role_session_name: session, external_id, .. } =
            self;
        if arn.is_empty() {
            return Ok(own);
        }
        let credentials =
            assume_role(&own.sts, &own.credentials, arn, session, external_id).await?;
        Ok(own.with_credentials(credentials))
    }

    fn view(&self) -> View<Self> {
        View::of(self).without_empty(&[
            "assume_role_arn",
            "assume_role_session_name",
            "external_id",
        ])
    }
}

impl Rotate for StaticKey {
    fn job(cx: &Context<'_>) -> String {
        job(cx.param("name"))
    }

    async fn open(cx: &mut Context<'_>) -> Result<Self, EngineError> {
        let role: StaticRole = existing(cx, &row(cx))?;
        let (user, current) = (role.username.clone(), role.access_key.clone());
        let own = Config::client(cx).await?;
        let root_key = own.credentials.access_key.clone();
        let client = role.client(own).await?;
        Ok(Self { role, keys: UserKeys { client, user, current }, root_key })
    }

    fn schedule(&self) -> Schedule {
        self.role.schedule()
    }

    /// A user can have two keys, so one is kept: the current one, or at first the newest.
    async fn prepare(&self, _: &mut Context<'_>) -> Result<String, EngineError> {
        let (mut ids, current) = (self.keys.list().await?, &self.keys.current);
        let is_root = ids.contains(&self.root_key);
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
        let row = row(cx);
        confirmation::confirm(cx, &row)?;
        cx.store(&row, &role)
    }

    async fn delete(&self, id: &str) -> Result<(), EngineError> {
        self.keys.delete(id).await
    }
}

impl Repair for StaticKey {
    const IS_ROOT: bool = false;
    const IS_SERVED: bool = true;
    /// A rotation deletes every key but the one that it replaces.
    const PREFERS_LOST: bool = true;

    fn read(storage: &mut dyn Storage, row: &str) -> Result<Option<Stored>, EngineError> {
        let Some(mut role) = storage.load::<StaticRole>(row)? else { return Ok(None) };
        let key =
            Key::new(std::mem::take(&mut role.access_key), std::mem::take(&mut role.secret_key));
        (role.rotated_ms, role.previous_key) = (0, String::new());
        Ok(Some(Stored::new(row, &role.username, key, &role)))
    }

    async fn check(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let role: StaticRole = existing(cx, row)?;
        require!(key.id != role.previous_key, "the key has been replaced");
        check_key(Config::client(cx).await?, key).await
    }

    fn adopt(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let mut role: StaticRole = existing(cx, row)?;
        role.previous_key = std::mem::replace(&mut role.access_key, key.id.clone());
        role.secret_key = key.secret.clone();
        cx.store(row, &role)
    }

    async fn rotate(cx: &mut Context<'_>, _: &str) -> Result<bool, EngineError> {
        if rotation::is_running(cx, &Self::job(cx))? {
            return Ok(false);
        }
        rotation::begin::<Self>(cx).await.map(|()| true)
    }
}

pub(crate) fn job(name: &str) -> String {
    format!("rotation/static/{name}")
}

fn row(cx: &Context<'_>) -> String {
    format!("static-roles/{}", cx.param("name"))
}
