//! Reads the sizes of the cluster's StatefulSets from the Kubernetes API server.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context as _;
use bytes::Bytes;
use conclave_core::{Error, ErrorCode};
use conclave_mount::{Network as _, TlsOptions};
use conclave_network::{AddressRule, Outbound};
use conclave_ports::Ports;
use conclave_proto::v1;
use http::StatusCode;
use http::header::AUTHORIZATION;
use serde_json::Value;

/// The StatefulSets in the pod's namespace whose pods are the members.
pub(crate) struct StatefulSets {
    names: Vec<String>,
    url: String,
    /// The directory with the token, namespace and CA of the pod's service account.
    account: PathBuf,
    network: Outbound,
}

/// The `spec.replicas` of the StatefulSets that exist, by name.
#[derive(Default)]
pub(super) struct Sizes(pub(super) BTreeMap<String, u64>);

impl StatefulSets {
    /// `None` unless `CONCLAVE_STATEFUL_SETS` is set.
    pub(crate) fn from_environment(ports: &Ports) -> anyhow::Result<Option<Self>> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let Some(names) = variable("CONCLAVE_STATEFUL_SETS") else { return Ok(None) };
        let names: Vec<_> = names.split(',').map(|name| name.trim().to_owned()).collect();
        let is_name = |name: &String| {
            let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
            !name.is_empty() && name.bytes().all(is_allowed)
        };
        anyhow::ensure!(
            names.iter().all(is_name),
            "CONCLAVE_STATEFUL_SETS must be names of StatefulSets, separated by commas"
        );
        let (host, port) = variable("KUBERNETES_SERVICE_HOST")
            .zip(variable("KUBERNETES_SERVICE_PORT_HTTPS"))
            .context("CONCLAVE_STATEFUL_SETS is set, but the node is not in a Kubernetes pod")?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let account = variable("CONCLAVE_KUBERNETES_SERVICE_ACCOUNT_DIR");
        Ok(Some(Self {
            names,
            url: format!("https://{host}:{port}"),
            account: account.as_deref().unwrap_or(ACCOUNT_DIRECTORY).into(),
            network: Outbound::new(ports.clone(), AddressRule::default()),
        }))
    }

    /// Fails with `PermissionDenied` if the service account or its role is missing.
    pub(super) async fn sizes(&self) -> Result<Sizes, Error> {
        let mut sizes = Sizes::default();
        for name in &self.names {
            if let Some(size) = self.size(name).await? {
                sizes.0.insert(name.clone(), size);
            }
        }
        Ok(sizes)
    }

    async fn size(&self, name: &str) -> Result<Option<u64>, Error> {
        let (url, namespace) = (&self.url, self.account_file("namespace")?);
        let path = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}/scale");
        let request = http::Request::get(format!("{url}{path}"))
            .header(AUTHORIZATION, format!("Bearer {}", self.account_file("token")?))
            .body(Bytes::new())
            .map_err(|_| Error::invalid("the service account's token or namespace is invalid"))?;
        let tls = TlsOptions { ca_pem: self.account_file("ca.crt")?, ..TlsOptions::default() };
        // A response counts against the memory limit until its network is dropped.
        let network = self.network.for_namespace("");
        let response = network.as_deref().unwrap_or(&self.network).http(request, &tls).await?;
        let scale: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let code = match response.status() {
            // Kubernetes omits a size of zero.
            StatusCode::OK if scale["kind"] == "Scale" => {
                return Ok(Some(scale["spec"]["replicas"].as_u64().unwrap_or(0)));
            }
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

impl Sizes {
    /// The ordinal of the pod with this name, and the size of its StatefulSet.
    pub(super) fn position(&self, name: &str) -> Option<(u64, u64)> {
        let (set, ordinal) = name.rsplit_once('-')?;
        Some((ordinal.parse().ok()?, *self.0.get(set)?))
    }

    /// Whether the member's pod has been scaled away. Scaling the voters to zero only stops them.
    pub(super) fn is_surplus(&self, member: &v1::Member) -> bool {
        let position = self.position(&member.name);
        position
            .is_some_and(|(ordinal, size)| ordinal >= size && (size > 0 || !member.voter_wanted))
    }
}

const ACCOUNT_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pods_beyond_their_sets_size_are_surplus_and_zero_voters_means_stopped() {
        for (name, voter_wanted, voters, expected) in [
            ("conclave-2", true, 3, false),
            ("conclave-3", true, 3, true),
            ("conclave-10", true, 3, true),
            ("conclave-0", true, 0, false),
            ("conclave-replica-0", false, 3, true),
            ("other-7", true, 3, false),
            ("conclave-vm", true, 3, false),
        ] {
            let sizes = Sizes([("conclave".into(), voters), ("conclave-replica".into(), 0)].into());
            let member = v1::Member { name: name.into(), voter_wanted, ..Default::default() };
            assert_eq!(sizes.is_surplus(&member), expected, "{name} of {voters}");
        }
    }
}
