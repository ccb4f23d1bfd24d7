//! Rotation of a mount's service account key. The intent is the new key pair.

use conclave_cloud::gcp::{self, CLOUD_PLATFORM};
use conclave_cloud::{Error, text};
use conclave_mount::{Context, EngineError, Storage};
use conclave_provider::repair::{Repair, Stored};
use conclave_provider::rotation::{Key, PATIENCE, Rotate};
use conclave_provider::{Schedule, Secret, existing, require};
use http::Method;
use serde_json::{Value, json};

use crate::access::{Access, Config, ROW, cloud, connect};
use crate::client::{Client, account_path};
use crate::keys::{self, PublicKey};

pub(crate) struct RootKey<C> {
    config: C,
    access: Access,
    account: String,
    client: Client,
}

impl<C: Config> Rotate for RootKey<C> {
    async fn open(cx: &mut Context<'_>) -> Result<Self, EngineError> {
        let mut config: C = existing(cx, ROW)?;
        let access = config.access().clone();
        require!(!access.private_key_id.is_empty(), "there are no 'credentials' to rotate");
        let account = account_path(&access.project_id, &access.client_email);
        Ok(Self { config, access, account, client: connect::<C>(cx).await? })
    }

    fn schedule(&self) -> Schedule {
        self.access.schedule.clone()
    }

    async fn prepare(&self, cx: &mut Context<'_>) -> Result<String, EngineError> {
        let (public, private) = keys::generate(cx, self.account.clone()).await?;
        Ok(json!({"certificate": public.certificate, "private_key": &*private}).to_string())
    }

    async fn create(&self, intent: &str) -> Result<Key, EngineError> {
        let pair: Value = intent.parse().unwrap_or_default();
        let certificate = text(&pair, "certificate")?.to_owned();
        let public = PublicKey { account: self.account.clone(), certificate, id: String::new() };
        let (id, mut file) = (public.ensure(&self.client).await?, self.access.key_file());
        (file["private_key_id"], file["private_key"]) = (json!(id), pair["private_key"].clone());
        Ok(Key {
            id,
            secret: Secret(file.to_string()),
            replaces: self.access.private_key_id.clone(),
        })
    }

    async fn verify(&self, key: &Key) -> Result<(), EngineError> {
        let (key, cloud) = (gcp::Key::parse(&key.secret)?, &self.client.cloud);
        let url = self.client.endpoints.url("iam", &format!("{}/keys", self.account));
        let attempt = || async {
            let token = key.token(cloud, CLOUD_PLATFORM).await?;
            // In a sovereign cloud, the key signs its own token, which only an API can refuse.
            cloud.json(Method::GET, &url, &token.value, None).await
        };
        let is_unknown = |error: &Error| error.code == "invalid_grant" || error.status == 401;
        Ok(cloud.retry(PATIENCE, is_unknown, attempt).await.map(drop)?)
    }

    fn install(&self, cx: &mut Context<'_>, key: &Key) -> Result<(), EngineError> {
        let mut config = self.config.clone();
        let access = config.access();
        (access.private_key_id, access.credentials) = (key.id.clone(), key.secret.clone());
        cx.set_reply(&json!({"private_key_id": key.id}))?;
        cx.store(ROW, &config)
    }

    async fn delete(&self, id: &str) -> Result<(), EngineError> {
        Ok(self.client.delete(&format!("{}/keys/{id}", self.account)).await?)
    }
}

impl<C: Config> Repair for RootKey<C> {
    const IS_ROOT: bool = true;

    fn read(storage: &mut dyn Storage, row: &str) -> Result<Option<Stored>, EngineError> {
        let Some(mut config) = storage.load::<C>(row)? else { return Ok(None) };
        let Access { private_key_id, credentials, client_email, .. } = config.access();
        let key = Key::new(std::mem::take(private_key_id), std::mem::take(credentials));
        let account = client_email.clone();
        Ok(Some(Stored::new(row, &account, key, &config)))
    }

    async fn check(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let (access, cloud) = (existing::<C>(cx, row)?.access().clone(), cloud(cx));
        let token = gcp::Key::parse(&key.secret)?.token(&cloud, CLOUD_PLATFORM).await?;
        let account = account_path(&access.project_id, &access.client_email);
        let url = access.endpoints(&cloud).url("iam", &format!("{account}/keys"));
        match cloud.json(Method::GET, &url, &token.value, None).await {
            // Only a rotation needs this permission.
            Ok(_) | Err(Error { status: 403, .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn adopt(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let mut config: C = existing(cx, row)?;
        let access = config.access();
        (access.private_key_id, access.credentials) = (key.id.clone(), key.secret.clone());
        cx.store(row, &config)
    }
}
