//! The gRPC calls that `conclaved dev` makes to its nodes.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use conclave_proto::v1;
use conclave_proto::v1::logical_client::LogicalClient;
use conclave_proto::v1::operator_client::OperatorClient;
use hyper_util::rt::TokioIo;
use ring::digest::{SHA256, digest};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::json;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::layout::{Layout, NodeLayout};

/// A client that connects on first use. With TLS, it trusts only the development CA.
pub(crate) fn operator_of(
    layout: &Layout,
    node: &NodeLayout,
) -> anyhow::Result<OperatorClient<Channel>> {
    Ok(OperatorClient::new(channel_to(layout, node)?))
}

/// Whether the node passes its health check.
pub(crate) async fn is_ready(layout: &Layout, node: &NodeLayout) -> anyhow::Result<bool> {
    let mut client = HealthClient::new(channel_to(layout, node)?);
    let response = client.check(HealthCheckRequest::default()).await;
    Ok(response.is_ok_and(|response| response.get_ref().status() == ServingStatus::Serving))
}

/// Mounts KV at `secret/`.
pub(crate) async fn mount_secret(
    layout: &Layout,
    node: &NodeLayout,
    root_token: &str,
    version: &str,
) -> anyhow::Result<()> {
    let body = json!({
        "type": "kv",
        "description": "key/value secret storage",
        "options": { "version": version },
    });
    write(layout, node, root_token, "sys/mounts/secret", &body).await.context("enabling secret/")
}

/// Replaces the initial root token with one whose value is `chosen`.
pub(crate) async fn replace_root_token(
    layout: &Layout,
    node: &NodeLayout,
    first: &str,
    chosen: &str,
) -> anyhow::Result<()> {
    let body =
        json!({"id": chosen, "policies": ["root"], "no_parent": true, "display_name": "root"});
    write(layout, node, first, "auth/token/create", &body)
        .await
        .context("creating the token for --root-token")?;
    let ended = write(layout, node, first, "auth/token/revoke-self", &json!({})).await;
    ended.context("revoking the first root token")
}

/// Registers a program under its file name. The leader detects its type.
pub(crate) async fn register_plugin(
    layout: &Layout,
    token: &str,
    file: &Path,
) -> anyhow::Result<()> {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let sha256 = hex::encode(digest(&SHA256, &std::fs::read(file)?));
    let body = json!({"command": name, "sha256": sha256});
    write(layout, &layout.nodes[0], token, &format!("sys/plugins/catalog/{name}"), &body).await
}

async fn write(
    layout: &Layout,
    node: &NodeLayout,
    token: &str,
    path: &str,
    body: &serde_json::Value,
) -> anyhow::Result<()> {
    let mut request = tonic::Request::new(v1::LogicalRequest {
        operation: v1::Operation::Write.into(),
        path: path.to_owned(),
        body: body.to_string().into(),
        ..v1::LogicalRequest::default()
    });
    let bearer = format!("Bearer {token}");
    let bearer = bearer.parse().context("the root token is not a valid header value")?;
    request.metadata_mut().insert("authorization", bearer);
    let response = LogicalClient::new(channel_to(layout, node)?).call(request).await;
    // Show only the message of the gRPC status, without its code and metadata.
    response.map(drop).map_err(|status| anyhow::anyhow!("{}", status.message()))
}

fn channel_to(layout: &Layout, node: &NodeLayout) -> anyhow::Result<Channel> {
    let address = node.api;
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    let Some(ca_file) = &layout.ca_file else { return Ok(endpoint.connect_lazy()) };
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca_file).context("the development CA")?)?;
    let mut config = rustls::ClientConfig::builder_with_provider(conclave_tls::provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let connector = TlsConnector::from(Arc::new(config));
    let connect = tower::service_fn(move |_: Uri| {
        let connector = connector.clone();
        async move {
            let stream = TcpStream::connect(address).await?;
            let name = ServerName::from(address.ip());
            Ok::<_, std::io::Error>(TokioIo::new(connector.connect(name, stream).await?))
        }
    });
    Ok(endpoint.connect_with_connector_lazy(connect))
}

/// The node's status, or `None` if it is unreachable.
pub(crate) async fn status(client: &mut OperatorClient<Channel>) -> Option<v1::NodeStatusResponse> {
    client.status(v1::NodeStatusRequest {}).await.ok().map(tonic::Response::into_inner)
}
