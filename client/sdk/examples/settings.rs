//! Writes a secret and reads it back as a typed value.
//!
//! Set `CONCLAVE_ADDR` and `CONCLAVE_TOKEN`, then `cargo run -p conclave-sdk --example settings`.

use conclave_sdk::{Client, Error, SecretString};
use serde_json::json;

#[derive(serde::Deserialize)]
struct Smtp {
    host: String,
    password: SecretString,
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    run(&Client::from_env().await?).await
}

pub(crate) async fn run(client: &Client) -> Result<(), Error> {
    let data = json!({"host": "mail.example.com", "password": "s3cr3t"});
    client.kv("secret").put("example/smtp", data, None).await?;

    if let Some(Smtp { host, password }) = client.get("secret/example/smtp").await? {
        println!("the password for {host} has {} bytes", password.expose().len());
    }
    client.close().await
}
