//! The connection to the Vault or OpenBao of a migration.

use std::path::PathBuf;

use clap::Args;
use conclave_sdk::{
    Address, CertificateAuthority, Client, ClientCertificate, Config, ConnectOptions,
};

use crate::{Context, Failure};

#[derive(Debug, Args)]
#[expect(clippy::struct_field_names, reason = "the fields name the flags")]
pub(super) struct Source {
    /// URL of the Vault or OpenBao; its token comes from CONCLAVE_SOURCE_TOKEN or a prompt
    #[arg(long, value_name = "URL")]
    source: String,
    /// Namespace of the source, with its descendants [default: the root namespace]
    #[arg(long, value_name = "PATH")]
    source_namespace: Option<String>,
    /// PEM file with the source's CA certificates [default: the system's trust store]
    #[arg(long, value_name = "FILE")]
    source_ca_cert: Option<PathBuf>,
    /// PEM file with a TLS client certificate for the source
    #[arg(long, value_name = "FILE", requires = "source_client_key")]
    source_client_cert: Option<PathBuf>,
    /// PEM file with the key of that certificate
    #[arg(long, value_name = "FILE", requires = "source_client_cert")]
    source_client_key: Option<PathBuf>,
}

impl Source {
    /// Shares no setting with the target, so that neither server sees the other's credentials.
    pub(super) async fn connect(&self, context: &Context) -> Result<Client, Failure> {
        let address = Address::from_url(&self.source)?;
        let token = match context.environment().get("SOURCE_TOKEN") {
            Some(token) => token.to_owned(),
            None => context.prompt("Source token (or set CONCLAVE_SOURCE_TOKEN): ")?,
        };
        let pair = self.source_client_cert.clone().zip(self.source_client_key.clone());
        let config = Config {
            ca: self.source_ca_cert.clone().map(CertificateAuthority::File),
            client_certificate: pair.map(|(chain, key)| ClientCertificate { chain, key }),
            namespace: self.source_namespace.clone().unwrap_or_default(),
            discover: false,
            request_ids: false,
            ..Config::new([address.to_string()]).with_token(token.trim())
        };
        let options = ConnectOptions::default().with_proxy_from_environment().with_http1_only();
        Ok(Client::connect_with(config, options).await?)
    }

    /// Whether both servers are addressed in their root namespaces.
    pub(super) fn is_between_roots(&self, context: &Context) -> bool {
        [self.source_namespace.as_deref().unwrap_or_default(), context.namespace()]
            .iter()
            .all(|path| matches!(path.trim_matches('/'), "" | "root"))
    }
}
