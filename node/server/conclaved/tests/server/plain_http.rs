//! A cluster without TLS on loopback, used over HTTP and gRPC.

use std::process::Command;

use anyhow::Context;
use conclave_sdk::{Client, Config};
use conclave_testkit::{Api, Cluster};
use serde_json::{Value, json};

use crate::nodes::CONCLAVED;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_tls_serves_http_and_grpc_on_loopback() -> anyhow::Result<()> {
    let base = tempfile::tempdir()?;
    let cluster = Cluster::launch(Command::new(CONCLAVED), &["--plain-http"], base.path())?;
    assert!(cluster.ready.get("ca_file").is_none(), "there is no CA");
    let urls = Vec::from_iter(cluster.nodes.iter().map(|node| node.api.address.as_str()));
    assert_eq!(urls.len(), 3);
    for api in cluster.nodes.iter().map(|node| &node.api) {
        assert!(api.address.starts_with("http://"), "{}", api.address);
        let (status, health) = request(&api.with_token(""), "GET", "sys/health", Value::Null);
        assert!([200, 429].contains(&status) && health["sealed"] == false, "{status} {health}");
        // A follower forwards a write to the leader, over TLS between the nodes.
        let secret = json!({"data": {"at": api.authority()}});
        let (status, response) = request(api, "POST", "secret/data/http", secret);
        assert_eq!(status, 200, "{response}");
        let (_, leader) = request(&api.with_token(""), "GET", "sys/leader", Value::Null);
        assert!(urls.iter().any(|url| leader["leader_address"] == *url), "{leader}");
    }
    let client = Client::connect(Config::new(urls).with_token(cluster.root_token())).await?;
    let kv = client.kv("secret");
    let last = kv.get("http", None).await?.context("it was written over HTTP")?;
    assert_eq!(last.version, 3);
    let written = kv.put("grpc", json!({"over": "gRPC"}), None).await?;
    assert_eq!(written.version, 1);
    Ok(())
}

/// No response may demand TLS.
fn request(api: &Api, method: &str, path: &str, body: Value) -> (u16, Value) {
    let response = api.send(method, path, &body).unwrap();
    assert_eq!(response.header("strict-transport-security"), None);
    (response.status, response.json())
}
