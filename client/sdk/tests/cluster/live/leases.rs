//! Database credentials, also when a response is lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_sdk::{Client, ConnectOptions, Error, TokenSource};
use conclave_testkit::Postgres;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::live::{approle, connect, database_example, soon, start};

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_lost_response_never_issues_a_second_credential() -> Result<(), Error> {
    let ((cluster, direct), postgres) = (start().await, Postgres::shared());
    cluster.mount_database(&postgres, "1h");
    let (client, lose_next) = lossy_client(&cluster.api().address).await;
    let leases = async || direct.list("sys/leases/lookup/database/creds/app").await.unwrap().len();

    client.kv("secret").put("a", json!({"password": "x"}), None).await?;
    lose_next.store(true, Ordering::SeqCst);
    assert!(client.read("secret/data/a").await?.is_some());

    assert!(!lose_next.swap(true, Ordering::SeqCst));
    assert!(matches!(client.read("database/creds/app").await, Err(Error::OutcomeUnknown { .. })));
    assert_eq!(leases().await, 1);

    lose_next.store(true, Ordering::SeqCst);
    let account = client.database("database").credentials("app").await?;
    assert!(!lose_next.load(Ordering::SeqCst));
    assert_eq!(leases().await, 2);

    let log_in =
        || postgres.query_as(&account.data.username, account.data.password.expose(), "SELECT 1");
    let increment = Duration::from_secs(7200);
    assert!(direct.renew_lease(&account.lease_id, increment).await? > increment / 2);
    assert!(log_in().is_ok());
    direct.revoke_lease(&account.lease_id).await?;
    assert!(log_in().is_err());

    postgres.query("CREATE ROLE batch LOGIN").unwrap();
    let role = json!({"db_name": "main", "username": "batch", "rotation_period": "1h"});
    direct.write("database/static-roles/batch", &role).await?;
    let database = direct.database("database");
    let old = database.static_credentials("batch").await?.password;
    database.rotate("batch").await?;
    assert_ne!(database.static_credentials("batch").await?.password.expose(), old.expose());

    // The example replaces an account that reaches its maximum TTL.
    direct.write("database/roles/app", &json!({"default_ttl": 5, "max_ttl": 5})).await?;
    let (sender, mut names) = tokio::sync::mpsc::unbounded_channel();
    let source = TokenSource::start(&direct, approle(&cluster));
    tokio::spawn(database_example::run(source, move |account| {
        _ = sender.send(account.username.clone())
    }));
    assert_ne!(soon(names.recv()).await.unwrap(), soon(names.recv()).await.unwrap());
    Ok(())
}

/// A client behind a relay. Setting the flag drops the next response that contains a password.
async fn lossy_client(node: &str) -> (Client, Arc<AtomicBool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = format!("http://{}", listener.local_addr().expect("an address"));
    let (node, flag) = (node.replace("http://", ""), Arc::new(AtomicBool::new(false)));
    let lose_next = flag.clone();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, node.clone(), lose_next.clone()));
        }
    });
    (connect(&address, ConnectOptions::default().with_http1_only()).await, flag)
}

async fn relay(client: TcpStream, node: String, lose_next: Arc<AtomicBool>) -> std::io::Result<()> {
    let (mut requests, mut to_client) = client.into_split();
    let (mut responses, mut to_node) = TcpStream::connect(node).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_node).await });
    loop {
        let mut bytes = Vec::with_capacity(1 << 16);
        responses.read_buf(&mut bytes).await?;
        let has_password = String::from_utf8_lossy(&bytes).contains("password");
        if bytes.is_empty() || (has_password && lose_next.swap(false, Ordering::SeqCst)) {
            return Ok(());
        }
        to_client.write_all(&bytes).await?;
    }
}
