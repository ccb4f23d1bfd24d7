//! `sys/rotate/tls-ca/*`: the stages in which the node replaces the CA of the API's certificates.

use conclave_kernel::endpoint::{Context, Endpoint};
use conclave_kernel::internal::{CaStep, Data, data_of, typed};
use conclave_kernel::{Error, Response};
use conclave_mount::effects::CHANGES;
use conclave_routes::fields::Boolean;
use conclave_routes::tls_ca::{EndRequest, FINISH, Replacement, STAGE, SWITCH, StageRequest, UNDO};

pub(crate) fn routes() -> Vec<Endpoint> {
    let routes = [
        typed(STAGE, "Publish a new CA for the API certificates beside the current one.", stage),
        typed(SWITCH, "Issue the API certificates from the staged CA.", switch),
        typed(FINISH, "Erase the CA that has been replaced.", finish),
        typed(UNDO, "Go back one stage in the replacement of the CA.", undo),
    ];
    routes.map(|route| route.does(CHANGES).controls().cluster_action().sudo()).into()
}

async fn stage(cx: &mut Context<'_>, body: StageRequest) -> Result<Data<Replacement>, Error> {
    take(cx, CaStep::Stage { domains: body.domains.unwrap_or_default().0 }).await
}

async fn switch(cx: &mut Context<'_>) -> Result<Data<Replacement>, Error> {
    take(cx, CaStep::Switch).await
}

async fn finish(cx: &mut Context<'_>, body: EndRequest) -> Result<Data<Replacement>, Error> {
    take(cx, CaStep::Finish { force: matches!(body.force, Some(Boolean(true))) }).await
}

async fn undo(cx: &mut Context<'_>, body: EndRequest) -> Result<Data<Replacement>, Error> {
    take(cx, CaStep::Undo { force: matches!(body.force, Some(Boolean(true))) }).await
}

async fn take(cx: &mut Context<'_>, step: CaStep) -> Result<Data<Replacement>, Error> {
    cx.kernel.require_feature_level(FEATURE_LEVEL, "a staged replacement of the CA")?;
    let state = cx.kernel.operator.replace_api_ca(step).await?;
    Data::new(&data_of(&Response::json(&state)?)?)
}

const FEATURE_LEVEL: u32 = 7;
