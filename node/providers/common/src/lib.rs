//! What the cloud providers' engines and auth methods have in common: stored settings, workload
//! identity federation, and crash-safe rotation of keys. Nothing here names a provider's API.

mod settings;
mod values;
mod view;

pub mod confirmation;
mod federation;
#[doc(hidden)]
pub mod internal;
mod login;
mod password;
pub mod repair;
pub mod restore;
pub mod rotation;
mod schedule;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod webhook;

use std::time::Duration;

use conclave_mount::{Context, EngineError, JobFailure, Json, Response};
use prost::Message;

pub use federation::{Federation, Proof, Session};
pub use login::{
    AliasMetadata, MetadataFields, TokenSettings, login_role, role_of_token, role_row,
};
pub use password::ImportedPassword;
pub use schedule::{RotationPolicy, Schedule, next_occurrence};
pub use settings::Setting;
pub use values::{List, Map, Seconds, Secret};
pub use view::View;

/// Fails with `InvalidRequest` and a formatted message unless a condition holds.
#[macro_export]
macro_rules! require {
    ($condition:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(conclave_mount::EngineError::invalid(format!($($message)+)));
        }
    };
}

/// The time limit for creating a leased credential at a provider that responds promptly.
pub const ISSUE_TIME_MAX: Duration = Duration::from_secs(30);

/// The response to a write: 204, or 200 if there are `warnings`.
pub fn warned(warnings: impl IntoIterator<Item = String>) -> Response {
    Response { warnings: warnings.into_iter().collect(), ..Response::empty() }
}

/// A handler that returns the row at the request's path.
///
/// # Errors
/// `NotFound` if there is none.
pub async fn read_row<M: Message + Default>(mut cx: Context<'_>) -> Result<Json<M>, EngineError> {
    cx.load(&cx.request.path)?.map(Json).ok_or_else(EngineError::not_found)
}

/// A row, and the last error of the job that rotates it.
#[derive(serde::Serialize, schemars::JsonSchema)]
pub struct Rotated<M> {
    #[serde(flatten)]
    row: M,
    #[serde(flatten)]
    failure: Option<JobFailure>,
}

impl<M> Rotated<M> {
    /// The response for `row`, whose rotation is `job`.
    ///
    /// # Errors
    /// As a read.
    pub fn new(cx: &mut Context<'_>, row: M, job: &str) -> Result<Json<Self>, EngineError> {
        Ok(Json(Self { row, failure: cx.job_failure(job)? }))
    }
}

/// A handler that deletes the row at the request's path.
///
/// # Errors
/// As a write.
pub async fn delete_row(mut cx: Context<'_>) -> Result<(), EngineError> {
    cx.delete(&cx.request.path)
}

/// A handler that lists the rows below the request's path.
///
/// # Errors
/// `NotFound` if there are none.
pub async fn list_rows(mut cx: Context<'_>) -> Result<Response, EngineError> {
    cx.list(cx.request.path.trim_end_matches('/'))
}

/// Like [`list_rows`] for a plural path: `roles/` lists the rows below `role`.
///
/// # Errors
/// `NotFound` if there are none.
pub async fn list_plural(mut cx: Context<'_>) -> Result<Response, EngineError> {
    cx.list(cx.request.path.trim_end_matches("s/"))
}

/// Loads a row that a request refers to, such as its role.
///
/// # Errors
/// `InvalidRequest`, naming the row, if it is missing.
pub fn existing<M: Message + Default>(cx: &mut Context<'_>, row: &str) -> Result<M, EngineError> {
    cx.load(row)?.ok_or_else(|| EngineError::invalid(format!("{row} not found")))
}

/// Decodes a record that was kept with a lease, token or rotation.
///
/// # Errors
/// `Internal` if it is malformed.
pub fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, EngineError> {
    M::decode(bytes).map_err(|error| EngineError::internal(format!("malformed record: {error}")))
}

/// A random UUID.
pub fn make_uuid(cx: &Context<'_>) -> String {
    uuid::Builder::from_random_bytes(cx.random()).into_uuid().to_string()
}

#[cfg(test)]
mod tests;
