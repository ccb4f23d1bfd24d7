//! A mount's own access to Azure.

use conclave_cloud::azure::{Environment, Identity, Source};
use conclave_cloud::{Assertion, Cloud};
use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint};
use conclave_provider::rotation::{self, ROOT};
use conclave_provider::{
    Federation, Proof, RotationPolicy, Schedule, Seconds, Secret, Session, require, settings,
};
use prost::Message;

use crate::client::Client;

settings! {
    /// The settings that the auth method and the secrets engine share.
    pub(crate) struct Access, AccessRequest {
        /// The Entra ID tenant.
        #[schemars(transform = Hint::Essential(1))]
        tenant_id: String = 1,
        /// The ID of the mount's application or managed identity.
        #[schemars(transform = Hint::Essential(2))]
        client_id: String = 2,
        /// `AzurePublicCloud`, the default, `AzureUSGovernmentCloud` or `AzureChinaCloud`.
        #[schemars(transform = Hint::OneOf(&[
            "AzurePublicCloud", "AzureUSGovernmentCloud", "AzureChinaCloud",
        ]))]
        environment: String = 3,
        /// The lifetime of a rotated client secret. Defaults to six months.
        #[schemars(transform = Meaning::Limit)]
        root_password_ttl: Seconds = 4,
        /// Must be empty: rotation policies are not supported.
        rotation_policy: RotationPolicy = 8,
    }
    secret {
        /// The application's secret. Without one, the node's own credentials are used.
        #[schemars(transform = Hint::Essential(3), transform = Hint::Secret)]
        client_secret: Secret = 5,
    }
    flatten {
        federation: Federation = 6,
        schedule: Schedule = 7,
    }
}

/// The record at [`ROW`].
pub(crate) trait Config: Message + Default + Clone + 'static {
    fn access(&mut self) -> &mut Access;

    fn cloud(&self, cx: &Context<'_>) -> Cloud {
        cloud(cx)
    }
}

impl Access {
    pub(crate) fn new() -> Self {
        Self { root_password_ttl: Seconds(ROOT_PASSWORD_SECONDS), ..Self::default() }
    }

    pub(crate) fn root_password_ttl_ms(&self) -> u64 {
        Seconds(self.root_password_ttl.or(ROOT_PASSWORD_SECONDS)).ms()
    }

    /// Checks updated settings, and schedules the secret's rotation.
    pub(crate) async fn accept(&self, cx: &mut Context<'_>, old: &Self) -> Result<(), EngineError> {
        self.environment(&cloud(cx))?;
        self.federation.check(cx, ("client_secret", &self.client_secret), &self.schedule).await?;
        if !self.client_secret.is_same(&old.client_secret) {
            rotation::forget(cx, ROOT)?;
        }
        rotation::plan(cx, ROOT, &self.schedule)
    }

    pub(crate) fn environment(&self, cloud: &Cloud) -> Result<Environment, EngineError> {
        Environment::named(cloud, &self.environment).map_err(|e| EngineError::invalid(e.message))
    }

    pub(crate) fn identity(&self, environment: &Environment, source: Source) -> Identity {
        Identity::new(&environment.authority, &self.tenant_id, &self.client_id, source)
    }
}

/// A client with the mount's credentials.
pub(crate) async fn connect<C: Config>(cx: &mut Context<'_>) -> Result<Client, EngineError> {
    let build = |mut config: C| Ok((config.access().clone(), config, Session::default()));
    let cached = cx.cached(ROW, build)?.ok_or_else(unconfigured)?;
    let (access, config, session) = &*cached;
    let cloud = config.cloud(cx);
    let environment = access.environment(&cloud)?;
    let is_ambient = access.client_secret.is_empty() && !access.federation.is_enabled();
    let has_client = cloud.setting(&access.client_id, &["AZURE_CLIENT_ID"]).is_some();
    require!(is_ambient || has_client, "the mount's configuration needs 'client_id'");
    let build = |proof| {
        let source = match proof {
            Proof::Key => Source::Secret(access.client_secret.to_string()),
            Proof::Token(token) => Source::Federated(Assertion::Value(token)),
            Proof::Ambient => Source::Ambient,
        };
        Ok(access.identity(&environment, source))
    };
    let identity = session.identity(cx, &access.federation, &access.client_secret, build).await?;
    Ok(Client::new(cloud, environment, identity))
}

pub(crate) fn cloud(cx: &Context<'_>) -> Cloud {
    Cloud::new(cx.network().clone(), cx.ports().clone())
}

pub(crate) fn unconfigured() -> EngineError {
    EngineError::invalid("the mount is not configured; write its config first")
}

pub(crate) const ROW: &str = "config";
const ROOT_PASSWORD_SECONDS: u64 = 4380 * 3600;
