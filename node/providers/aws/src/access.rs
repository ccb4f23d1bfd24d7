//! A mount's own access to AWS.

use conclave_cloud::aws::{Credentials, Identity, Partition, Service, Source};
use conclave_cloud::{Assertion, Cloud};
use conclave_mount::{Context, EngineError, Hint, Response};
use conclave_provider::rotation::{self, ROOT};
use conclave_provider::{
    Federation, Proof, RotationPolicy, Schedule, Secret, Session, require, settings, warned,
};

use crate::iam::Iam;

settings! {
    /// The settings that the auth method and the secrets engine share.
    pub(crate) struct Access, AccessRequest {
        /// The ID of the mount's access key. Without one, the node's own credentials are used.
        #[schemars(transform = Hint::Essential(1))]
        access_key: String = 1,
        /// The role to assume with identity tokens.
        role_arn: String = 2,
        /// A custom IAM endpoint.
        iam_endpoint: String = 3,
        /// A custom STS endpoint.
        sts_endpoint: String = 4,
        /// The region of the STS endpoint.
        sts_region: String = 5,
        /// Must be empty: rotation policies are not supported.
        rotation_policy: RotationPolicy = 9,
    }
    secret {
        /// The secret of the mount's access key.
        #[schemars(transform = Hint::Essential(2), transform = Hint::Secret)]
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
    pub(crate) async fn accept(
        &mut self,
        cx: &mut Context<'_>,
        old: &Self,
    ) -> Result<Response, EngineError> {
        // Clients that cannot read the secret back clear only the key's ID.
        if self.access_key.is_empty() && !old.access_key.is_empty() {
            self.secret_key = Secret::default();
        }
        self.federation.check(cx, ("access_key", &self.access_key), &self.schedule).await?;
        let is_federated = self.federation.is_enabled();
        require!(
            !is_federated || !self.role_arn.is_empty(),
            "'identity_token_audience' needs 'role_arn'"
        );
        if self.access_key != old.access_key {
            rotation::forget(cx, ROOT)?;
        }
        rotation::plan(cx, ROOT, &self.schedule)?;
        let has_unused_role = !is_federated && !self.role_arn.is_empty();
        let unused_role =
            has_unused_role.then_some("'role_arn' has no effect without 'identity_token_audience'");
        let half_key = self.has_half_a_key().then_some(HALF_A_KEY);
        Ok(warned([half_key, unused_role].into_iter().flatten().map(str::to_owned)))
    }

    pub(crate) async fn client(
        &self,
        cx: &mut Context<'_>,
        session: &Session<Identity>,
        region: &str,
        max_retries: i64,
    ) -> Result<Client, EngineError> {
        require!(!self.has_half_a_key(), "{HALF_A_KEY}");
        let cloud = cloud(cx, max_retries);
        let region = if self.sts_region.is_empty() { region } else { &self.sts_region };
        let (sts, iam) = self.services(&cloud, region);
        let source = |proof| match proof {
            Proof::Key => Source::Keys(Credentials::new(&self.access_key, &*self.secret_key, "")),
            Proof::Ambient => Source::Ambient,
            Proof::Token(token) => Source::WebIdentity {
                role_arn: self.role_arn.clone(),
                session_name: String::new(),
                token: Assertion::Value(token),
                endpoint: self.sts_endpoint.clone(),
            },
        };
        let build = |proof| Ok(Identity::new(source(proof)).in_region(region));
        let identity = session.identity(cx, &self.federation, &self.access_key, build).await?;
        Ok(Client { credentials: identity.credentials(&cloud).await?, cloud, sts, iam })
    }

    /// Points a client at the partition of `region`, unless the mount names its own region.
    pub(crate) fn in_partition_of(&self, client: Client, region: &str) -> Client {
        let is_there = Partition::of_region(&client.sts.region) == Partition::of_region(region);
        if is_there || !self.sts_region.is_empty() {
            return client;
        }
        let (sts, iam) = self.services(&client.cloud, region);
        Client { sts, iam, ..client }
    }

    fn services(&self, cloud: &Cloud, region: &str) -> (Service, Service) {
        let sts = Service::new(cloud, "sts", region, &self.sts_endpoint);
        (sts, Service::new(cloud, "iam", region, &self.iam_endpoint))
    }

    fn has_half_a_key(&self) -> bool {
        self.access_key.is_empty() != self.secret_key.is_empty()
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

const HALF_A_KEY: &str = "the mount needs both 'access_key' and 'secret_key', or neither";
