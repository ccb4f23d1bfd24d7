//! Request handlers, with their request and response types.

pub(crate) mod keys;
mod view;

mod batch;
pub(crate) mod encrypt;
pub(crate) mod sign;

pub(crate) mod backup;
pub(crate) mod certificate;
pub(crate) mod export;
pub(crate) mod import;

pub(crate) mod config;
pub(crate) mod tools;

use conclave_mount::{Context, EngineError};

use crate::key::{KeyRecord, store};

/// Loads the key that the path names, or fails with `missing`.
fn existing(cx: &mut Context<'_>, missing: &str) -> Result<KeyRecord, EngineError> {
    let name = cx.param("name");
    store::load(cx, name)?.ok_or_else(|| EngineError::invalid(missing))
}

/// The first value that is present and not empty.
fn first_of<const N: usize>(values: [Option<&str>; N]) -> Option<&str> {
    values.into_iter().flatten().find(|value| !value.is_empty())
}
