//! Names of keys that exist elsewhere, and must not be generated here.
//!
//! A new key under such a name would also write `vault:v1:`, and nobody could tell the ciphertexts
//! of the two keys apart.

use conclave_mount::{Context, EngineError, Json, Response};
use schemars::JsonSchema;
use serde::Serialize;

use crate::key::store;

#[derive(Serialize, JsonSchema)]
pub(crate) struct Reservation {
    /// The reserved name.
    name: String,
}

pub(crate) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    cx.list(store::RESERVED)
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Json<Reservation>, EngineError> {
    let name = cx.param("name");
    let reservation = store::is_reserved(&mut cx, name)?.then(|| Reservation { name: name.into() });
    reservation.map(Json).ok_or_else(EngineError::not_found)
}

pub(crate) async fn create(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = cx.param("name");
    store::reserve(&mut cx, name)
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = cx.param("name");
    store::release(&mut cx, name)
}
