//! `metadata/*path`: names, their settings and their history.

use conclave_mount::{Context, EngineError, Operation, Page, Request, Response, Storage};

use super::events::EventType;
use super::metadata_fields::{Change, PatchBody, WriteBody};
use super::record::{ConfigRecord, NAMES, NameRecord};
use super::view::NameView;
use crate::listing::{self, Names};
use crate::plain;

/// Lists the secrets and directories in a directory. SCAN lists secrets recursively.
pub(super) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    names(cx.request, cx.param("path"), &cx.request.page, |_| true, cx.storage())?.answer()
}

/// What the page has of the names at `directory` that the caller may see and that are `wanted`.
pub(super) fn names(
    request: &Request,
    directory: &str,
    page: &Page,
    wanted: impl Fn(&str) -> bool,
    storage: &mut dyn Storage,
) -> Result<Names, EngineError> {
    let visible = |name: &str| is_visible(request, directory, name) && wanted(name);
    let path = format!("{NAMES}/{directory}");
    let path = path.trim_end_matches('/');
    match request.operation {
        Operation::Scan => listing::scan(storage, path, page, &visible),
        _ => listing::list(storage, path, page, &visible),
    }
}

/// With the mount's option `list_filter`, a name is shown to who may read its data or metadata, a
/// directory to who may list it.
fn is_visible(request: &Request, directory: &str, name: &str) -> bool {
    if !plain::filters_lists(&request.mount.options) {
        return true;
    }
    let Some(rights) = &request.caller.rights else { return false };
    let may = |operation, head: &str| rights.may(operation, &format!("{head}/{directory}{name}"));
    match name.ends_with('/') {
        true => may(Operation::List, "metadata") || may(Operation::Scan, "metadata"),
        false => may(Operation::Read, "data") || may(Operation::Read, "metadata"),
    }
}

pub(super) async fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let name = cx.param("path");
    let record = NameRecord::load(cx.storage(), name)?.ok_or_else(EngineError::not_found)?;
    Response::json(&NameView::new(&record))
}

/// Updates the given settings, and creates the secret if needed. An empty update does nothing.
pub(super) async fn write(mut cx: Context<'_>, body: WriteBody) -> Result<Response, EngineError> {
    let (request, name) = (cx.request, cx.param("path"));
    let change = Change::from(body);
    if change.is_empty() {
        return Ok(Response::empty());
    }
    let record = NameRecord::load(cx.storage(), name)?
        .unwrap_or_else(|| NameRecord::new(&request.unique, request.now_ms));
    update(cx, record, change)
}

/// Updates an existing secret's settings. `null` resets one, and `custom_metadata` is merged.
pub(super) async fn patch(mut cx: Context<'_>, body: PatchBody) -> Result<Response, EngineError> {
    let name = cx.param("path");
    let change = Change::from(body);
    let record = NameRecord::load(cx.storage(), name)?.ok_or_else(EngineError::not_found)?;
    if change.is_empty() {
        return Ok(Response::empty());
    }
    update(cx, record, change)
}

fn update(
    mut cx: Context<'_>,
    mut record: NameRecord,
    change: Change,
) -> Result<Response, EngineError> {
    let (request, name, storage) = (cx.request, cx.param("path"), cx.storage());
    let config = ConfigRecord::load(storage)?;
    let warnings = change.apply(&mut record, &config)?;
    record.touch(&request.caller, request.now_ms);
    record.store(storage, name)?;
    let event = match request.operation {
        Operation::Patch => EventType::MetadataPatch,
        _ => EventType::MetadataWrite,
    };
    event.emit(storage, name, record.current_version)?;
    Ok(Response { warnings, ..Response::default() })
}

/// Deletes a secret, if it exists, with all its versions.
pub(super) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = cx.param("path");
    if let Some(record) = NameRecord::load(cx.storage(), name)? {
        record.remove(cx.storage(), name)?;
        EventType::MetadataDelete.emit(cx.storage(), name, 0)?;
    }
    Ok(())
}
