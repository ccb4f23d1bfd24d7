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
pub(crate) mod reserved;

pub(crate) mod config;
pub(crate) mod tools;

use conclave_mount::{Context, EngineError};

use crate::key::{KeyRecord, store};

/// Loads the key that the path names, or fails with `missing`.
fn existing(cx: &mut Context<'_>, missing: &str) -> Result<KeyRecord, EngineError> {
    let name = cx.param("name");
    store::load(cx, name)?.ok_or_else(|| EngineError::invalid(missing))
}

/// The warning for a field that has no effect.
fn ignored(field: &str, reason: &str) -> String {
    format!("ignored '{field:.64}': {reason}")
}

/// The names of the fields that are set.
fn set_fields<const N: usize>(fields: [(&str, bool); N]) -> impl Iterator<Item = &str> {
    fields.into_iter().filter_map(|(name, is_set)| is_set.then_some(name))
}

/// Refuses the first of these fields that is set. Vault Enterprise has them for key types that this
/// engine lacks, and its clients send them empty.
fn refuse_unsupported<const N: usize>(fields: [(&str, bool); N]) -> Result<(), EngineError> {
    set_fields(fields).next().map_or(Ok(()), |field| {
        Err(EngineError::invalid(format!("'{field}' must be empty; its key type is not supported")))
    })
}

fn is_given(value: Option<&str>) -> bool {
    first_of([value]).is_some()
}

/// The first value that is present and not empty.
fn first_of<const N: usize>(values: [Option<&str>; N]) -> Option<&str> {
    values.into_iter().flatten().find(|value| !value.is_empty())
}
