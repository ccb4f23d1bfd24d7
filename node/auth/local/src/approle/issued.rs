//! `role/:role/secret-id/…` and `role/:role/secret-id-accessor/…`: showing and ending secret ids.

use std::collections::BTreeMap;

use conclave_mount::fields::{Object, present};
use conclave_mount::{
    BodyFields, EngineError, ErrorCode, Request, Response, Storage, format_time, word,
};
use serde::{Deserialize, Serialize};

use super::record::RoleRecord;
use super::roles::check_name;
use super::secret_id::SecretIdRecord;

const SECRET_ID_BYTES_MAX: usize = 4096;

/// Shows what a secret id is good for. `by` says what the body has: the secret id itself, of which
/// nothing is said where it is none, or its accessor.
pub(super) fn look_up(
    request: &Request,
    name: &str,
    by: &str,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    match find(request, name, by, storage)? {
        Some((_, accessor, record)) => Response::json(&RecordView::new(&accessor, &record)),
        None => Ok(Response::empty()),
    }
}

/// Ends a secret id. Tokens that it yielded live on.
pub(super) fn destroy(
    request: &Request,
    name: &str,
    by: &str,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    if let Some((role, accessor, record)) = find(request, name, by, storage)? {
        record.remove(storage, &role.place, &accessor)?;
    }
    Ok(Response::empty())
}

type Found = (RoleRecord, String, SecretIdRecord);

/// The secret id that a request names, among those of this role.
fn find(
    request: &Request,
    name: &str,
    by: &str,
    storage: &mut dyn Storage,
) -> Result<Option<Found>, EngineError> {
    let is_secret = by == "secret-id";
    let named = if is_secret { given_secret_id(request)? } else { given_accessor(request)? };
    let role = RoleRecord::load_known(storage, check_name(name)?)?;
    let accessor = if is_secret { role.accessor(&named) } else { named };
    match SecretIdRecord::load(storage, &role, &accessor, request.now_ms)? {
        Some(record) => Ok(Some((role, accessor, record))),
        None if is_secret => Ok(None),
        None => Err(unknown_accessor()),
    }
}

fn unknown_accessor() -> EngineError {
    let message =
        "failed to find accessor entry for secret_id_accessor; list the role's 'secret-id' path";
    EngineError::new(ErrorCode::NotFound, message)
}

/// The secret id that a body names, as a login compares it.
pub(super) fn given_secret_id(request: &Request) -> Result<String, EngineError> {
    let Object(SecretIdBody { secret_id }) = request.parse()?;
    let secret_id = given(request, "secret_id", secret_id)?;
    if secret_id.len() > SECRET_ID_BYTES_MAX {
        return Err(EngineError::invalid(format!(
            "'secret_id' has more than {SECRET_ID_BYTES_MAX} bytes; choose a shorter one"
        )));
    }
    Ok(secret_id)
}

/// An accessor is part of a path in storage: one that no secret id can have is none.
fn given_accessor(request: &Request) -> Result<String, EngineError> {
    let Object(AccessorBody { secret_id_accessor }) = request.parse()?;
    let accessor = given(request, "secret_id_accessor", secret_id_accessor)?;
    match uuid::Uuid::try_parse(&accessor) {
        Ok(id) if id.to_string() == accessor => Ok(accessor),
        _ => Err(unknown_accessor()),
    }
}

/// What the body has, or the query of a request without one, without spaces around it: so it is
/// compared at a login.
fn given(request: &Request, name: &str, value: Option<String>) -> Result<String, EngineError> {
    let value = value.as_ref().or_else(|| request.query.get(name));
    let value = value.map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
    value.ok_or_else(|| EngineError::invalid(format!("missing {name}")))
}

pub(super) const SECRET_ID: BodyFields =
    BodyFields::of::<SecretIdBody>(&[word("secret_id", "The secret ID.").required()]);

#[derive(Deserialize)]
struct SecretIdBody {
    #[serde(default, deserialize_with = "present")]
    secret_id: Option<String>,
}

pub(super) const ACCESSOR: BodyFields =
    BodyFields::of::<AccessorBody>(&[word("secret_id_accessor", "The accessor.").required()]);

#[derive(Deserialize)]
struct AccessorBody {
    #[serde(default, deserialize_with = "present")]
    secret_id_accessor: Option<String>,
}

#[derive(Serialize)]
struct RecordView<'a> {
    cidr_list: &'a [String],
    creation_time: String,
    expiration_time: String,
    last_updated_time: String,
    metadata: &'a BTreeMap<String, String>,
    secret_id_accessor: &'a str,
    secret_id_num_uses: u64,
    secret_id_ttl: u64,
    token_bound_cidrs: &'a [String],
}

impl<'a> RecordView<'a> {
    fn new(accessor: &'a str, record: &'a SecretIdRecord) -> Self {
        let never = record.expires_ms == 0;
        Self {
            cidr_list: &record.login_cidrs,
            creation_time: format_time(record.created_ms),
            expiration_time: if never { NEVER.into() } else { format_time(record.expires_ms) },
            last_updated_time: format_time(record.updated_ms),
            metadata: &record.metadata,
            secret_id_accessor: accessor,
            secret_id_num_uses: record.uses_left,
            secret_id_ttl: record.ttl_ms() / 1000,
            token_bound_cidrs: &record.token_cidrs,
        }
    }
}

/// What clients that parse times read as none.
const NEVER: &str = "0001-01-01T00:00:00Z";
