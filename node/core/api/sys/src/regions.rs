//! `sys/storage/raft/region/…`. The node does the work, and autopilot's state shows the result.

use conclave_kernel::endpoint::{Context, Endpoint, delete, post};
use conclave_kernel::{Error, Response};
use conclave_mount::effects::{CHANGES, DELETES};
use conclave_mount::fields::Boolean;
use schemars::JsonSchema;
use serde::Deserialize;

pub(crate) fn routes() -> Vec<Endpoint> {
    vec![
        post(SWITCH, "Start moving the voters to another region.", switch)
            .does(CHANGES)
            .cluster_action()
            .sudo(),
        delete(SWITCH, "Stop a switchover where it is.", cancel)
            .does(DELETES)
            .cluster_action()
            .sudo(),
        post(PREFER, "Keep the leader in a region.", prefer).does(CHANGES).cluster_action().sudo(),
        delete(PREFER, "Let the leader be in any region.", prefer_none)
            .does(DELETES)
            .cluster_action()
            .sudo(),
        post(FORGET, "Give up on a member that a promotion lost.", forget)
            .does(CHANGES)
            .cluster_action()
            .sudo(),
        post(YIELD, "End this cluster in favor of its rival.", yield_to)
            .does(CHANGES)
            .cluster_action()
            .sudo(),
    ]
}

async fn switch(cx: &mut Context<'_>, body: SwitchBody) -> Result<Response, Error> {
    let force = body.force.is_some_and(|flag| flag.0);
    cx.kernel.operator.switch_region(Some(required(body.region)?), force).await?;
    Ok(Response { warnings: cx.kernel.operator.switchover_warnings(), ..Response::empty() })
}

async fn cancel(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.kernel.operator.switch_region(None, false).await?;
    Ok(Response::empty())
}

async fn prefer(cx: &mut Context<'_>, body: PreferBody) -> Result<Response, Error> {
    cx.kernel.operator.prefer_region(required(body.region)?).await?;
    Ok(Response::empty())
}

async fn prefer_none(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.kernel.operator.prefer_region(String::new()).await?;
    Ok(Response::empty())
}

async fn forget(cx: &mut Context<'_>, body: MemberBody) -> Result<Response, Error> {
    cx.kernel.operator.forget_lost_member(body.member).await?;
    Ok(Response::empty())
}

async fn yield_to(cx: &mut Context<'_>, body: MemberBody) -> Result<Response, Error> {
    cx.kernel.operator.yield_to_rival(body.member).await?;
    Ok(Response::empty())
}

fn required(region: String) -> Result<String, Error> {
    if region.is_empty() { Err(Error::invalid("'region' is required")) } else { Ok(region) }
}

#[derive(Deserialize, JsonSchema)]
struct SwitchBody {
    /// Region whose members become the voters.
    #[serde(default)]
    #[schemars(!default)]
    region: String,
    /// Whether to proceed if the cluster would tolerate fewer failures afterwards.
    force: Option<Boolean>,
}

#[derive(Deserialize, JsonSchema)]
struct PreferBody {
    /// Region in which the leader should be.
    #[serde(default)]
    #[schemars(!default)]
    region: String,
}

#[derive(Deserialize, JsonSchema)]
struct MemberBody {
    /// Name of the lost member, or of any member of the rival.
    #[serde(default)]
    #[schemars(!default)]
    member: String,
}

const FORGET: &str = "sys/storage/raft/region/forget";
const YIELD: &str = "sys/storage/raft/region/yield";
const SWITCH: &str = "sys/storage/raft/region/switch";
const PREFER: &str = "sys/storage/raft/region/prefer";
