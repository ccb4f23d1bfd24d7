//! `conclave operator region forget` and `yield`.

use serde_json::json;

use crate::{Context, Failure, Output};

pub(super) async fn forget(context: &Context, member: &str) -> Result<Output, Failure> {
    let (format, api) = (context.message_format()?, context.api().await?);
    api.write("forgetting the lost member", FORGET, &json!({"member": member})).await?;
    Ok(Output::success(format, &format!("The cluster no longer calls {member}.")))
}

pub(super) async fn yield_to(context: &Context, member: &str) -> Result<Output, Failure> {
    context.allow_older_epoch();
    let (format, api) = (context.message_format()?, context.api().await?);
    api.write("yielding to the rival", YIELD, &json!({"member": member})).await?;
    let next = "See `conclave operator region lost-writes` there.";
    Ok(Output::success(format, &format!("These nodes will join the cluster of {member}. {next}")))
}

const FORGET: &str = "sys/storage/raft/region/forget";
const YIELD: &str = "sys/storage/raft/region/yield";
