//! `role/:role/secret-id` and `role/:role/custom-secret-id`: making secret ids.

use conclave_mount::{EngineError, Request, Response, Storage};
use serde::Serialize;

use crate::names;

use super::derive::derive_id;
use super::issued::given_secret_id;
use super::record::RoleRecord;
use super::roles::check_name;
use super::secret_id::{SECRET_IDS, SecretIdRecord};
use super::terms::Terms;

/// The accessors of a role's secret ids, also of those that have ended and were not swept yet.
pub(super) fn list(
    request: &Request,
    name: &str,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let role = RoleRecord::load_known(storage, check_name(name)?)?;
    names::list(request, &format!("{SECRET_IDS}/{}", role.place), storage)
}

/// Makes one that nobody can guess.
pub(super) fn make(
    request: &Request,
    name: &str,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let terms = Terms::read(request)?;
    add(request, name, &derive_id(&request.unique, "secret id"), terms, storage)
}

/// Takes one that somebody chose.
pub(super) fn take(
    request: &Request,
    name: &str,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let terms = Terms::read(request)?;
    let secret_id = given_secret_id(request)?;
    let mut response = add(request, name, &secret_id, terms, storage)?;
    if secret_id.len() < GUESSABLE_BYTES {
        response.warnings.push(format!(
            "a secret ID shorter than {GUESSABLE_BYTES} characters can be guessed; generate one \
             at 'secret-id'"
        ));
    }
    Ok(response)
}

fn add(
    request: &Request,
    name: &str,
    secret_id: &str,
    terms: Terms,
    storage: &mut dyn Storage,
) -> Result<Response, EngineError> {
    let role = RoleRecord::load_known(storage, check_name(name)?)?;
    if !role.binds_secret_id {
        return Err(EngineError::invalid("bind_secret_id is not set on the role"));
    }
    let record = terms.agree(&role, request, storage.epoch())?;
    let accessor = role.accessor(secret_id);
    if let Some(old) = SecretIdRecord::load_any(storage, &role.place, &accessor)? {
        if old.lives(storage.epoch(), request.now_ms) {
            return Err(EngineError::invalid("SecretID is already registered; choose another"));
        }
        old.remove(storage, &role.place, &accessor)?;
    }
    record.store(storage, &role, &accessor)?;
    Response::json(&NewView {
        secret_id,
        secret_id_accessor: &accessor,
        secret_id_num_uses: record.uses_left,
        secret_id_ttl: record.ttl_ms() / 1000,
    })
}

#[derive(Serialize)]
struct NewView<'a> {
    secret_id: &'a str,
    secret_id_accessor: &'a str,
    secret_id_num_uses: u64,
    secret_id_ttl: u64,
}

/// Below that a secret id that somebody chose may be a word.
const GUESSABLE_BYTES: usize = 20;
