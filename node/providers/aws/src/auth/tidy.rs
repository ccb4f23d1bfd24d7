//! Deletion of expired entries of the access list and the deny list, one page a commit.

use std::time::Duration;

use conclave_mount::fields::DurationMs;
use conclave_mount::{Context, EngineError, Json, Response};
use conclave_provider::{Seconds, Setting, settings, warned};
use prost::Message;
use schemars::JsonSchema;
use serde::Deserialize;

use super::access_list::{ACCESS_LIST, Entry, list_name};

settings! {
    pub(crate) struct TidyConfig, TidyConfigRequest {
        /// How long an entry is kept after it has expired.
        safety_buffer: Seconds = 1,
        /// Do not delete expired entries every hour.
        disable_periodic_tidy: bool = 2,
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct TidyRequest {
    /// How long an entry is kept after it has expired. Defaults to 72 hours.
    safety_buffer: Option<DurationMs>,
}

/// A list's next run. Its row has the job's name.
#[derive(Message)]
pub(crate) struct Progress {
    #[prost(string, optional, tag = "1")]
    after: Option<String>,
    /// Set if an operator started the run.
    #[prost(uint64, optional, tag = "2")]
    buffer_ms: Option<u64>,
}

pub(crate) async fn start(mut cx: Context<'_>, body: TidyRequest) -> Result<Response, EngineError> {
    let job = format!("tidy/{}", list_name(&cx));
    let buffer_ms = Some(body.safety_buffer.map_or(SHORT_BUFFER.ms(), |buffer| buffer.0));
    cx.store(&job, &Progress { after: None, buffer_ms })?;
    cx.effect(&job)?;
    Ok(Response {
        status: Some(202),
        ..warned(["Tidy operation successfully started.".to_owned()])
    })
}

pub(crate) fn ensure_scheduled(cx: &mut Context<'_>, list: &str) -> Result<(), EngineError> {
    let job = format!("tidy/{list}");
    if cx.storage().contains(&job)? {
        return Ok(());
    }
    cx.store(&job, &Progress::default())?;
    cx.schedule(&job, INTERVAL)
}

pub(crate) async fn run(mut cx: Context<'_>) -> Result<(), EngineError> {
    let (job, list, config) = (&cx.request.path, list_name(&cx), load(&mut cx)?);
    let progress: Progress = cx.load(job)?.unwrap_or_default();
    let periodic = (!config.disable_periodic_tidy).then_some(config.safety_buffer.ms());
    if let Some(buffer_ms) = progress.buffer_ms.or(periodic) {
        let now_ms = cx.request.now_ms;
        let cutoff_ms = cx.storage().erasure_ms(now_ms)?.saturating_sub(buffer_ms);
        let mut page = cx.storage().list(list, progress.after.as_deref(), PAGE_ENTRIES_MAX)?;
        for row in page.names.iter().map(|name| format!("{list}/{name}")) {
            if cx.load::<Entry>(&row)?.is_some_and(|entry| entry.expires_ms < cutoff_ms) {
                cx.delete(&row)?;
            }
        }
        if page.more {
            cx.store(job, &Progress { after: page.names.pop(), ..progress })?;
            return cx.schedule(job, Duration::ZERO);
        }
    }
    cx.store(job, &Progress::default())?;
    cx.schedule(job, INTERVAL)
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Json<TidyConfig>, EngineError> {
    cx.load(&row(&cx))?.map(Json).ok_or_else(EngineError::not_found)
}

pub(crate) async fn write(mut cx: Context<'_>, body: TidyConfigRequest) -> Result<(), EngineError> {
    let mut config = load(&mut cx)?;
    config.update(body)?;
    cx.store(&row(&cx), &config)
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    cx.delete(&row(&cx))
}

fn load(cx: &mut Context<'_>) -> Result<TidyConfig, EngineError> {
    let safety_buffer = if list_name(cx) == ACCESS_LIST { SHORT_BUFFER } else { LONG_BUFFER };
    Ok(cx.load(&row(cx))?.unwrap_or(TidyConfig { safety_buffer, disable_periodic_tidy: false }))
}

fn row(cx: &Context<'_>) -> String {
    format!("config/tidy/{}", list_name(cx))
}

const INTERVAL: Duration = Duration::from_secs(3600);
const SHORT_BUFFER: Seconds = Seconds(72 * 3600);
const LONG_BUFFER: Seconds = Seconds(180 * 24 * 3600);
const PAGE_ENTRIES_MAX: usize = 256;
