//! What differs between the services: endpoints and credentials.

use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use conclave_cloud::{Cloud, Error, aws, azure, gcp};
use conclave_config::{AzureAuth, AzureLocation, Bucket, GoogleLocation, S3Location};
use conclave_mount::Network;
use conclave_ports::Ports;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Uri};
use object_store::RetryConfig;
use object_store::aws::AmazonS3Builder;
use object_store::azure::{
    AzureAccessKey, AzureAuthorizer, AzureCredential, MicrosoftAzureBuilder,
};
use object_store::gcp::GoogleCloudStorageBuilder;

use crate::connection::Connection;
use crate::store::Store;

/// Creates stores. Each builder gets empty credentials, so that it searches for none.
#[doc(hidden)]
pub struct Services {
    /// Obtains credentials.
    pub cloud: Cloud,
    pub network: Arc<dyn Network>,
    pub ports: Ports,
}

impl Services {
    #[doc(hidden)]
    pub fn s3(self, location: &S3Location) -> anyhow::Result<Store> {
        let S3Location { bucket, prefix, region, endpoint, kms_key, path_style, .. } = location;
        let service = aws::Service::new(&self.cloud, "s3", region, endpoint);
        let endpoint = checked_url(&service.endpoint, "aws_s3_endpoint")?;
        let url = if *path_style {
            format!("{endpoint}/{bucket}")
        } else if endpoint.parse::<Uri>()?.host().is_some_and(is_ip_address) {
            bail!("aws_s3_force_path_style must be true if aws_s3_endpoint is an IP address");
        } else {
            endpoint.replacen("://", &format!("://{bucket}."), 1)
        };
        let identity = aws::Identity::new(aws::Source::Ambient).in_region(&service.region);
        let connection = Connection::new(self, &url, Signer::Aws(service, Box::new(identity)));
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            // This means that the endpoint already includes the bucket.
            .with_virtual_hosted_style_request(true)
            .with_endpoint(url)
            .with_access_key_id("")
            .with_secret_access_key("")
            .with_skip_signature(true)
            .with_retry(no_retries())
            .with_http_connector(connection.clone());
        if kms_key.contains(char::is_control) {
            bail!("aws_s3_kms_key must not have a control character");
        }
        if !kms_key.is_empty() {
            builder = builder.with_sse_kms_encryption(kms_key);
        }
        Ok(Store::new(builder.build()?, connection, format!("s3://{bucket}"), prefix))
    }

    #[doc(hidden)]
    pub fn bucket(self, bucket: &Bucket) -> anyhow::Result<Store> {
        match bucket {
            Bucket::Azure(location) => self.azure(location),
            Bucket::Google(location) => self.google(location),
            _ => bail!("this program has no client for the storage type"),
        }
    }

    fn azure(self, location: &AzureLocation) -> anyhow::Result<Store> {
        let AzureLocation { account, container, prefix, endpoint, .. } = location;
        let environment = azure::Environment::named(&self.cloud, &location.environment)
            .context("invalid azure_blob_environment")?;
        let domain = match environment.key_vault_suffix.as_str() {
            "vault.usgovcloudapi.net" => "usgovcloudapi.net",
            "vault.azure.cn" => "chinacloudapi.cn",
            _ => "windows.net",
        };
        let default = format!("{account}.blob.core.{domain}");
        let endpoint =
            checked_url(if endpoint.is_empty() { &default } else { endpoint }, "azure_endpoint")?;
        let source = AzureSource::new(&self.cloud, &location.auth, &environment)?;
        let url = format!("{endpoint}/{container}");
        let connection = Connection::new(self, &url, Signer::Azure(account.clone(), source));
        let builder = MicrosoftAzureBuilder::new()
            .with_account(account)
            .with_container_name(container)
            .with_endpoint(endpoint)
            .with_bearer_token_authorization("")
            .with_skip_signature(true)
            .with_retry(no_retries())
            .with_http_connector(connection.clone());
        Ok(Store::new(builder.build()?, connection, url, prefix))
    }

