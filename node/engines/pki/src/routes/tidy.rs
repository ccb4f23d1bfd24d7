//! Starting, scheduling and watching tidy.

use conclave_mount::effects::{CHANGES, SHOWS};
use conclave_mount::{Context, Endpoint, Json, Reply, Response, get, post};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::{Result, ensure};
use crate::fields::{rfc3339, warning};
use crate::store;
use crate::tidy::{AutoTidy, Options, OptionsUpdate, Phase, Run, ScheduleUpdate};

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    [
        post("tidy", "Start deleting expired certificates and other records.", start)
            .does(CHANGES)
            .removes(),
        post("tidy-cancel", "Stop the running tidy operation.", cancel).does(CHANGES).removes(),
        get("tidy-status", "Read the progress of the last tidy operation.", status).does(SHOWS),
        get("config/auto-tidy", "Read the tidy schedule.", read_schedule).does(SHOWS),
        post("config/auto-tidy", "Change the tidy schedule.", write_schedule)
            .does(CHANGES)
            .controls(),
    ]
}

#[derive(Deserialize, JsonSchema)]
struct TidyRequest {
    /// An older name of `tidy_revoked_certs`.
    tidy_revocation_list: Option<conclave_mount::fields::Boolean>,
    #[serde(flatten)]
    options: OptionsUpdate,
}

impl TidyRequest {
    fn apply(self, options: Options) -> Result<Options> {
        let mut options = self.options.apply(options.clone()).or(options);
        options.tidy_revoked_certs |= crate::fields::is_set(self.tidy_revocation_list);
        options.check().map(|()| options)
    }
}

async fn start(mut cx: Context<'_>, body: TidyRequest) -> Result<Response> {
    let options = body.apply(Options::initial())?;
    let message = if options.selects_any() {
        "the tidy operation has started; read tidy-status for its progress"
    } else {
        "nothing will be deleted; set an option such as tidy_cert_store"
    };
    let warnings = [message.to_owned()].into_iter().chain(options.warnings()).collect();
    if !Run::start(&mut cx, options)? {
        return Ok(warning("a tidy operation is already in progress"));
    }
    Ok(Response { status: Some(202), warnings, ..Response::default() })
}

async fn cancel(mut cx: Context<'_>) -> Result<Response> {
    let Some(run) = Run::load(&mut cx)?.filter(Run::is_running) else {
        return Ok(warning("no tidy operation is running"));
    };
    run.end(&mut cx, Phase::Cancelled)?;
    status(cx).await
}

async fn status(mut cx: Context<'_>) -> Result<Response> {
    let run = Run::load(&mut cx)?.unwrap_or_default();
    let mut status = json!(run);
    for count in NEVER_COUNTED {
        status[count] = json!(0);
    }
    if let (Phase::Inactive, Value::Object(fields)) = (run.phase(), &mut status) {
        fields.values_mut().for_each(|value| *value = Value::Null);
    }
    let keeps_counts = AutoTidy::load(&mut cx)?.schedule.maintain_stored_certificate_counts;
    let (stored, revoked) = keeps_counts.then(|| store::count(&mut cx)).transpose()?.unzip();
    let time = |seconds: u64| json!((seconds > 0).then(|| rfc3339(seconds)));
    let phase = format!("{:?}", run.phase());
    status["state"] = json!(if run.is_running() { "Running" } else { &phase });
    status["message"] =
        json!(run.is_running().then(|| format!("tidying {}", phase.to_lowercase())));
    // A step that fails is retried, so no run ends in an error.
    status["error"] = Value::Null;
    status["time_started"] = time(run.started_at);
    status["time_finished"] = time(run.finished_at);
    status["last_auto_tidy_finished"] = time(run.finished_at.max(run.previous_finished_at));
    status["current_cert_store_count"] = json!(stored);
    status["current_revoked_cert_count"] = json!(revoked);
    Response::json(&status)
}

async fn read_schedule(mut cx: Context<'_>) -> Result<Json<AutoTidy>> {
    AutoTidy::load(&mut cx).map(Json)
}

#[derive(Deserialize, JsonSchema)]
struct AutoTidyRequest {
    #[serde(flatten)]
    schedule: ScheduleUpdate,
    #[serde(flatten)]
    tidy: TidyRequest,
}

async fn write_schedule(mut cx: Context<'_>, body: AutoTidyRequest) -> Result<Reply<AutoTidy>> {
    let old = AutoTidy::load(&mut cx)?;
    let schedule = body.schedule.apply(old.schedule.clone()).or(&old.schedule);
    let options = body.tidy.apply(old.options)?;
    let has_work = options.selects_any() || !schedule.enabled;
    ensure!(has_work, "auto-tidy needs an option such as tidy_cert_store");
    ensure!(
        schedule.min_startup_backoff_duration <= schedule.max_startup_backoff_duration,
        "max_startup_backoff_duration must not be less than min_startup_backoff_duration"
    );
    let warnings = [schedule.warnings(), options.warnings()].concat();
    let config = AutoTidy { schedule, options };
    config.save(&mut cx)?;
    Ok(Reply::new(&config)?.with_warnings(warnings))
}

/// Vault's counters for kinds of record that do not exist here.
const NEVER_COUNTED: [&str; 5] = [
    "cert_metadata_deleted_count",
    "cmpv2_nonce_deleted_count",
    "cross_revoked_cert_deleted_count",
    "missing_issuer_cert_count",
    "revocation_queue_deleted_count",
];
