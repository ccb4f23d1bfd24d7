//! `data/*path`: reads, writes and patches a secret's data.
//!
//! This is the hot path. The data stays raw JSON from the request to storage and back.

use bytes::Bytes;
use conclave_mount::fields::{Integer, Object, present, query_integer};
use conclave_mount::{Context, EngineError, ErrorCode, Request, Response};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::ages;
use super::events::EventType;
use super::merge;
use super::record::{ConfigRecord, SecretRecord, VersionMetadata};
use super::retention;
use super::view::VersionView;

pub(super) async fn read(cx: Context<'_>) -> Result<Response, EngineError> {
    read_as(cx, "data", Ok)
}

/// Reads the version in `?version=`, or the latest, and returns its converted data as `field`.
pub(super) fn read_as(
    mut cx: Context<'_>,
    field: &str,
    convert: impl FnOnce(Bytes) -> Result<Bytes, EngineError>,
) -> Result<Response, EngineError> {
    let (name, number) = (cx.param("path"), requested_version(cx.request)?);
    let record = SecretRecord::load(cx.storage(), name)?.ok_or_else(EngineError::not_found)?;
    let version = record.version(number).ok_or_else(EngineError::not_found)?;
    if !version.is_readable(cx.request.now_ms) {
        let data = response_data(field, b"null", &record, version)?;
        return Err(EngineError::not_found().with_data(data));
    }
    let data = convert(record.data(cx.storage(), version)?)?;
    Ok(Response {
        data: Some(response_data(field, &data, &record, version)?),
        ..Response::default()
    })
}

/// The `version` query parameter. If it is missing or empty, the result is 0, which means the
/// latest.
fn requested_version(request: &Request) -> Result<u64, EngineError> {
    if request.query.get("version").is_some_and(String::is_empty) {
        return Ok(0);
    }
    Ok(query_integer(request, "version")?.unwrap_or(0))
}

/// Writes the next version.
pub(super) async fn write(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let (request, name, storage) = (cx.request, cx.param("path"), cx.storage());
    let body = NewVersion::parse(request)?;
    let config = ConfigRecord::load(storage)?;
    let mut record = SecretRecord::load(storage, name)?
        .unwrap_or_else(|| SecretRecord::new(&request.unique, request.now_ms));
    check_cas(body.cas, &config, &record)?;
    let data = Bytes::copy_from_slice(body.data.get().trim().as_bytes());
    record.value_ms = ages::of_next(&record, &data, request, storage)?;
    let warnings = retention::make_room(&mut record, storage, &config)?;
    let version = record.add_version(storage, &config, data, &request.caller, request.now_ms)?;
    record.store(storage, name)?;
    EventType::DataWrite.emit(storage, name, record.current_version)?;
    Ok(Response { warnings, ..Response::json(&VersionView::new(&record, &version))? })
}

/// Writes the next version as a JSON merge patch of the latest, which must be readable.
pub(super) async fn patch(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let (request, name, storage) = (cx.request, cx.param("path"), cx.storage());
    let body = NewVersion::parse(request)?;
    let mut record = SecretRecord::load(storage, name)?.ok_or_else(EngineError::not_found)?;
    let config = ConfigRecord::load(storage)?;
    check_cas(body.cas, &config, &record)?;
    let latest = record.version(0).ok_or_else(EngineError::not_found)?;
    if !latest.is_readable(request.now_ms) {
        let metadata = Response::json(&VersionView::new(&record, latest))?;
        return Err(EngineError::not_found().with_data(metadata.data.unwrap_or_default()));
    }
    let before = record.data(storage, latest)?;
    let data = merge::apply(&before, body.data)?;
    record.value_ms = ages::of_next(&record, &data, request, storage)?;
    let warnings = retention::make_room(&mut record, storage, &config)?;
    let version = record.add_version(storage, &config, data, &request.caller, request.now_ms)?;
    record.store(storage, name)?;
    EventType::DataPatch.emit(storage, name, record.current_version)?;
    Ok(Response { warnings, ..Response::json(&VersionView::new(&record, &version))? })
}

/// Checks the check-and-set parameter. Clients compare the messages with Vault's.
fn check_cas(
    cas: Option<Cas>,
    config: &ConfigRecord,
    record: &SecretRecord,
) -> Result<(), EngineError> {
    let message = match cas {
        Some(cas) if !cas.matches(record.current_version) => CAS_MISMATCH,
        None if config.cas_required || record.cas_required => {
            "check-and-set parameter required for this call"
        }
        _ => return Ok(()),
    };
    Err(EngineError::new(ErrorCode::CasMismatch, message))
}

/// Builds `{"<field>": <data>, "metadata": {…}}`. The data was validated when it was written, so it
/// is copied without being parsed.
pub(super) fn response_data(
    field: &str,
    data: &[u8],
    record: &SecretRecord,
    version: &VersionMetadata,
) -> Result<Bytes, EngineError> {
    let metadata = serde_json::to_vec(&VersionView::new(record, version))
        .map_err(|_| EngineError::internal("version metadata cannot be written as JSON"))?;
    let field = field.as_bytes();
    let parts: [&[u8]; 7] = [b"{\"", field, b"\":", data, b",\"metadata\":", &metadata, b"}"];
    Ok(parts.concat().into())
}

/// A validated [`WriteRequest`].
struct NewVersion<'a> {
    /// A JSON object.
    data: &'a RawValue,
    cas: Option<Cas>,
}

impl<'a> NewVersion<'a> {
    fn parse(request: &'a Request) -> Result<Self, EngineError> {
        let Object(body): Object<WriteRequest<'_>> = request.parse()?;
        let data = body.data.ok_or_else(|| EngineError::invalid("no data provided"))?;
        if !data.get().trim().starts_with('{') {
            return Err(EngineError::invalid("'data' must be a JSON object of names and values"));
        }
        Ok(Self { data, cas: body.options.and_then(|Object(options)| options.cas) })
    }
}

/// The handlers parse it themselves, so that `data` can borrow from the request.
#[derive(Deserialize, JsonSchema)]
#[schemars(extend("required" = ["data"]))]
pub(super) struct WriteRequest<'a> {
    /// The secret's keys and values, up to 1 MiB in total.
    #[serde(borrow)]
    #[schemars(with = "Map<String, Value>")]
    data: Option<&'a RawValue>,
    /// `cas`: the expected current version, or 0 if the secret must not exist.
    options: Option<Object<WriteOptions>>,
}

#[derive(Deserialize, JsonSchema)]
struct WriteOptions {
    /// `null` is rejected, so that it cannot turn a conditional write into an unconditional one.
    #[serde(default, deserialize_with = "present")]
    #[schemars(with = "Option<Integer>")]
    cas: Option<Cas>,
}

/// The version that the caller expects to be current.
#[derive(Clone, Copy, Deserialize)]
#[serde(untagged)]
enum Cas {
    Version(Integer),
    /// Matches no version. Clients send -1 and expect a mismatch, not a parse error.
    Negative(i64),
}

impl Cas {
    fn matches(self, current: u64) -> bool {
        match self {
            Self::Version(Integer(expected)) => expected == current,
            Self::Negative(number) => u64::try_from(number) == Ok(current),
        }
    }
}

/// Vault's message, which clients compare.
pub(super) const CAS_MISMATCH: &str = "check-and-set parameter did not match the current version";
