//! Requests that are pending while their node is stopped.

use std::time::Duration;

use conclave_sdk::{Client, Config, Error, ReadPreference};
use conclave_testkit::{Cluster, Signal};
use serde_json::json;

use crate::live::{PATIENCE, soon};

#[tokio::test]
async fn reads_fail_over_while_a_write_without_a_request_id_waits() -> Result<(), Error> {
    let cluster = Cluster::start(3);
    let leader = &cluster.nodes[cluster.leader()];
    let mut config = Config::new([&leader.api.address]).with_token(Cluster::TOKEN);
    (config.request_ids, config.read_preference) = (false, ReadPreference::Leader);
    // No timeout expires, so only the detection of the stall can move the reads.
    (config.timeouts.attempt, config.timeouts.request) = (PATIENCE * 2, PATIENCE * 2);
    let client = Client::connect(config.clone()).await?;
    (config.timeouts.attempt, config.discover) = (Duration::from_secs(2), false);
    let hasty = Client::connect(config).await?;
    let kv = client.kv("secret");
    kv.put("a", json!({"k": "v"}), None).await?;
    hasty.kv("secret").get("a", None).await?;

    leader.signal(Signal::STOP).unwrap();
    let reads = async {
        let reads = tokio::try_join!(kv.get("a", None), client.read("secret/data/a"));
        leader.signal(Signal::CONT).unwrap();
        reads
    };
    // This path commits nothing, so the change of leader cannot make its outcome unknown.
    let (path, body) = ("sys/tools/random", json!({}));
    let all =
        async { tokio::try_join!(client.write(path, &body), hasty.write(path, &body), reads) };
    let (_, _, (typed, untyped)) = soon(Box::pin(all)).await?;
    assert!(typed.is_some() && untyped.is_some());
    Ok(())
}
