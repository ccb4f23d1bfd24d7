//! Test fixtures: a whole core on an in-memory ledger.
//!
//! The integration tests of the kernel, the API crates and the local auth methods use them through
//! the `testing` feature. Start with [`Bench`].

mod bench;
mod fake_node;
mod fork;
mod logins;
mod requests;
mod restore;

use bytes::Bytes;
use conclave_kernel::{Error, ErrorCode};
use serde_json::Value;

pub use bench::Bench;
pub use fake_node::{FakeNode, NONCE};
pub use logins::{CONTROL_GROUP, LoginBench};
pub use restore::Backup;

/// The code of a result that must be an error.
#[track_caller]
pub fn code<T>(result: Result<T, Error>) -> ErrorCode {
    match result {
        Ok(_) => panic!("expected an error"),
        Err(error) => error.code,
    }
}

/// Checks that a request failed with `InvalidRequest`.
#[track_caller]
pub fn assert_invalid<T>(result: Result<T, Error>) {
    assert_eq!(code(result), ErrorCode::InvalidRequest);
}

/// Parses the `data`, `auth` or `wrap_info` of a response, which must be present.
#[track_caller]
pub fn parsed(json: Option<Bytes>) -> Value {
    serde_json::from_slice(&json.unwrap()).unwrap()
}

/// Like [`parsed`], but an absent part is `null`.
pub fn parsed_or_null(json: Option<Bytes>) -> Value {
    json.map_or(Value::Null, |json| parsed(Some(json)))
}

/// The token in the `auth` of a response.
pub fn client_token(auth: &Value) -> String {
    auth["client_token"].as_str().unwrap().to_owned()
}

/// The entity ID in the `auth` of a response.
pub fn entity_id(auth: &Value) -> String {
    auth["entity_id"].as_str().unwrap().to_owned()
}
