//! The SDK and its examples against a real node. Build `conclaved` first.

mod changes;
#[path = "../../../examples/database.rs"]
#[expect(dead_code, reason = "its main function reads the environment")]
mod database_example;
mod grpc;
mod leases;
mod login;
#[path = "../../../examples/settings.rs"]
#[expect(dead_code, reason = "its main function reads the environment")]
mod settings_example;
mod stalls;

use std::time::Duration;

use conclave_sdk::{Client, Config, ConnectOptions, Error, Login};
use conclave_testkit::Cluster;
use serde_json::{Value, json};

async fn connect(address: &str, options: ConnectOptions) -> Client {
    let mut config = Config::new([address]).with_token(Cluster::TOKEN);
    (config.timeouts.attempt, config.timeouts.request) = (PATIENCE, PATIENCE);
    Client::connect_with(config, options).await.expect("a valid configuration")
}

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start(1);
    let client = connect(&cluster.api().address, ConnectOptions::default()).await;
    (cluster, client)
}

/// Creates the role `app`, whose role ID is `app` too.
fn approle(cluster: &Cluster) -> Login {
    let api = cluster.api();
    api.post("sys/policies/acl/app", json!({"policy": r#"path "database/*" { policy = "read" }"#}));
    api.post("sys/auth/approle", json!({"type": "approle"}));
    api.post("auth/approle/role/app", json!({"token_policies": "app", "role_id": "app"}));
    api.post("auth/approle/role/app/custom-secret-id", json!({"secret_id": "secret"}));
    Login::approle("app", "secret").expect("valid settings")
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.expect("it ends in time")
}

#[tokio::test]
async fn shorthands_work_over_both_transports() -> Result<(), Error> {
    let (cluster, grpc) = start().await;
    let http = connect(&cluster.api().address, ConnectOptions::default().with_http1_only()).await;
    grpc.write("sys/mounts/old/kv", &json!({"type": "kv"})).await?;
    for client in [grpc, http] {
        settings_example::run(&client).await?;
        client.write("old/kv/smtp", &json!({"password": "s3cr3t"})).await?;
        for path in ["secret/example/smtp", "secret/data/example/smtp", "old/kv/smtp"] {
            assert_eq!(client.get::<Value>(path).await?.unwrap()["password"], "s3cr3t");
        }
        assert_eq!(client.list("secret/metadata").await?, ["example/"]);
        for path in ["secret/data/example/smtp", "old/kv/smtp"] {
            client.delete(path).await?;
            assert_eq!(client.get::<Value>(path).await?, None);
        }
        assert!(client.list("old/kv").await?.is_empty());
        assert!(client.read("unmounted/a").await.is_err());
    }
    Ok(())
}

#[tokio::test]
async fn transit_calls_take_and_return_bytes() -> Result<(), Error> {
    let (_cluster, client) = start().await;
    client.write("sys/mounts/transit", &json!({"type": "transit"})).await?;
    client.write("transit/keys/data", &json!({"derived": true})).await?;
    client.write("transit/keys/release", &json!({"type": "ed25519"})).await?;
    let transit = client.transit("transit");
    let tenant = transit.clone().with_context(b"tenant");
    for plaintext in [&b"\0\xff"[..], b""] {
        let ciphertext = tenant.rewrap("data", &tenant.encrypt("data", plaintext).await?).await?;
        assert_eq!(tenant.decrypt("data", &ciphertext).await?.expose(), plaintext);
        assert!(transit.decrypt("data", &ciphertext).await.is_err());
    }
    let signature = transit.sign("release", b"v1").await?;
    assert!(transit.verify("release", b"v1", &signature).await?);
    assert!(!transit.verify("release", b"v2", &signature).await?);
    Ok(())
}

const PATIENCE: Duration = Duration::from_secs(120);
