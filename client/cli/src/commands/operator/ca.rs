//! `conclave operator ca`.

use clap::Args;
use serde_json::json;

use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Ca {
    /// Trust the server only if its CA has this SHA-256 fingerprint
    #[arg(long, value_name = "HEX")]
    fingerprint: Option<String>,
}

impl Ca {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, client) = (context.format()?, context.any_http_client().await?);
        let (pem, fingerprint) = if let Some(given) = &self.fingerprint {
            let digits = given.to_lowercase().matches(char::is_alphanumeric).collect();
            (client.fetch_ca(given).await?, digits)
        } else {
            let status = client.tls_status().await?;
            let ca = status.ca_certificate.zip(status.ca_fingerprint);
            ca.ok_or_else(|| Failure::local(NO_CA.into()))?
        };
        Ok(if format.is_table() {
            Output::new(pem).with_notes(&format!("SHA-256 fingerprint: {fingerprint}\n"))
        } else {
            Output::document(format, &json!({"ca_certificate": pem, "ca_fingerprint": fingerprint}))
        })
    }
}

const NO_CA: &str = "the server offers no CA certificate: it uses plain HTTP, or its \
    `tls_cert_file` does not end with the root certificate";
