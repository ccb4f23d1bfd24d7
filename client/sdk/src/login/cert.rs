//! Login with a TLS client certificate.

use serde_json::json;

use super::{Credentials, Method, Pending, Settings};
use crate::{CertificateAuthority, Client, ClientCertificate, Error};

struct Cert {
    name: Option<String>,
    /// These two replace the client's own settings.
    ca: Option<CertificateAuthority>,
    certificate: Option<ClientCertificate>,
}

pub(super) fn configure(settings: &mut Settings) -> Result<Box<dyn Method>, Error> {
    // Every login opens a new connection and so reloads the files.
    settings.flag("reload", true)?;
    let (chain, key) = (settings.text("client_cert")?, settings.text("client_key")?);
    Ok(Box::new(Cert {
        name: settings.text("name")?,
        ca: settings.text("ca_cert")?.map(|path| CertificateAuthority::File(path.into())),
        certificate: ClientCertificate::from_pair(chain, key)?,
    }))
}

impl Method for Cert {
    fn credentials<'a>(&'a mut self, client: &'a Client) -> Pending<'a> {
        Box::pin(async move {
            let client = client.reconnect(|config| {
                config.ca = self.ca.clone().or(config.ca.take());
                config.client_certificate =
                    self.certificate.clone().or(config.client_certificate.take());
            });
            let client = Some(client.await?);
            Ok(Credentials { client, ..Credentials::body(json!({"name": self.name})) })
        })
    }
}
