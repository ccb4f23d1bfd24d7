//! `conclave operator region forget` and `yield`.

use conclave_routes::status::{FORGET, MemberRequest, YIELD};

use crate::{Context, Failure, Output};

pub(super) async fn forget(context: &Context, member: &str) -> Result<Output, Failure> {
    let (format, api) = (context.message_format()?, context.api().await?);
    let call = FORGET.call(&[], &MemberRequest { member: member.to_owned() });
    api.send("forgetting the lost member", &call).await?;
    Ok(Output::success(format, &format!("The cluster no longer calls {member}.")))
}

pub(super) async fn yield_to(context: &Context, member: &str) -> Result<Output, Failure> {
    context.allow_older_epoch();
    let (format, api) = (context.message_format()?, context.api().await?);
    let call = YIELD.call(&[], &MemberRequest { member: member.to_owned() });
    api.send("yielding to the rival", &call).await?;
    let next = "See `conclave operator region lost-writes` there.";
    Ok(Output::success(format, &format!("These nodes will join the cluster of {member}. {next}")))
}
