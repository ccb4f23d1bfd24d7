//! A mount's own access to Google Cloud.

use conclave_cloud::gcp::{Identity, Key, PUBLIC_UNIVERSE, Source};
use conclave_cloud::{Assertion, Cloud};
use conclave_mount::{Context, EngineError, Hint, Response};
use conclave_provider::rotation::{self, ROOT};
use conclave_provider::{
    Federation, Map, Proof, RotationPolicy, Schedule, Secret, Session, require, settings, warned,
};
use prost::Message;
use serde_json::Value;

use crate::client::{Client, Endpoints};

settings! {
    /// The settings that the auth method and the secrets engine share.
    pub(crate) struct Access, AccessRequest {
        /// The service account to impersonate with identity tokens.
        service_account_email: String = 1,
        /// Base URLs by service: `api`, `crm`, or a host name's first label such as `iam`. They
        /// are added to the stored ones; an empty URL removes one.
        custom_endpoint: Map = 2,
        /// Must be empty: rotation policies are not supported.
        rotation_policy: RotationPolicy = 10,
    }
    secret {
        /// A service account's JSON key. Without one, the node's own credentials are used.
        #[schemars(transform = Hint::Essential(1))]
        #[schemars(transform = Hint::Secret)]
        #[schemars(transform = Hint::Multiline)]
        credentials: Secret = 3,
    }
    flatten {
        federation: Federation = 4,
        schedule: Schedule = 5,
    }
    state {
        client_email: String = 6,
        client_id: String = 7,
        private_key_id: String = 8,
        project_id: String = 9,
    }
}

/// The record at [`ROW`].
pub(crate) trait Config: Message + Default + Clone + 'static {
    fn access(&mut self) -> &mut Access;
}

impl Access {
    /// Checks updated settings, and schedules the key's rotation.
    pub(crate) async fn accept(
        &mut self,
        cx: &mut Context<'_>,
        old: &Self,
    ) -> Result<Response, EngineError> {
        self.federation.check(cx, ("credentials", &self.credentials), &self.schedule).await?;
        let (is_federated, has_account) =
            (self.federation.is_enabled(), !self.service_account_email.is_empty());
        require!(
            !is_federated || has_account,
            "'identity_token_audience' needs 'service_account_email'"
        );
        if !self.credentials.is_empty() {
            let invalid = |error| EngineError::invalid(format!("invalid 'credentials': {error}"));
            Key::parse(&self.credentials).map_err(invalid)?;
        }
        let is_ambient = self.credentials.is_empty() && !is_federated;
        let urls = old.custom_endpoint.0.clone().into_iter().chain(self.custom_endpoint.0.clone());
        self.custom_endpoint = Map(urls.collect());
        self.custom_endpoint.0.retain(|_, url| !url.is_empty());
        for url in self.custom_endpoint.0.values() {
            let host = url.strip_prefix("https://").unwrap_or_default().trim_end_matches('/');
            // The node's own token must not reach a server that a mount's administrator chose.
            let is_google = host.strip_suffix(".googleapis.com").is_some_and(|name| {
                name.bytes().all(|b| b.is_ascii_alphanumeric() || b".-".contains(&b))
            });
            require!(url.contains("://"), "the values of 'custom_endpoint' must be URLs");
            require!(
                is_google || !is_ambient,
                "a 'custom_endpoint' outside googleapis.com needs 'credentials'"
            );
        }
        let file = self.key_file();
        if file["private_key_id"] != self.private_key_id {
            rotation::forget(cx, ROOT)?;
        }
        [self.client_email, self.client_id, self.private_key_id, self.project_id] =
            KEY_FIELDS.map(|field| file[field].as_str().unwrap_or_default().to_owned());
        rotation::plan(cx, ROOT, &self.schedule)?;
        let unused = "'service_account_email' has no effect without 'identity_token_audience'";
        Ok(warned((has_account && !is_federated).then(|| unused.to_owned())))
    }

    pub(crate) fn key_file(&self) -> Value {
        self.credentials.parse().unwrap_or_default()
    }

    pub(crate) fn endpoints(&self, cloud: &Cloud) -> Endpoints {
        let domain = match self.credentials.is_empty() {
            true => Source::Ambient.universe_domain(cloud),
            false => self.key_file()["universe_domain"]
                .as_str()
                .filter(|domain| !domain.is_empty())
                .unwrap_or(PUBLIC_UNIVERSE)
                .to_owned(),
        };
        Endpoints { custom: self.custom_endpoint.0.clone(), domain }
    }
}

/// A client with the mount's credentials.
pub(crate) async fn connect<C: Config>(cx: &mut Context<'_>) -> Result<Client, EngineError> {
    let cloud = cloud(cx);
    let build = |mut config: C| {
        let access = config.access().clone();
        (access.endpoints(&cloud), access, Session::default())
    };
    let cached = cx.cached(ROW, |config| Ok(build(config)))?;
    let cached = cached.unwrap_or_else(|| build(C::default()).into());
    let (endpoints, access, session) = &*cached;
    let build = |proof| {
        Ok(Identity::new(match proof {
            Proof::Key => Source::Key(Key::parse(&access.credentials)?),
            Proof::Ambient => Source::Ambient,
            Proof::Token(token) => Source::Federated {
                audience: access.federation.identity_token_audience.replacen("https://", "//", 1),
                token: Assertion::Value(token),
                token_url: endpoints.url("sts", "v1/token"),
                impersonation_url: endpoints.impersonation_url(&access.service_account_email),
            },
        }))
    };
    let identity = session.identity(cx, &access.federation, &access.credentials, build).await?;
    Ok(Client { token: identity.token(&cloud).await?, cloud, endpoints: endpoints.clone() })
}

pub(crate) fn cloud(cx: &Context<'_>) -> Cloud {
    Cloud::new(cx.network().clone(), cx.ports().clone())
}

pub(crate) const ROW: &str = "config";
/// The fields of [`Access`] that describe its key.
pub(crate) const KEY_FIELDS: [&str; 4] =
    ["client_email", "client_id", "private_key_id", "project_id"];
