//! The largest value that a client may store, over HTTP and gRPC.

use anyhow::{Context, ensure};
use conclave_proto::ErrorCode;
use serde_json::{Value, json};

use crate::grpc::{committed_index, connect, mount_secret, new_cluster, settled_index};

/// The size limit of one value.
const VALUE_BYTES: usize = 1 << 20;
/// The room left in the stored record, after the value, the JSON around it and 4 bytes of framing.
const SPARE_BYTES: usize =
    conclave_barrier::VALUE_BYTES_MAX - VALUE_BYTES - r#"{"value":"","beside":""}"#.len() - 4;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_value_round_trips_and_a_larger_one_is_not_proposed() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (node, token) = new_cluster(directory.path(), &json!({})).await?;
    let client = connect(&node.api, &token).await?;
    mount_secret(&client).await?;
    let (kv, longest) = (client.kv("secret"), data(VALUE_BYTES, SPARE_BYTES));

    kv.put("grpc", &longest, None).await?;
    let http = node.api.with_token(&token);
    let put = |data: &Value| http.request("PUT", "secret/data/http", json!({"data": data}));
    let (status, response) = put(&longest);
    ensure!(status == 200, "{status} {response}");
    for name in ["grpc", "http"] {
        let secret = kv.get(name, None).await?.context("it was written")?;
        ensure!(secret.value()? == longest, "gRPC returns other data for {name}");
        let (status, response) = http.request("GET", &format!("secret/data/{name}"), Value::Null);
        ensure!(status == 200 && response["data"]["data"] == longest, "HTTP {status} of {name}");
    }

    // The SDK's session is open already, so a refused write has no other reason to commit an entry.
    let before = settled_index(&client).await?;
    for (value, beside) in [(VALUE_BYTES + 1, 0), (VALUE_BYTES, SPARE_BYTES + 1), (3 << 20, 0)] {
        let longer = data(value, beside);
        let refused = kv.put("grpc", &longer, None).await.err().context("it is too long")?;
        ensure!(refused.code() == Some(ErrorCode::TooLarge), "{refused}");
        let (status, response) = put(&longer);
        ensure!(status == 413, "{status} {response}");
    }
    ensure!(committed_index(&client).await? == before, "something was proposed");
    Ok(())
}

fn data(value_bytes: usize, beside_bytes: usize) -> Value {
    json!({"value": "x".repeat(value_bytes), "beside": "y".repeat(beside_bytes)})
}
