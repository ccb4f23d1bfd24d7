//! Rotation of access keys.
//!
//! AWS chooses a key's ID and cannot label it. The intent is therefore the list of keys that the
//! user had before: any other key was left by an interrupted attempt.

use conclave_cloud::aws::Credentials;
use conclave_mount::{Context, EngineError, Storage};
use conclave_provider::repair::{Repair, Stored};
use conclave_provider::rotation::{Key, PATIENCE, Rotate, Step};
use conclave_provider::{Schedule, Secret, existing, require};
use prost::Message;

use crate::access::{Access, Client};
use crate::iam::AccessKey;

/// The access keys of one IAM user.
pub(crate) struct UserKeys {
    pub(crate) client: Client,
    /// Empty for the caller itself.
    pub(crate) user: String,
    /// The ID of the key in use.
    pub(crate) current: String,
}

impl UserKeys {
    /// Oldest first.
    pub(crate) async fn list(&self) -> Result<Vec<String>, EngineError> {
        Ok(self.client.iam().list("ListAccessKeys", ("UserName", &self.user)).await?)
    }

    /// Deletes the keys that are not in the comma-separated list `keep`, and creates one.
    pub(crate) async fn create(&self, keep: &str) -> Result<Key, EngineError> {
        for id in self.list().await? {
            if id != self.current && !keep.split(',').any(|kept| kept == id) {
                self.delete(&id).await?;
            }
        }
        let key: AccessKey =
            self.client.iam().get("CreateAccessKey", &[("UserName", &self.user)]).await?;
        let (id, secret) = (key.access_key_id, Secret(key.secret_access_key));
        Ok(Key { id, secret, replaces: self.current.clone() })
    }

    pub(crate) async fn delete(&self, id: &str) -> Result<(), EngineError> {
        let key = [("UserName", self.user.as_str()), ("AccessKeyId", id)];
        Ok(self.client.iam().remove("DeleteAccessKey", &key).await?)
    }
}

/// The configuration record that holds a mount's own key.
pub(crate) trait RootConfig: Message + Default {
    const ROW: &str;

    fn access(&mut self) -> &mut Access;

    fn client(cx: &mut Context<'_>) -> impl Step<Client>;
}

/// A mount's own key.
pub(crate) struct RootKey<C> {
    keys: UserKeys,
    schedule: Schedule,
    config: C,
}

impl<C: RootConfig + Clone> Rotate for RootKey<C> {
    async fn open(cx: &mut Context<'_>) -> Result<Self, EngineError> {
        let mut config: C = existing(cx, C::ROW)?;
        let Access { access_key: current, schedule, .. } = config.access().clone();
        require!(!current.is_empty(), "there is no 'access_key' to rotate");
        let keys = UserKeys { client: C::client(cx).await?, user: String::new(), current };
        Ok(Self { keys, schedule, config })
    }

    fn schedule(&self) -> Schedule {
        self.schedule.clone()
    }

    async fn prepare(&self, _: &mut Context<'_>) -> Result<String, EngineError> {
        Ok(self.keys.list().await?.join(","))
    }

    async fn create(&self, intent: &str) -> Result<Key, EngineError> {
        self.keys.create(intent).await
    }

    async fn verify(&self, key: &Key) -> Result<(), EngineError> {
        let credentials = Credentials::new(&key.id, &*key.secret, "");
        let client = self.keys.client.clone().with_credentials(credentials);
        let attempt = || client.iam().call("ListAccessKeys", &[]);
        Ok(client.cloud.retry(PATIENCE, |error| error.status == 403, attempt).await?)
    }

    fn install(&self, cx: &mut Context<'_>, key: &Key) -> Result<(), EngineError> {
        let mut config = self.config.clone();
        let access = config.access();
        (access.access_key, access.secret_key) = (key.id.clone(), key.secret.clone());
        cx.set_reply(&serde_json::json!({"access_key": key.id}))?;
        cx.store(C::ROW, &config)
    }

    async fn delete(&self, id: &str) -> Result<(), EngineError> {
        self.keys.delete(id).await
    }
}

impl<C: RootConfig> Repair for RootKey<C> {
    const IS_ROOT: bool = true;

    fn read(storage: &mut dyn Storage, row: &str) -> Result<Option<Stored>, EngineError> {
        let Some(mut config) = storage.load::<C>(row)? else { return Ok(None) };
        let Access { access_key, secret_key, .. } = config.access();
        let key = Key::new(std::mem::take(access_key), std::mem::take(secret_key));
        Ok(Some(Stored::new(row, "", key, &config)))
    }

    async fn check(cx: &mut Context<'_>, _: &str, key: &Key) -> Result<(), EngineError> {
        check_key(C::client(cx).await?, key).await
    }

    fn adopt(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let mut config: C = existing(cx, row)?;
        let access = config.access();
        (access.access_key, access.secret_key) = (key.id.clone(), key.secret.clone());
        cx.store(row, &config)
    }
}

/// Succeeds if AWS authenticates the key, whatever its permissions are.
pub(crate) async fn check_key(client: Client, key: &Key) -> Result<(), EngineError> {
    let client = client.with_credentials(Credentials::new(&key.id, &*key.secret, ""));
    match client.iam().call("ListAccessKeys", &[]).await {
        Err(error) if error.code == "AccessDenied" => Ok(()),
        outcome => Ok(outcome?),
    }
}
