//! Google Cloud logins, with a JWT from the metadata server or signed as a service account.

use std::time::Duration;

use conclave_cloud::gcp::{Identity, Source, instance_metadata};
use conclave_cloud::{Cloud, Error as CloudError, escape, text};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::gather;
use crate::login::{Method, Pending, Settings};
use crate::{Client, Error, parse_duration};

struct Gcp {
    role: String,
    kind: Option<String>,
    /// The contents or the path of a credentials file.
    credentials: Option<Zeroizing<String>>,
    service_account: Option<String>,
    lifetime: Duration,
}

pub(in crate::login) fn configure(settings: &mut Settings) -> Result<Box<dyn Method>, Error> {
    let kind = settings.text("type")?;
    if !matches!(kind.as_deref(), None | Some("iam" | "gce")) {
        return Err(settings.error("type", "must be iam or gce"));
    }
    let lifetime = settings.text("jwt_exp")?.unwrap_or_else(|| "15".to_owned());
    let unit = if lifetime.parse::<u32>().is_ok() { "m" } else { "" };
    Ok(Box::new(Gcp {
        role: settings.required("role")?,
        kind,
        credentials: settings.text("credentials")?.map(Zeroizing::new),
        service_account: settings.text("service_account")?,
        lifetime: parse_duration(&format!("{lifetime}{unit}"))
            .ok_or_else(|| settings.error("jwt_exp", "must be minutes or a duration"))?,
    }))
}

impl Gcp {
    async fn body(&self, cloud: Cloud) -> Result<Value, CloudError> {
        let source = match &self.credentials {
            _ if self.kind.as_deref() == Some("gce") => Source::Ambient,
            Some(setting) => Source::from_setting(setting.trim_start_matches('@'))?,
            None => Source::from_environment(&cloud)?,
        };
        let account = self.service_account.as_deref();
        let jwt = match (&source, self.kind.as_deref(), account) {
            (_, Some("gce"), _) | (Source::Ambient, None, None) => {
                let (account, audience) = (account.unwrap_or("default"), escape(&self.audience()));
                let path = format!("service-accounts/{account}/identity?format=full");
                instance_metadata(&cloud, &format!("{path}&audience={audience}")).await?
            }
            (Source::Key(key), ..) if account.is_none_or(|email| email == key.client_email) => {
                key.sign(&self.claims(&cloud, &key.client_email))?
            }
            (_, _, Some(email)) => self.sign_remotely(&cloud, &source, email).await?,
            (Source::Ambient, ..) => {
                let email = instance_metadata(&cloud, "service-accounts/default/email").await?;
                self.sign_remotely(&cloud, &source, email.trim()).await?
            }
            _ => return Err(CloudError::other("gcp login: 'service_account' must be specified")),
        };
        Ok(json!({"role": self.role, "jwt": jwt}))
    }

    async fn sign_remotely(
        &self,
        cloud: &Cloud,
        source: &Source,
        email: &str,
    ) -> Result<String, CloudError> {
        let token = Identity::new(source.clone()).token(cloud).await?;
        let base = cloud.variable("CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS");
        let base = base.as_deref().unwrap_or(IAM_CREDENTIALS).trim_end_matches('/');
        let url = format!("{base}/v1/projects/-/serviceAccounts/{}:signJwt", escape(email));
        let body = json!({"payload": self.claims(cloud, email).to_string()});
        let signed = cloud.json(http::Method::POST, &url, &token.value, Some(&body)).await?;
        text(&signed, "signedJwt").map(str::to_owned)
    }

    fn claims(&self, cloud: &Cloud, email: &str) -> Value {
        let expiry = (cloud.now_ms() / 1000).saturating_add(self.lifetime.as_secs());
        json!({"sub": email, "aud": self.audience(), "exp": expiry})
    }

    fn audience(&self) -> String {
        format!("http://vault/{}", self.role)
    }
}

impl Method for Gcp {
    fn credentials<'a>(&'a mut self, _: &'a Client) -> Pending<'a> {
        gather(|cloud| self.body(cloud))
    }
}

const IAM_CREDENTIALS: &str = "https://iamcredentials.googleapis.com";
