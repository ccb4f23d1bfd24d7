//! `sys/ha-status`: the members in Vault's format.

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Response};
use serde::Serialize;
use serde_json::json;

pub(crate) async fn ha_status(cx: &mut Context<'_>) -> Result<Response, Error> {
    let list = cx.kernel.operator.members().await?;
    let nodes = list.members.iter().map(|member| Node {
        hostname: &member.name,
        api_address: &member.api_addr,
        cluster_address: &member.cluster_addr,
        active_node: member.leader,
        last_echo: None,
    });
    Response::json(&json!({"nodes": nodes.collect::<Vec<_>>()}))
}

#[derive(Serialize)]
struct Node<'a> {
    hostname: &'a str,
    api_address: &'a str,
    cluster_address: &'a str,
    active_node: bool,
    /// Always `null`: nodes are not queried for their time.
    last_echo: Option<&'a str>,
}
