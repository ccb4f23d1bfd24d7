//! What a caller without a token can make a node dial, and learns of it (decision 0028).

use std::net::TcpListener;
use std::path::Path;

use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use crate::plain::Process;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_configured_peers_dials_nothing_that_a_request_names() -> anyhow::Result<()> {
    let base = tempfile::tempdir()?;
    let secret_file = base.path().join("join.secret");
    std::fs::write(&secret_file, "5a".repeat(32))?;
    let bait = TcpListener::bind("127.0.0.1:0")?;
    bait.set_nonblocking(true)?;
    for (name, mut extra) in
        [("by-seal", json!({})), ("by-secret", json!({"join_secret_file": secret_file}))]
    {
        extra["storage"] = storage(name, CLOSED);
        let node = start(base.path(), name, &extra).await?;
        for body in ways_to_name(bait.local_addr()?.port()) {
            let (status, answer) = join(&node, &body).await?;
            assert_eq!(status, 400, "{name}, {body}: {answer}");
            assert!(bait.accept().is_err(), "{name} dialled for {body}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_good_at_the_configured_peers() -> anyhow::Result<()> {
    let base = tempfile::tempdir()?;
    let first = start(base.path(), "node-1", &json!({})).await?;
    let split = r#"{"secret_shares":1,"secret_threshold":1}"#;
    let made: Value = serde_json::from_str(&first.ask("POST", "sys/init", "", split).await?.1)?;
    first.wait("sys/leader", |said| said["is_self"] == true).await?;
    let head = format!("x-vault-token: {}\r\n", made["root_token"].as_str().context("a token")?);
    let (_, granted) = first.ask("POST", "sys/storage/raft/join-token", &head, "{}").await?;
    let granted: Value = serde_json::from_str(&granted)?;
    let text = granted["data"]["token"].as_str().context("a join token")?;

    let extra = json!({"storage": storage("node-2", &first.cluster)});
    let second = start(base.path(), "node-2", &extra).await?;
    let body = json!({"join_token": text, "leader_cluster_addr": CLOSED});
    let (status, answer) = join(&second, &body).await?;
    assert_eq!(status, 200, "{answer}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_peers_says_the_same_of_open_and_closed_ports() -> anyhow::Result<()> {
    let base = tempfile::tempdir()?;
    let node = start(base.path(), "node-1", &json!({})).await?;
    let open = node.api.rsplit_once(':').context("a port")?.1.parse()?;
    for (at_open, at_closed) in ways_to_name(open).into_iter().zip(ways_to_name(2)) {
        let said = join(&node, &at_open).await?;
        assert!(said.1.contains("no member admitted this node"), "{said:?}");
        assert_eq!(said, join(&node, &at_closed).await?);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_peers_joins_where_it_is_told_by_its_own_secret() -> anyhow::Result<()> {
    let files = tempfile::tempdir()?;
    let file = files.path().join("random");
    std::fs::write(&file, "5a".repeat(32))?;
    let by_seal = json!({"seal": {"static": {"key_file": file}}});
    let by_secret = json!({"seal": by_seal["seal"], "join_secret_file": file});
    for extra in [by_seal, by_secret] {
        let base = tempfile::tempdir()?;
        let first = start(base.path(), "node-1", &extra).await?;
        let (status, answer) = first.ask("POST", "sys/init", "", "{}").await?;
        assert_eq!(status, 200, "{answer}");
        first.wait("sys/leader", |said| said["is_self"] == true).await?;
        let second = start(base.path(), "node-2", &extra).await?;
        let (status, answer) =
            join(&second, &json!({"leader_cluster_addr": first.cluster})).await?;
        assert_eq!(status, 200, "{answer}");
        second.wait("sys/seal-status", |said| said["sealed"] == false).await?;
    }
    Ok(())
}

async fn start(base: &Path, name: &str, extra: &Value) -> anyhow::Result<Process> {
    let node = Process::start(base, name, extra, &[])?;
    node.wait("sys/seal-status", |_| true).await?;
    Ok(node)
}

async fn join(node: &Process, body: &Value) -> anyhow::Result<(u16, String)> {
    node.ask("POST", "sys/storage/raft/join", "", &body.to_string()).await
}

fn storage(name: &str, peer: &str) -> Value {
    let peers = json!([{"leader_cluster_addr": peer}]);
    json!({"raft": {"path": "data", "node_id": name, "retry_join": peers}})
}

/// Every body that names this port as a member's peer listener.
fn ways_to_name(port: u16) -> [Value; 4] {
    let address = format!("127.0.0.1:{port}");
    let forged = |address: &str| {
        let fields = json!({"v": 1, "id": "01", "secret": "ab".repeat(32), "addrs": [address]});
        URL_SAFE_NO_PAD.encode(fields.to_string())
    };
    [
        json!({"leader_cluster_addr": address}),
        json!({"leader_api_addr": format!("https://127.0.0.1:{}", port - 1)}),
        json!({"join_token": forged(&address)}),
        json!({"join_token": forged(CLOSED), "leader_cluster_addr": address}),
    ]
}

/// Where nothing listens.
const CLOSED: &str = "127.0.0.1:1";
