//! `sys/pause` and `sys/resume`.

use conclave_kernel::endpoint::{Context, Endpoint, post};
use conclave_kernel::leases::Origin as LeaseOrigin;
use conclave_kernel::pause::{FEATURE_LEVEL, Pause};
use conclave_kernel::{Error, Kernel, Response};
use conclave_mount::effects::{CHANGES, SHOWS};
use conclave_mount::fields::{Boolean, StringList};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::import_record::Origin;
use crate::resume_checks::Checks;
use crate::{key_notices, sync_warnings};

#[derive(Deserialize, JsonSchema)]
struct ResumeBody {
    /// Resume after an import although a check fails.
    force: Option<Boolean>,
    /// Only run the checks.
    dry_run: Option<Boolean>,
    /// Only describe what a resume does, without checks.
    effects_only: Option<Boolean>,
    /// `true` begins the trial period after an import, and `false` ends it.
    trial: Option<Boolean>,
    /// More URLs at which Vault must be down.
    vault_addresses: Option<StringList>,
}

pub(crate) fn routes() -> Vec<Endpoint> {
    vec![
        post("sys/pause", "Stop revocations, rotations and scheduled backups.", pause)
            .does(CHANGES)
            .removes()
            .cluster_action()
            .sudo(),
        post("sys/resume", "Resume revocations, rotations and scheduled backups.", resume)
            .does(CHANGES)
            .controls()
            .cluster_action()
            .sudo(),
        post("sys/resume-check", "Test the stored passwords, and that Vault is down.", check)
            .does(SHOWS)
            .controls()
            .cluster_action()
            .sudo(),
    ]
}

async fn pause(cx: &mut Context<'_>) -> Result<Response, Error> {
    let state = Pause::at(cx.tx)?;
    if !state.is_paused() {
        cx.kernel.require_feature_level(FEATURE_LEVEL, "pausing")?;
    }
    store(cx, state.paused(cx.kernel.wall_ms())).await
}

/// A dry run that an older leader cannot take for a resume.
async fn check(cx: &mut Context<'_>, body: ResumeBody) -> Result<Response, Error> {
    resume(cx, ResumeBody { dry_run: Some(Boolean(true)), ..body }).await
}

async fn resume(cx: &mut Context<'_>, body: ResumeBody) -> Result<Response, Error> {
    let [force, dry_run, effects_only] =
        [body.force, body.dry_run, body.effects_only].map(|flag| flag.is_some_and(|flag| flag.0));
    let (dry_run, state) = (dry_run || effects_only, Pause::at(cx.tx)?);
    state.refuse_on_drill()?;
    let trial = body.trial.map_or(state.is_trial(), |flag| flag.0);
    if trial && !state.is_import() && !state.is_trial() {
        return Err(Error::invalid("only the first resume after an import can begin a trial"));
    }
    let addresses = body.vault_addresses.map(|list| list.0).unwrap_or_default();
    let mut response = Response::empty();
    if !effects_only && (state.is_import() || dry_run || !addresses.is_empty()) {
        let mut origin = Origin::load(cx.tx)?.unwrap_or_default();
        origin.addresses.extend(addresses);
        let limit = cx.call.request.time_limit / 2;
        let checks = Box::pin(Checks::run(cx.kernel, &origin, cx.call.now_ms, limit)).await?;
        if !(checks.failed.is_empty() || force || dry_run) {
            return Err(refusal(&checks));
        }
        response = Response { warnings: checks.lines(), ..Response::json(&checks)? };
    }
    if state.is_copy() {
        // A damaged record must not prevent the resume.
        let unknown = |error: Error| vec![format!("the effects are unknown: {}", error.message)];
        let effects = Box::pin(effects(cx.kernel, cx.call.now_ms)).await;
        response.warnings.extend(effects.unwrap_or_else(unknown));
        response.warnings.extend(key_notices::of_backup(cx.kernel));
    }
    if state.is_copy() || state.paused_since_ms().is_some_and(|ms| state.restored_ms() >= ms) {
        response.warnings.extend(sync_warnings::of_restore(cx.kernel)?);
    }
    if !dry_run {
        store(cx, state.resumed().keeping_keys(trial)).await?;
        response.warnings.extend(trial.then(|| TRIAL.to_owned()));
    }
    Ok(response)
}

/// Describes what a copy does to the external systems of its original once it is resumed.
async fn effects(kernel: &Kernel, now_ms: u64) -> Result<Vec<String>, Error> {
    let mut ended = 0_u64;
    for origin in LeaseOrigin::all(kernel, |_| true)? {
        origin.visit(kernel, |_| ended += 1).await?;
    }
    let (jobs, due) = kernel.count_held_jobs(now_ms).await?;
    let mut lines = vec![format!(
        "a resume revokes the original cluster's dynamic credentials, such as database users: \
         those of ended leases ({ended}) at once, and the others when they expire"
    )];
    lines.extend((jobs > 0).then(|| {
        format!(
            "a resume starts the original cluster's rotations of passwords and its other jobs at \
             external systems ({jobs} scheduled, {due} due now)"
        )
    }));
    Ok(lines)
}

/// The list is shortened, because gRPC carries an error in a header.
fn refusal(checks: &Checks) -> Error {
    let mut list = checks.lines().join("\n  ");
    if let Some((end, _)) = list.char_indices().nth(LIST_CHARS_MAX) {
        list.replace_range(end.., "...\n  (use -dry-run for the whole list)");
    }
    Error::invalid(format!(
        "the cluster was not resumed:\n  {list}\nif Vault has run since the snapshot, stop it and \
         import again; to resume anyway, use -force"
    ))
}

async fn store(cx: &mut Context<'_>, state: Pause) -> Result<Response, Error> {
    let view = cx.tx.view().clone();
    state.store(cx.kernel.barrier.ledger().as_ref(), view.as_ref()).await?;
    Ok(Response::empty())
}

const LIST_CHARS_MAX: usize = 2000;
const TRIAL: &str = "Root credentials and transit keys do not rotate until `conclave operator \
                     resume -end-trial`.";
