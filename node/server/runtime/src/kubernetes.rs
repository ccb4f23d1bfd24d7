//! Requests to the Kubernetes API server about objects in the pod's namespace.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use conclave_core::{Error, ErrorCode};
use conclave_mount::{Network as _, TlsOptions};
use conclave_network::{AddressRule, Outbound};
use conclave_ports::Ports;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, StatusCode};
use serde_json::{Value, json};

/// A client with the pod's service account.
pub(crate) struct Kubernetes {
    url: String,
    /// The directory with the token, namespace and CA of the pod's service account.
    account: PathBuf,
    network: Outbound,
}

impl Kubernetes {
    /// A client and the object names that the variable `key` lists; `None` if it is not set.
    pub(crate) fn for_variable(
        key: &str,
        ports: &Ports,
    ) -> anyhow::Result<Option<(Self, Vec<String>)>> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let Some(names) = variable(key) else { return Ok(None) };
        let names: Vec<_> = names.split(',').map(|name| name.trim().to_owned()).collect();
        let is_name = |name: &String| {
            let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
            !name.is_empty() && name.bytes().all(is_allowed)
        };
        ensure!(
            names.iter().all(is_name),
            "{key} must be names of Kubernetes objects, separated by commas"
        );
        let (host, port) = variable("KUBERNETES_SERVICE_HOST")
            .zip(variable("KUBERNETES_SERVICE_PORT_HTTPS"))
            .with_context(|| format!("{key} is set, but the node is not in a Kubernetes pod"))?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let account = variable("CONCLAVE_KUBERNETES_SERVICE_ACCOUNT_DIR");
        let client = Self {
            url: format!("https://{host}:{port}"),
            account: account.as_deref().unwrap_or(ACCOUNT_DIRECTORY).into(),
            network: Outbound::new(ports.clone(), AddressRule::default()),
        };
        Ok(Some((client, names)))
    }

    /// Reads an object of this `kind`, after applying any merge `patch`; `None` if it is missing.
    ///
    /// # Errors
    /// `PermissionDenied` if the service account or its role is missing.
    pub(crate) async fn send(
        &self,
        group: &str,
        resource: &str,
        kind: &str,
        patch: Option<&Value>,
    ) -> Result<Option<Value>, Error> {
        let (url, namespace) = (&self.url, self.account_file("namespace")?);
        let path = format!("/{group}/namespaces/{namespace}/{resource}");
        let mut request = http::Request::get(format!("{url}{path}"))
            .header(AUTHORIZATION, format!("Bearer {}", self.account_file("token")?));
        if patch.is_some() {
            request = request.method(Method::PATCH).header(CONTENT_TYPE, MERGE_PATCH);
        }
        let request = request
            .body(patch.map_or_else(Bytes::new, |patch| patch.to_string().into()))
            .map_err(|_| Error::invalid("the service account's token or namespace is invalid"))?;
        let tls = TlsOptions { ca_pem: self.account_file("ca.crt")?, ..TlsOptions::default() };
        // A response counts against the memory limit until its network is dropped.
        let network = self.network.for_namespace("");
        let response = network.as_deref().unwrap_or(&self.network).http(request, &tls).await?;
        let object: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let code = match response.status() {
            StatusCode::OK if object["kind"] == kind => return Ok(Some(object)),
            StatusCode::NOT_FOUND => return Ok(None),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ErrorCode::PermissionDenied,
            _ => ErrorCode::Unavailable,
        };
        Err(Error::new(code, format!("Kubernetes returned {} for {path}", response.status())))
    }

    /// Reads the file each time, because the kubelet rotates it. It is in memory.
    fn account_file(&self, name: &str) -> Result<String, Error> {
        let path = self.account.join(name);
        std::fs::read_to_string(&path).map(|text| text.trim().to_owned()).map_err(|error| {
            let message = format!("cannot read {}: {error}", path.display());
            Error::new(ErrorCode::PermissionDenied, message)
        })
    }
}

/// The ConfigMap that holds the cluster's ID, and so outlives the volumes.
pub(crate) struct ClusterRecord {
    pub(crate) name: String,
    client: Kubernetes,
}

impl ClusterRecord {
    /// `None` unless `CONCLAVE_CLUSTER_RECORD` is set.
    pub(crate) fn from_environment(ports: &Ports) -> anyhow::Result<Option<Self>> {
        let Some((client, mut names)) = Kubernetes::for_variable(RECORD_VARIABLE, ports)? else {
            return Ok(None);
        };
        ensure!(names.len() == 1, "{RECORD_VARIABLE} must name one ConfigMap");
        Ok(Some(Self { name: names.remove(0), client }))
    }

    /// The recorded ID, if there is one.
    pub(crate) async fn read(&self) -> Result<Option<String>, Error> {
        let map = self.send(None).await?.unwrap_or_default();
        Ok(map["data"]["cluster_id"].as_str().filter(|id| !id.is_empty()).map(str::to_owned))
    }

    pub(crate) async fn write(&self, id: &str) -> Result<(), Error> {
        match self.send(Some(&json!({"data": {"cluster_id": id}}))).await? {
            Some(_) => Ok(()),
            None => Err(Error::invalid(format!("the ConfigMap {} does not exist", self.name))),
        }
    }

    async fn send(&self, patch: Option<&Value>) -> Result<Option<Value>, Error> {
        self.client.send("api/v1", &format!("configmaps/{}", self.name), "ConfigMap", patch).await
    }
}

const RECORD_VARIABLE: &str = "CONCLAVE_CLUSTER_RECORD";
const MERGE_PATCH: &str = "application/merge-patch+json";
const ACCOUNT_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
