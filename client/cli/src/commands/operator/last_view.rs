//! What the status commands show without a quorum: one node's last view of the members.

use std::time::Duration;

use conclave_routes::status::{KnownMember, LEADER};
use serde_json::json;

use super::autopilot::label;
use crate::commands::monitor::sleep;
use crate::{Context, Format, Output, exit, output};

/// Adds the diagnosis of the first configured node, if that is out of sync with a leader.
pub(crate) async fn warn_if_out_of_sync(context: &Context, output: Output) -> Output {
    tokio::select! {
        members = fetch(context) => match members {
            Some(members) => output.with_notes(&format!("WARNING! {}\n", diagnosis(&members))),
            None => output,
        },
        () = sleep(WARNING_WAIT_MAX) => output,
    }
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

async fn fetch(context: &Context) -> Option<Vec<KnownMember>> {
    let api = context.plain_api().await.ok()?.with_client(context.http_client().await.ok()?);
    api.find(&LEADER.call(&[], &())).await.ok()??.data.last_view
}

fn table(members: &[KnownMember]) -> String {
    let row = |member: &KnownMember| {
        vec![
            member.node_id.to_string(),
            member.name.clone(),
            if member.voter { "voter" } else { "non-voter" }.to_owned(),
            if member.reachable { "reachable" } else { "no answer" }.to_owned(),
            member.api_addr.clone(),
            label(Some(&member.region)),
        ]
    };
    let header = ["ID", "Name", "Role", "Health", "API Address", "Region"];
    format!(
        "{}\nThis is the last view of {}, and may be out of date.\n\n{}",
        diagnosis(members),
        own(members).map_or("this node", |member| &member.name),
        output::table(&header, &Vec::from_iter(members.iter().map(row))),
    )
}

/// The node has none in the first moments of an outage, or if its version is older.
fn diagnosis(members: &[KnownMember]) -> &str {
    let diagnosis = own(members).and_then(|member| member.diagnosis.as_deref());
    diagnosis.unwrap_or("This node is not in sync with a leader.")
}

fn own(members: &[KnownMember]) -> Option<&KnownMember> {
    members.iter().find(|member| member.is_self)
}

/// The first node may be down although another has served the command.
const WARNING_WAIT_MAX: Duration = Duration::from_secs(1);
/// Long enough for an election, or for the request to reach another node.
const INTERVAL: Duration = Duration::from_secs(4);
