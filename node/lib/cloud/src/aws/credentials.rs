//! Where AWS credentials come from.

use futures::future::BoxFuture;
use futures::lock::Mutex;
use zeroize::Zeroizing;

use super::{metadata, profile, sts};
use crate::token::is_fresh;
use crate::{Assertion, Cloud, Error};

/// An access key, permanent or temporary.
#[derive(Clone)]
pub struct Credentials {
    /// The access key ID.
    pub access_key: String,
    /// The secret access key.
    pub secret_key: Zeroizing<String>,
    /// Empty for a permanent key.
    pub session_token: Zeroizing<String>,
    /// The expiry in Unix milliseconds, or 0 if none is known.
    pub expires_ms: u64,
}

impl Credentials {
    /// Credentials without a known expiry.
    pub fn new(
        access_key: impl Into<String>,
        secret_key: impl Into<String>,
        session_token: impl Into<String>,
    ) -> Self {
        Self {
            access_key: access_key.into(),
            secret_key: Zeroizing::new(secret_key.into()),
            session_token: Zeroizing::new(session_token.into()),
            expires_ms: 0,
        }
    }
}

/// A way to obtain credentials. An empty string selects a field's default.
#[derive(Clone)]
pub enum Source {
    /// A given key.
    Keys(Credentials),
    /// The first that is set up: keys in the environment, a web identity token file, a profile, the
    /// container's credentials, the instance's role.
    Ambient,
    /// A profile of the shared credentials and configuration files.
    Profile {
        /// The path of the credentials file.
        file: String,
        /// The profile's name.
        name: String,
    },
    /// A role that trusts an OpenID Connect provider.
    WebIdentity {
        /// The role to assume.
        role_arn: String,
        /// The session's name in CloudTrail.
        session_name: String,
        /// The provider's token.
        token: Assertion,
        /// The STS endpoint.
        endpoint: String,
    },
}

/// A [`Source`] whose temporary credentials are cached until shortly before they expire.
pub struct Identity {
    source: Source,
    region: String,
    cached: Mutex<Option<Credentials>>,
}

impl Identity {
    /// Contacts nothing yet.
    pub fn new(source: Source) -> Self {
        Self { source, region: String::new(), cached: Mutex::default() }
    }

    /// Assumes roles through the STS of `region` instead of the default region's.
    #[must_use]
    pub fn in_region(self, region: &str) -> Self {
        Self { region: region.to_owned(), ..self }
    }

    /// Returns valid credentials. Concurrent callers share one refresh.
    ///
    /// # Errors
    /// The source has none, or AWS rejects it.
    pub async fn credentials(&self, cloud: &Cloud) -> Result<Credentials, Error> {
        let mut cached = self.cached.lock().await;
        match &*cached {
            Some(credentials) if is_fresh(cloud, credentials.expires_ms) => Ok(credentials.clone()),
            _ => Ok(cached.insert(self.fetch(cloud).await?).clone()),
        }
    }

    /// Requests new credentials. Boxed, so that other crates do not compile this future again.
    fn fetch<'a>(&'a self, cloud: &'a Cloud) -> BoxFuture<'a, Result<Credentials, Error>> {
        Box::pin(async move {
            match &self.source {
                Source::Keys(credentials) => Ok(credentials.clone()),
                Source::Ambient => ambient(cloud, &self.region).await,
                Source::Profile { file, name } => {
                    profile::credentials(cloud, file, name, &self.region)
                        .await?
                        .ok_or_else(|| Error::other("the AWS profile has no credentials"))
                }
                Source::WebIdentity { role_arn, session_name, token, endpoint } => {
                    let sts = sts::for_role(cloud, role_arn, &self.region, endpoint);
                    sts::web_identity(cloud, &sts, role_arn, session_name, token).await
                }
            }
        })
    }
}

async fn ambient(cloud: &Cloud, region: &str) -> Result<Credentials, Error> {
    if let Some(credentials) = from_environment(cloud) {
        return Ok(credentials);
    }
    let token = cloud.variable("AWS_WEB_IDENTITY_TOKEN_FILE").map(Assertion::File);
    if let Some((token, role_arn)) = token.zip(cloud.variable("AWS_ROLE_ARN")) {
        let session_name = cloud.variable("AWS_ROLE_SESSION_NAME").unwrap_or_default();
        let sts = sts::for_role(cloud, &role_arn, region, "");
        return sts::web_identity(cloud, &sts, &role_arn, &session_name, &token).await;
    }
    if let Some(credentials) = profile::credentials(cloud, "", "", region).await? {
        return Ok(credentials);
    }
    let missing = |error| Error::other(format!("no AWS credentials were found: {error}"));
    metadata::credentials(cloud).await.map_err(missing)
}

pub(super) fn from_environment(cloud: &Cloud) -> Option<Credentials> {
    Some(Credentials::new(
        cloud.setting("", &["AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY"])?,
        cloud.setting("", &["AWS_SECRET_ACCESS_KEY", "AWS_SECRET_KEY"])?,
        cloud.variable("AWS_SESSION_TOKEN").unwrap_or_default(),
    ))
}
