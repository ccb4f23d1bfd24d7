//! Rotation of a mount's client secret. The intent is the new secret's display name.

use conclave_cloud::azure::Source;
use conclave_cloud::text;
use conclave_mount::{Context, EngineError, Storage};
use conclave_provider::repair::{Repair, Stored};
use conclave_provider::rotation::{Key, PATIENCE, Rotate};
use conclave_provider::{Schedule, Secret, existing, make_uuid, require};
use serde_json::{Value, json};

use crate::access::{Access, Config, ROW, connect};
use crate::client::{Client, items};

pub(crate) struct RootSecret<C> {
    config: C,
    access: Access,
    client: Client,
}

impl<C> RootSecret<C> {
    async fn application(&self) -> Result<Value, EngineError> {
        let id = self.client.cloud.setting(&self.access.client_id, &["AZURE_CLIENT_ID"]);
        let mut found = self.client.find("applications", "appId", &id.unwrap_or_default()).await?;
        found.pop().ok_or_else(|| EngineError::invalid("no application has this 'client_id'"))
    }
}

impl<C: Config> Rotate for RootSecret<C> {
    async fn open(cx: &mut Context<'_>) -> Result<Self, EngineError> {
        let mut config: C = existing(cx, ROW)?;
        let access = config.access().clone();
        require!(!access.client_secret.is_empty(), "there is no 'client_secret' to rotate");
        Ok(Self { config, access, client: connect::<C>(cx).await? })
    }

    fn schedule(&self) -> Schedule {
        self.access.schedule.clone()
    }

    async fn prepare(&self, cx: &mut Context<'_>) -> Result<String, EngineError> {
        self.application().await?;
        Ok(format!("conclave-{}", make_uuid(cx)))
    }

    async fn create(&self, name: &str) -> Result<Key, EngineError> {
        let application = self.application().await?;
        let id = text(&application, "id")?;
        self.client.remove_passwords(id, "displayName", name).await?;
        let new = self.client.add_password(id, name, self.access.root_password_ttl_ms()).await?;
        // Graph identifies a secret only by its first three characters.
        let hint: String = self.access.client_secret.chars().take(3).collect();
        let current = (items(&application["passwordCredentials"]).iter())
            .filter(|entry| entry["hint"] == hint)
            .filter_map(|entry| entry["keyId"].as_str());
        Ok(Key {
            id: text(&new, "keyId")?.to_owned(),
            secret: Secret(text(&new, "secretText")?.to_owned()),
            replaces: Vec::from_iter(current).join(","),
        })
    }

    async fn verify(&self, key: &Key) -> Result<(), EngineError> {
        let Client { cloud, environment, .. } = &self.client;
        let identity = self.access.identity(environment, Source::Secret(key.secret.to_string()));
        let attempt = || identity.token(cloud, &environment.graph);
        Ok(cloud
            .retry(PATIENCE, |error| error.code == "invalid_client", attempt)
            .await
            .map(drop)?)
    }

    fn install(&self, cx: &mut Context<'_>, key: &Key) -> Result<(), EngineError> {
        let mut config = self.config.clone();
        config.access().client_secret = key.secret.clone();
        cx.set_reply(&json!({"secret_id": key.id}))?;
        cx.store(ROW, &config)
    }

    async fn delete(&self, ids: &str) -> Result<(), EngineError> {
        let application = self.application().await?;
        for id in ids.split(',') {
            self.client.remove_passwords(text(&application, "id")?, "keyId", id).await?;
        }
        Ok(())
    }
}

impl<C: Config> Repair for RootSecret<C> {
    const IS_ROOT: bool = true;

    fn read(storage: &mut dyn Storage, row: &str) -> Result<Option<Stored>, EngineError> {
        let Some(mut config) = storage.load::<C>(row)? else { return Ok(None) };
        let key = Key::new("", std::mem::take(&mut config.access().client_secret));
        let account = config.access().client_id.clone();
        Ok(Some(Stored::new(row, &account, key, &config)))
    }

    async fn check(cx: &mut Context<'_>, _: &str, key: &Key) -> Result<(), EngineError> {
        let Self { access, client, .. } = Self::open(cx).await?;
        let identity = access.identity(&client.environment, Source::Secret(key.secret.to_string()));
        Ok(identity.token(&client.cloud, &client.environment.graph).await.map(drop)?)
    }

    fn adopt(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let mut config: C = existing(cx, row)?;
        config.access().client_secret = key.secret.clone();
        cx.store(row, &config)
    }
}
