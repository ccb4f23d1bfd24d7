//! `operator raft list-peers` and `operator members` in the layouts of Vault's CLI.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{Context, Failure, Format, Output, Response, output};

pub(super) async fn list(context: &Context) -> Result<Output, Failure> {
    let format = context.format()?;
    let response = context.api().await?.read(CONFIGURATION, &BTreeMap::new()).await;
    let response =
        response.map_err(|failure| failure.during("reading the raft cluster configuration"))?;
    let response = response.ok_or_else(|| Failure::no_value(CONFIGURATION))?;
    Ok(render(&response, format))
}

pub(super) async fn list_nodes(context: &Context) -> Result<Output, Failure> {
    let format = context.format()?;
    let response = context.api().await?.read(HA_STATUS, &BTreeMap::new()).await?;
    let response = response.ok_or_else(|| Failure::no_value(HA_STATUS))?;
    let nodes = &response.data["nodes"];
    if !format.is_table() {
        return Ok(Output::document(format, &serde_json::json!({"Nodes": nodes})));
    }
    let cell = |value: &Value| if value.is_null() { "n/a".into() } else { output::plain(value) };
    let row = |node: &Value| NODE_COLUMNS.map(|(_, field)| cell(&node[field])).to_vec();
    let rows = Vec::from_iter(nodes.as_array().into_iter().flatten().map(row));
    Ok(Output::new(output::table(&NODE_COLUMNS.map(|(title, _)| title), &rows)))
}

fn render(response: &Response, format: Format) -> Output {
    if !format.is_table() {
        return Output::document(format, &response.envelope());
    }
    let servers = response.data["config"]["servers"].as_array().map(Vec::as_slice);
    let rows: Vec<_> = servers.unwrap_or_default().iter().map(row).collect();
    Output::new(output::table(&["Node", "Address", "State", "Voter"], &rows))
}

fn row(server: &Value) -> Vec<String> {
    let state = if server["leader"] == true { "leader" } else { "follower" };
    let of = |name: &str| output::plain(&server[name]);
    vec![of("node_id"), of("address"), state.to_owned(), of("voter")]
}

const NODE_COLUMNS: [(&str, &str); 8] = [
    ("Host Name", "hostname"),
    ("API Address", "api_address"),
    ("Cluster Address", "cluster_address"),
    ("Active Node", "active_node"),
    ("Version", "version"),
    ("Upgrade Version", "upgrade_version"),
    ("Redundancy Zone", "redundancy_zone"),
    ("Last Echo", "last_echo"),
];
const HA_STATUS: &str = "sys/ha-status";
const CONFIGURATION: &str = "sys/storage/raft/configuration";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::golden;

    #[test]
    fn peers_have_the_layout_of_vaults_cli() {
        let server = |name: &str, leader: bool| json!({"node_id": name, "address": "127.0.0.1:8201", "leader": leader, "voter": true});
        let servers = [server("n1", true), server("n2", false)];
        let data = json!({"config": {"index": 4, "servers": servers}});
        let response = Response { data, ..Response::default() };
        golden("output/peers-vault.txt", &render(&response, Format::Table).text);
        let document: Value =
            serde_json::from_str(&render(&response, Format::Json).text).expect("JSON");
        assert_eq!(document["data"]["config"]["servers"][1]["node_id"], "n2");
    }
}
