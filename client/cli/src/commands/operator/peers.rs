//! `operator raft list-peers` in the layout of Vault's CLI, which scripts parse.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Context, Failure};
use crate::answer::Answer;
use crate::commands::read::nothing_at;
use crate::output::{self, Format, Output};

pub(super) async fn list(context: &Context) -> Result<Output, Failure> {
    let format = context.format()?;
    let answer = context.api().await?.read(CONFIGURATION, &BTreeMap::new()).await?;
    let answer = answer.ok_or_else(|| nothing_at(CONFIGURATION))?;
    Ok(render(&answer, format))
}

fn render(answer: &Answer, format: Format) -> Output {
    if !format.is_table() {
        return Output::document(format, &answer.envelope());
    }
    let servers = answer.data["config"]["servers"].as_array().map(Vec::as_slice);
    let rows: Vec<_> = servers.unwrap_or_default().iter().map(row).collect();
    Output::good(output::table(&["Node", "Address", "State", "Voter"], &rows))
}

fn row(server: &Value) -> Vec<String> {
    let state = if server["leader"] == true { "leader" } else { "follower" };
    let of = |name: &str| output::plain(&server[name]);
    vec![of("node_id"), of("address"), state.to_owned(), of("voter")]
}

const CONFIGURATION: &str = "sys/storage/raft/configuration";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn scripts_find_the_members_where_they_look() {
        let server = |name: &str, leader: bool| json!({"node_id": name, "address": "127.0.0.1:8201", "leader": leader, "voter": true});
        let servers = [server("n1", true), server("n2", false)];
        let data = json!({"config": {"index": 4, "servers": servers}});
        let answer = Answer { data, ..Answer::default() };
        crate::golden::check("output/peers-vault.txt", &render(&answer, Format::Table).text);
        let told: Value = serde_json::from_str(&render(&answer, Format::Json).text).expect("JSON");
        assert_eq!(told["data"]["config"]["servers"][1]["node_id"], "n2");
    }
}
