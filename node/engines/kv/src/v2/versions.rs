//! Deletes, undeletes and destroys versions. A missing secret or version is not an error.

use conclave_mount::fields::IntegerList;
use conclave_mount::{Context, EngineError, Request, Response, Storage};
use schemars::JsonSchema;
use serde::Deserialize;

use super::events::EventType;
use super::record::{ConfigRecord, SecretRecord};
use super::{deleted, lost};

#[derive(Deserialize, JsonSchema)]
#[schemars(extend("required" = ["versions"]))]
pub(super) struct VersionsRequest {
    /// The version numbers.
    #[serde(default)]
    versions: IntegerList,
}

impl VersionsRequest {
    fn numbers(self) -> Result<Vec<u64>, EngineError> {
        let missing = "no version number provided; specify at least one in 'versions'";
        let IntegerList(numbers) = self.versions;
        if numbers.is_empty() { Err(EngineError::invalid(missing)) } else { Ok(numbers) }
    }
}

pub(super) async fn delete_latest(cx: Context<'_>) -> Result<(), EngineError> {
    mark_deleted(cx, None)
}

pub(super) async fn delete(cx: Context<'_>, body: VersionsRequest) -> Result<(), EngineError> {
    mark_deleted(cx, Some(body.numbers()?))
}

fn mark_deleted(cx: Context<'_>, numbers: Option<Vec<u64>>) -> Result<(), EngineError> {
    let event = if numbers.is_some() { EventType::Delete } else { EventType::DataDelete };
    let name = cx.param("path");
    update(cx, event, |record, request, storage| {
        let by = record.actor(&request.caller);
        // A version that only looks deleted during a clock hold may become readable again.
        let erasure_ms = storage.erasure_ms(request.now_ms)?;
        for number in numbers.unwrap_or_else(|| vec![record.current_version]) {
            if let Some(version) = record.version_mut(number)
                && version.is_readable(if version.deleted_by == 0 {
                    erasure_ms
                } else {
                    request.now_ms
                })
            {
                version.deletion_ms = request.now_ms;
                version.deleted_by = by;
                if number == record.current_version {
                    deleted::note_version(storage, name, record)?;
                }
            }
        }
        Ok(())
    })
}

/// Restores versions. They get the deletion time that a new version would get.
pub(super) async fn undelete(cx: Context<'_>, body: VersionsRequest) -> Result<(), EngineError> {
    let numbers = body.numbers()?;
    update(cx, EventType::Undelete, |record, request, storage| {
        record.undelete(&numbers, &ConfigRecord::load(storage)?, request.now_ms);
        Ok(())
    })
}

/// Permanently removes the data of versions, and keeps their metadata.
pub(super) async fn destroy(
    mut cx: Context<'_>,
    body: VersionsRequest,
) -> Result<Response, EngineError> {
    let (name, numbers) = (cx.param("path"), body.numbers()?);
    let mut warnings = Vec::from_iter(deleted::destroy(&mut cx, name, &numbers)?);
    warnings.extend(lost::destroy(&mut cx, name, &numbers)?);
    update(cx, EventType::Destroy, |record, request, storage| {
        record.destroy(storage, &numbers, &request.caller)
    })?;
    Ok(Response { warnings, ..Response::empty() })
}

/// Applies `change` to the request's secret. If a version changed, stores it and emits `event`.
fn update(
    mut cx: Context<'_>,
    event: EventType,
    change: impl FnOnce(&mut SecretRecord, &Request, &mut dyn Storage) -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    let name = cx.param("path");
    let Some(mut record) = SecretRecord::load(cx.storage(), name)? else { return Ok(()) };
    let before = record.versions.clone();
    change(&mut record, cx.request, cx.storage())?;
    if record.versions != before {
        record.touch(&cx.request.caller, cx.request.now_ms);
        record.store(cx.storage(), name)?;
        event.emit(cx.storage(), name, record.current_version)?;
    }
    Ok(())
}
