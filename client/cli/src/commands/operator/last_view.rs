//! What the status commands show without a quorum: one node's last view of the members.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::autopilot::label;
use crate::commands::monitor::sleep;
use crate::{Context, Format, Output, exit, output};

/// Adds a warning if the first configured node reaches too few voters, because it still names its
/// last leader.
pub(crate) async fn warn_without_quorum(context: &Context, output: Output) -> Output {
    let members = tokio::select! {
        members = fetch(context) => members.unwrap_or_default(),
        () = sleep(WARNING_WAIT_MAX) => return output,
    };
    let (reachable, voters) = count_voters(&members);
    if members.is_empty() || reachable > voters / 2 {
        return output;
    }
    output.with_notes(&format!(
        "WARNING! No quorum: {} reaches {reachable} of {voters} voters, so its view may be out of \
         date.\n",
        own_name(&members),
    ))
}

/// Completes once the node has no quorum, so that the command need not use up its retries.
pub(super) async fn wait(context: &Context, format: Format) -> Output {
    loop {
        sleep(INTERVAL).await;
        if let Some(view) = read(context, format).await {
            return view;
        }
    }
}

/// The view of the first configured node, if that has no quorum. The exit code is that of an error,
/// so that no script takes the view for the current membership.
pub(super) async fn read(context: &Context, format: Format) -> Option<Output> {
    let members = fetch(context).await?;
    let output = match format {
        Format::Table => Output::new(table(&members)),
        format => Output::document(format, &json!({"stale": true, "members": members})),
    };
    Some(output.with_code(exit::SERVER_ERROR))
}

async fn fetch(context: &Context) -> Option<Vec<Value>> {
    let api = context.plain_api().await.ok()?.with_client(context.http_client().await.ok()?);
    let leader = api.read("sys/leader", &BTreeMap::new()).await.ok()??;
    leader.data["last_view"].as_array().cloned()
}

fn table(members: &[Value]) -> String {
    let row = |member: &Value| {
        vec![
            member["node_id"].to_string(),
            output::plain(&member["name"]),
            if member["voter"] == true { "voter" } else { "non-voter" }.to_owned(),
            if member["reachable"] == true { "reachable" } else { "no answer" }.to_owned(),
            output::plain(&member["api_addr"]),
            label(&member["region"]),
        ]
    };
    let header = ["ID", "Name", "Role", "Health", "API Address", "Region"];
    let (reachable, voters) = count_voters(members);
    // A node may reach every voter although no leader reaches it.
    let problem = match reachable > voters / 2 {
        true => "This node is not in sync with a leader; `conclave status` shows the reason.\n",
        false => "No quorum. ",
    };
    format!(
        "{problem}This is the last view of {}, and may be out of date.\n\n{}\n\
         Voters reachable: {reachable} of {voters}. A quorum needs {}.\n",
        own_name(members),
        output::table(&header, &Vec::from_iter(members.iter().map(row))),
        voters / 2 + 1,
    )
}

fn own_name(members: &[Value]) -> &str {
    let own = members.iter().find(|member| member["is_self"] == true);
    own.and_then(|member| member["name"].as_str()).unwrap_or("this node")
}

/// The numbers of reachable voters and of all voters.
fn count_voters(members: &[Value]) -> (usize, usize) {
    let voters = members.iter().filter(|member| member["voter"] == true);
    (voters.clone().filter(|member| member["reachable"] == true).count(), voters.count())
}

/// The first node may be down although another has served the command.
const WARNING_WAIT_MAX: Duration = Duration::from_secs(1);
/// Long enough for an election, or for the request to reach another node.
const INTERVAL: Duration = Duration::from_secs(4);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_reports_no_quorum_only_if_it_lacks_one() {
        for reachable in 0..=4 {
            let members =
                [0, 1, 2, 3].map(|id| json!({"voter": true, "reachable": id < reachable}));
            let text = table(&members);
            assert_eq!(text.contains("No quorum"), reachable < 3, "{text}");
            assert_eq!(text.contains("not in sync"), reachable >= 3, "{text}");
        }
    }
}
