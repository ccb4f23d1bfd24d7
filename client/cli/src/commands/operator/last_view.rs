//! What `conclave operator members` shows without a quorum: one node's last view of the members.

use std::collections::BTreeMap;

use conclave_sdk::{Error, ErrorCode};
use serde_json::{Value, json};

use super::autopilot::label;
use crate::{Context, Failure, Format, Output, exit, output};

/// Shows the view if `error` is for lack of a quorum. The exit code stays that of the error, so that
/// no script takes the view for the current membership.
pub(super) async fn show(
    context: &Context,
    format: Format,
    error: Error,
) -> Result<Output, Failure> {
    if error.code() == Some(ErrorCode::PermissionDenied) {
        return Err(error.into());
    }
    let reading = async {
        let api = context.plain_api().await?.with_client(context.http_client().await?);
        api.read("sys/leader", &BTreeMap::new()).await
    };
    let leader = reading.await.ok().flatten();
    let Some(members) = leader.as_ref().and_then(|leader| leader.data["last_view"].as_array())
    else {
        return Err(error.into());
    };
    let output = match format {
        Format::Table => Output::new(table(members)),
        format => Output::document(format, &json!({"stale": true, "members": members})),
    };
    Ok(output.with_notes(&format!("error: {error}\n")).with_code(exit::SERVER_ERROR))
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
    let own = members.iter().find(|member| member["is_self"] == true);
    let voters = Vec::from_iter(members.iter().filter(|member| member["voter"] == true));
    format!(
        "No quorum. This is the last view of {}, and may be out of date.\n\n{}\n\
         Voters reachable: {} of {}. A quorum needs {}.\n",
        own.and_then(|member| member["name"].as_str()).unwrap_or("this node"),
        output::table(&header, &Vec::from_iter(members.iter().map(row))),
        voters.iter().filter(|member| member["reachable"] == true).count(),
        voters.len(),
        voters.len() / 2 + 1,
    )
}
