//! Requests to a running node.

use std::fs;

use anyhow::{Context, anyhow, bail};
use conclave_mount::{Network as _, TlsOptions};
use conclave_network::{AddressRule, Outbound};
use conclave_runtime::config::{Address, ApiAddr, NodeConfig};
use conclave_runtime::{system, tickets, tls};
use http::{Method, Request, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use zeroize::Zeroizing;

pub(crate) struct Api {
    address: ApiAddr,
    tls: TlsOptions,
    pub(crate) token: Option<Zeroizing<String>>,
}

impl Api {
    /// The node on this machine, verified with the certificate in its own files.
    pub(crate) fn local(config: &NodeConfig) -> anyhow::Result<Self> {
        let mut listeners = config.listeners.iter();
        let listener = listeners.find(|it| it.socket.is_none() && !it.metrics_only);
        let listener = listener.context("the node has no TCP listener")?;
        let address = match listener.address.host() {
            "0.0.0.0" => Address::of("127.0.0.1", listener.address.port()),
            "::" => Address::of("::1", listener.address.port()),
            _ => listener.address.clone(),
        };
        let mut tls = TlsOptions::default();
        if !listener.plain {
            let file = listener.tls_files.as_ref().map(|files| files.certificate.clone());
            let file = file.unwrap_or_else(|| tls::api_ca_file(&config.storage.path));
            let pem = fs::read(&file).with_context(|| {
                format!(
                    "the node has no lasting certificate in {}; set `tls_auto = true` in its \
                     listener, and restart it",
                    file.display()
                )
            })?;
            tls.ca_pem = system::text::decode(&pem);
            config.api_addr.address().host().clone_into(&mut tls.server_name);
        }
        Ok(Self { address: ApiAddr::of(&address, listener.plain), tls, token: None })
    }

    /// A node whose certificate is not verified. **The caller must authenticate its responses.**
    pub(crate) fn unverified(address: ApiAddr) -> Self {
        let tls = TlsOptions { skip_verify: true, ..TlsOptions::default() };
        Self { address, tls, token: None }
    }

    pub(crate) fn redeem(&self, ticket: &str, claimant: &str) -> anyhow::Result<Value> {
        let body = json!({"ticket": ticket, "claimant": claimant});
        Ok(self.post(tickets::PATH, &body)?["data"].take())
    }

    /// The response, or `None` if nothing is at the path.
    pub(crate) fn get(&self, path: &str) -> anyhow::Result<Option<Value>> {
        self.send(Method::GET, path, String::new())
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> anyhow::Result<Value> {
        let response = self.send(Method::POST, path, body.to_string())?;
        response.with_context(|| format!("{} has no {path}; upgrade it", self.address))
    }

    fn send(&self, method: Method, path: &str, body: String) -> anyhow::Result<Option<Value>> {
        let address = &self.address;
        let request = Request::builder().method(method).uri(format!("{address}/v1/{path}"));
        let mut request = request.header("x-vault-request", "true");
        if let Some(token) = &self.token {
            request = request.header("x-vault-token", token.as_str());
        }
        let request = request.body(body.into())?;
        let response = crate::block_on(async {
            let network = Outbound::new(system::ports(), AddressRule::default());
            let response = network.http(request, &self.tls).await;
            response.with_context(|| format!("cannot reach {address}; is the server running?"))
        })?;
        let body = Value::Object(serde_json::from_slice(response.body()).unwrap_or_default());
        match (response.status(), body["errors"][0].as_str()) {
            (status, _) if status.is_success() => Ok(Some(body)),
            (StatusCode::NOT_FOUND, _) => Ok(None),
            (_, Some(message)) => bail!("{}", message.replace(char::is_control, " ")),
            (status, None) => bail!("{address} responded with {status}"),
        }
    }
}

/// Parses the `data` of a typed route's response.
pub(crate) fn data_of<T: DeserializeOwned>(response: &Value) -> anyhow::Result<T> {
    // The cause could quote a value, which may be a secret.
    T::deserialize(&response["data"]).map_err(|_| anyhow!("the response has an unexpected form"))
}
