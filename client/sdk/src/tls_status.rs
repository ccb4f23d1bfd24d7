//! Reads a node's TLS status, and obtains its CA by fingerprint.

use conclave_egress::Fingerprint;

use crate::connect::UNKNOWN_AUTHORITY;
use crate::{Address, CertificateAuthority, Client, Config, ConnectOptions, Error, Operation};

/// The state of a node's TLS certificate.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
#[non_exhaustive]
pub struct TlsStatus {
    /// `auto`, `temporary`, `files`, `self-signed` or `none`.
    pub source: String,
    /// When the certificate expires, in RFC 3339.
    pub expire_time: Option<String>,
    /// The SHA-256 of `ca_certificate`, in hex.
    pub ca_fingerprint: Option<String>,
    /// The root of the node's chain, in PEM. A public CA's root is usually not in the chain.
    pub ca_certificate: Option<String>,
    /// While the cluster's CA is being replaced, that root and the other CA, in PEM. Trust both.
    pub ca_bundle: Option<String>,
    /// The SHA-256 of the cluster's earlier CAs, which should no longer be trusted.
    #[serde(default)]
    pub retired_ca_fingerprints: Vec<String>,
    /// What needs an operator's attention, such as a coming expiry.
    pub warnings: Vec<String>,
}

/// Like [`Client::fetch_ca`], through the proxy that the environment selects.
pub async fn fetch_ca(config: &Config, fingerprint: &str) -> Result<String, Error> {
    let config = Config { discover: false, ca: None, ..config.clone() };
    let options = ConnectOptions::default().with_proxy_from_environment();
    Client::connect_with(config, options).await?.fetch_ca(fingerprint).await
}

impl Client {
    /// Reads the TLS status of a node. It needs no token, and works while the node is sealed.
    pub async fn tls_status(&self) -> Result<TlsStatus, Error> {
        self.without_token().logical().call(Operation::Read, "sys/tls", None).await?.parse()
    }

    /// Downloads the CA certificate that has this SHA-256 fingerprint, checks that it verifies the
    /// server, and returns it in PEM. While that CA is replacing another, or is being replaced, both
    /// are returned. No token, header or namespace is sent.
    pub async fn fetch_ca(&self, fingerprint: &str) -> Result<String, Error> {
        let refuse = |message: &str| Error::Config { message: message.to_owned() };
        let fingerprint = Fingerprint::parse(fingerprint)
            .ok_or_else(|| refuse("a CA fingerprint must be a SHA-256 hash of 64 hex digits"))?;
        if self.addresses().iter().any(Address::is_plain) {
            return Err(refuse("a CA fingerprint needs an https:// address"));
        }
        let offered = self.anonymous_status(None).await?;
        let offered = offered.ca_bundle.or(offered.ca_certificate).unwrap_or_default();
        let pem = fingerprint.select(&offered).ok_or_else(|| {
            refuse(
                "the server's CA does not match the fingerprint, so no secret was sent; check the \
                 address, and ask an administrator for the current fingerprint",
            )
        })?;
        match self.anonymous_status(Some(CertificateAuthority::Pem(pem.clone().into()))).await {
            Err(error) if error.to_string().contains(UNKNOWN_AUTHORITY) => Err(refuse(
                "the server's certificate is not from the CA with that fingerprint, so no secret \
                 was sent; if a proxy presents its own certificate, specify the proxy's CA with \
                 CONCLAVE_CACERT or the CLI's -ca-cert; if that CA is only staged, use the \
                 fingerprint of the current one",
            )),
            verified => {
                // A proxy's CA says nothing about the CAs of the nodes behind it.
                let bundle = verified?.ca_bundle.filter(|it| fingerprint.select(it).is_some());
                Ok(bundle.unwrap_or(pem))
            }
        }
    }

    /// Reads the status over a new connection. **Without `ca`, anyone may have written it.**
    async fn anonymous_status(&self, ca: Option<CertificateAuthority>) -> Result<TlsStatus, Error> {
        let client = self.reconnect(|config| {
            config.danger_accept_invalid_certs = ca.is_none();
            config.ca = ca;
            config.discover = false;
            config.headers.clear();
            config.namespace.clear();
        });
        client.await?.tls_status().await
    }
}
