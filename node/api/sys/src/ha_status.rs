//! `sys/ha-status`: the members in Vault's format.

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::Serialize;
use serde_json::json;

use crate::routes::Ask;
use crate::{Error, Response};

pub(super) fn ha_status<'a>(ask: &'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>> {
    async {
        let list = ask.core.operator.members().await?;
        let nodes = list.members.iter().map(|member| Node {
            hostname: &member.name,
            api_address: &member.api_addr,
            cluster_address: &member.cluster_addr,
            active_node: member.leader,
            last_echo: None,
        });
        Response::json(&json!({"nodes": nodes.collect::<Vec<_>>()}))
    }
    .boxed()
}

#[derive(Serialize)]
struct Node<'a> {
    hostname: &'a str,
    api_address: &'a str,
    cluster_address: &'a str,
    active_node: bool,
    /// Nodes are not asked for their time.
    last_echo: Option<&'a str>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Bench;

    #[test]
    fn members_are_shown_as_other_clients_know_them() {
        let bench = Bench::new();
        let nodes = bench.read("sys/ha-status").unwrap();
        let expected = json!({
            "hostname": "node-1",
            "api_address": "https://127.0.0.1:8200",
            "cluster_address": "127.0.0.1:8201",
            "active_node": true,
            "last_echo": null,
        });
        assert_eq!(nodes["nodes"][0], expected);
    }
}