    fn google(self, location: &GoogleLocation) -> anyhow::Result<Store> {
        let GoogleLocation { bucket, prefix, endpoint, key, .. } = location;
        let source = match key.expose() {
            "" => gcp::Source::Ambient,
            key => gcp::Source::from_setting(key).context("invalid google_service_account_key")?,
        };
        let default = format!("storage.{}", source.universe_domain(&self.cloud));
        let endpoint =
            checked_url(if endpoint.is_empty() { &default } else { endpoint }, "google_endpoint")?;
        let signer = Signer::Google(gcp::Identity::new(source));
        let connection = Connection::new(self, &format!("{endpoint}/{bucket}"), signer);
        let builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(bucket)
            .with_base_url(&endpoint)
            .with_bearer_token("")
            .with_skip_signature(true)
            .with_retry(no_retries())
            .with_http_connector(connection.clone());
        Ok(Store::new(builder.build()?, connection, format!("gs://{bucket}"), prefix))
    }
}

/// Authenticates requests.
pub(crate) enum Signer {
    Aws(aws::Service, Box<aws::Identity>),
    /// Includes the storage account's name.
    Azure(String, AzureSource),
    Google(gcp::Identity),
}

impl Signer {
    pub(crate) async fn sign(
        &self,
        cloud: &Cloud,
        request: &mut Request<Bytes>,
    ) -> Result<(), Error> {
        match self {
            Self::Aws(service, identity) => {
                service.sign(&identity.credentials(cloud).await?, request)?
            }
            Self::Azure(account, source) => {
                let credential = source.credential(cloud).await?;
                let mut signed = request.clone().map(Into::into);
                AzureAuthorizer::new(&credential, account)
                    .try_authorize(&mut signed)
                    .map_err(|_| Error::other("the Azure endpoint or credentials are malformed"))?;
                *request.headers_mut() = signed.into_parts().0.headers;
            }
            Self::Google(identity) => {
                let bearer = format!("Bearer {}", identity.token(cloud).await?.value.as_str());
                let bearer = HeaderValue::try_from(bearer).map_err(http::Error::from)?;
                request.headers_mut().insert(AUTHORIZATION, bearer);
            }
        }
        Ok(())
    }
}

pub(crate) enum AzureSource {
    Key(AzureAccessKey),
    Managed { client_id: String },
    Environment(azure::Identity),
}

impl AzureSource {
    fn new(
        cloud: &Cloud,
        auth: &AzureAuth,
        environment: &azure::Environment,
    ) -> anyhow::Result<Self> {
        Ok(match auth {
            AzureAuth::Shared(key) => {
                let key = cloud.setting(key.expose(), &["AZURE_STORAGE_KEY"]);
                let key = key.context("set azure_account_key or AZURE_STORAGE_KEY")?;
                let key = AzureAccessKey::try_new(key.trim());
                Self::Key(key.map_err(|_| anyhow!("azure_account_key is not base64"))?)
            }
            AzureAuth::Managed(id) => Self::Managed {
                client_id: cloud.setting(id, &["AZURE_CLIENT_ID"]).unwrap_or_default(),
            },
            AzureAuth::Environment(id) => {
                let source = azure::Source::Ambient;
                Self::Environment(azure::Identity::new(&environment.authority, "", id, source))
            }
            _ => bail!("this program does not support the azure_auth_mode"),
        })
    }

    async fn credential(&self, cloud: &Cloud) -> Result<AzureCredential, Error> {
        let token = match self {
            Self::Key(key) => return Ok(AzureCredential::AccessKey(key.clone())),
            // The metadata service caches the token.
            Self::Managed { client_id } => {
                azure::managed_identity_token(cloud, AZURE_STORAGE, ("client_id", client_id))
                    .await?
            }
            Self::Environment(identity) => identity.token(cloud, AZURE_STORAGE).await?,
        };
        Ok(AzureCredential::BearerToken(token.value.to_string()))
    }
}

/// Adds a missing scheme and removes a trailing slash. A query could hold a secret, which would
/// then appear in the backup's status.
fn checked_url(endpoint: &str, key: &str) -> anyhow::Result<String> {
    let scheme = if endpoint.contains("://") { "" } else { "https://" };
    let url = format!("{scheme}{}", endpoint.trim_end_matches('/'));
    match url.parse::<Uri>() {
        Ok(uri)
            if matches!(uri.scheme_str(), Some("http" | "https"))
                && !url.contains(['?', '#', '@']) =>
        {
            Ok(url)
        }
        _ => bail!("{key} must be an http or https URL without a user or a query"),
    }
}

fn is_ip_address(host: &str) -> bool {
    host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok()
}

/// [`Connection::retry`] covers more failures than the library does, such as S3's `RequestTimeout`.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

/// The audience of tokens, in every Azure cloud.
const AZURE_STORAGE: &str = "https://storage.azure.com";
