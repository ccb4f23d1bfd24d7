//! A mount's own access to AWS.

use conclave_cloud::aws::{Credentials, Identity, Service, Source};
use conclave_cloud::{Assertion, Cloud};
use conclave_mount::{Context, EngineError};
use conclave_provider::rotation::{self, ROOT};
use conclave_provider::{Federation, Proof, Schedule, Secret, Session, require, settings};

use crate::iam::Iam;

settings! {
    /// The settings that the auth method and the secrets engine share.
    pub(crate) struct Access, AccessRequest {
        /// The ID of the mount's access key. Without one, the node's own credentials are used.
        access_key: String = 1,
        /// The role to assume with identity tokens.
        role_arn: String = 2,
        /// A custom IAM endpoint.
        iam_endpoint: String = 3,
        /// A custom STS endpoint.
        sts_endpoint: String = 4,
        /// The region of the STS endpoint.
        sts_region: String = 5,
    }
    secret {
        /// The secret of the mount's access key.
        secret_key: Secret = 6,
    }
    flatten {
        federation: Federation = 7,
        schedule: Schedule = 8,
    }
}

/// Credentials, and where to use them.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) cloud: Cloud,
    pub(crate) credentials: Credentials,
    pub(crate) sts: Service,
    iam: Service,
}

impl Access {
    /// Checks updated settings, and schedules the key's rotation.
    pub(crate) async fn accept(&self, cx: &mut Context<'_>, old: &Self) -> Result<(), EngineError> {
        require!(
            self.access_key.is_empty() == self.secret_key.is_empty(),
            "set both 'access_key' and 'secret_key', or neither"
        );
        self.federation.check(cx, ("access_key", &self.access_key), &self.schedule).await?;
        require!(
            self.federation.is_enabled() != self.role_arn.is_empty(),
            "set both 'role_arn' and 'identity_token_audience', or neither"
        );
        if self.access_key != old.access_key {
            rotation::forget(cx, ROOT)?;
        }
        rotation::plan(cx, ROOT, &self.schedule)
    }

    pub(crate) async fn client(
        &self,
        cx: &mut Context<'_>,
        session: &Session<Identity>,
        region: &str,
        max_retries: i64,
    ) -> Result<Client, EngineError> {
        let cloud = cloud(cx, max_retries);
        let sts_region = if self.sts_region.is_empty() { region } else { &self.sts_region };
        let sts = Service::new(&cloud, "sts", sts_region, &self.sts_endpoint);
        let iam = Service::new(&cloud, "iam", &sts.region, &self.iam_endpoint);
        let source = |proof| match proof {
            Proof::Key => Source::Keys(Credentials::new(&self.access_key, &*self.secret_key, "")),
            Proof::Ambient => Source::Ambient,
            Proof::Token(token) => Source::WebIdentity {
                role_arn: self.role_arn.clone(),
                session_name: String::new(),
                token: Assertion::Value(token),
                endpoint: sts.endpoint.clone(),
            },
        };
        let build = |proof| Ok(Identity::new(source(proof)));
        let identity = session.identity(cx, &self.federation, &self.access_key, build).await?;
        Ok(Client { credentials: identity.credentials(&cloud).await?, cloud, sts, iam })
    }
}

impl Client {
    pub(crate) fn iam(&self) -> Iam<'_> {
        Iam { service: &self.iam, credentials: &self.credentials }
    }

    pub(crate) fn with_credentials(self, credentials: Credentials) -> Self {
        Self { credentials, ..self }
    }
}

pub(crate) fn cloud(cx: &Context<'_>, max_retries: i64) -> Cloud {
    Cloud::new(cx.network().clone(), cx.ports().clone()).with_max_retries(max_retries)
}
