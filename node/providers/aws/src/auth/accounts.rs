//! Lookups in the mount's own account and in others.
//!
//! Two accounts can have roles of the same name. Every cache key therefore includes the account,
//! and every result is checked against the account that was asked about.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_cloud::aws::{Credentials, Identity, Partition, assume_role};
use conclave_mount::{Context, EngineError};
use conclave_provider::{Session, require};
use futures::lock::Mutex;

use super::config::{Config, StsRole};
use super::principal::Arn;
use crate::access::Client;
use crate::iam::Entity;
use crate::keys::RootConfig;

/// The configuration, with what this node has looked up under it.
#[derive(Default)]
pub(crate) struct Accounts {
    pub(crate) config: Config,
    session: Session<Identity>,
    /// By role ARN and external ID.
    assumed: Mutex<BTreeMap<(String, String), Credentials>>,
    /// By canonical ARN and unique ID. A role's path never changes.
    full_arns: Mutex<BTreeMap<(String, String), String>>,
}

impl Accounts {
    pub(crate) fn load(cx: &mut Context<'_>) -> Result<Arc<Self>, EngineError> {
        let new = |config| Self { config, ..Self::default() };
        let configured = cx.cached(Config::ROW, |config| Ok(new(config)))?;
        Ok(configured
            .unwrap_or_else(|| new(Config { max_retries: -1, ..Config::default() }).into()))
    }

    pub(crate) async fn own_client(&self, cx: &mut Context<'_>) -> Result<Client, EngineError> {
        self.config.access.client(cx, &self.session, "", self.config.max_retries).await
    }

    /// A client with the account's STS role, or the mount's own if it has none. `region` is any
    /// region of the account's partition.
    pub(crate) async fn client(
        &self,
        cx: &mut Context<'_>,
        account: &str,
        region: &str,
    ) -> Result<Client, EngineError> {
        let own = self.config.access.in_partition_of(self.own_client(cx).await?, region);
        let Some(role) = cx.load::<StsRole>(&format!("config/sts/{account}"))? else {
            return Ok(own);
        };
        let key = (role.sts_role, role.external_id);
        let cached = self.assumed.lock().await.get(&key).cloned();
        let credentials = match cached {
            Some(cached) if cached.expires_ms > cx.wall_time_ms() + REFRESH_MARGIN_MS => cached,
            _ => assume_role(&own.sts, &own.credentials, &key.0, "", &key.1).await?,
        };
        self.assumed.lock().await.insert(key, credentials.clone());
        Ok(own.with_credentials(credentials))
    }

    /// Reads a user, role or instance profile from IAM.
    pub(crate) async fn lookup(
        &self,
        cx: &mut Context<'_>,
        arn: &Arn<'_>,
    ) -> Result<Entity, EngineError> {
        let (action, parameter) = match arn.kind {
            "user" => ("GetUser", "UserName"),
            "role" => ("GetRole", "RoleName"),
            _ => ("GetInstanceProfile", "InstanceProfileName"),
        };
        let region = Partition::of_arn(&arn.canonical()).home_region;
        let client = self.client(cx, arn.account, region).await?;
        let entity: Entity = client.iam().get(action, &[(parameter, arn.name)]).await?;
        require!(
            Arn::parse(&entity.arn)?.canonical().eq_ignore_ascii_case(&arn.canonical()),
            "the mount has no access to account {0}; configure config/sts/{0}",
            arn.account
        );
        Ok(entity)
    }

    /// A role's ARN with its path, which STS leaves out.
    pub(crate) async fn full_arn(
        &self,
        cx: &mut Context<'_>,
        role: &Arn<'_>,
        unique_id: &str,
    ) -> Result<String, EngineError> {
        let key = (role.canonical(), unique_id.to_owned());
        if let Some(arn) = self.full_arns.lock().await.get(&key) {
            return Ok(arn.clone());
        }
        let entity = self.lookup(cx, role).await?;
        require!(entity.id == unique_id, "the caller's IAM role has been replaced");
        let mut full_arns = self.full_arns.lock().await;
        if full_arns.len() == FULL_ARNS_MAX {
            full_arns.clear();
        }
        full_arns.insert(key, entity.arn.clone());
        Ok(entity.arn)
    }
}

const REFRESH_MARGIN_MS: u64 = 300_000;
const FULL_ARNS_MAX: usize = 10_000;
