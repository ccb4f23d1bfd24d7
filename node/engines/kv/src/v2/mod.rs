//! KV version 2: secrets with a history of versions.
//!
//! A write adds a version, optionally on the condition that the current one is as expected
//! (check-and-set). Deleting a version only marks it, so it can be undeleted. Destroying it removes
//! its data. Deleting a secret's metadata moves it to the trash with all its versions.
//!
//! Each group of routes has a module with its handlers and request types. The handlers use only
//! storage. The core commits their writes atomically, and runs them again after a conflict, so they
//! need no locks.

// Handlers.
mod config;
mod data;
mod detailed;
mod metadata;
mod subkeys;
mod transfer;
mod versions;

// Stored records and responses.
mod attribution;
mod record;
mod view;

pub(crate) mod deleted;
mod events;
pub mod import;
mod merge;
mod metadata_update;
mod query;
mod transactional;
pub(crate) mod upgrade;

#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use bytes::Bytes;
use conclave_mount::{
    EngineError, ErrorCode, Request, Router, Storage, delete, get, list, patch, post, scan,
};

use data::WriteRequest;
use record::SecretRecord;
pub(crate) use transactional::Kv2;

pub(crate) static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let data = "Read a version, write or patch a new one, or delete the latest.";
    let metadata =
        "List secrets, read or update a secret's metadata, or delete it with all its versions.";
    Router::secrets("kv").on_unknown_path(wrong_path).serving([
        get("config", "Read or update the mount's settings.", config::read),
        post("config", "Read or update the mount's settings.", config::write),
        get("data/*path", data, data::read).body::<query::Version>(),
        post("data/*path", data, data::write)
            .body::<WriteRequest<'_>>()
            .keeps_null()
            .creates_unless(exists),
        patch("data/*path", data, data::patch).body::<WriteRequest<'_>>(),
        delete("data/*path", data, versions::delete_latest),
        get("subkeys/*path", "Read a version's keys without their values.", subkeys::read)
            .bodies::<query::Version, query::Depth>(),
        post("delete/*path", "Delete versions. They can be undeleted.", versions::delete).removes(),
        post("undelete/*path", "Restore deleted versions.", versions::undelete),
        post("destroy/*path", "Permanently destroy the data of versions.", versions::destroy)
            .removes(),
        get("metadata/*path", metadata, metadata::read),
        post("metadata/*path", metadata, metadata::write).creates_unless(exists),
        patch("metadata/*path", metadata, metadata::patch),
        list("metadata/*path", metadata, metadata::list).body::<query::Filter>(),
        scan("metadata/*path", metadata, metadata::list).body::<query::Filter>(),
        delete("metadata/*path", metadata, metadata::delete),
        list("detailed-metadata/*path", "List secrets with their metadata.", detailed::list),
        scan("detailed-metadata/*path", "List secrets with their metadata.", detailed::list),
        post(
            "move/*path",
            "Move a secret, or all secrets below a path, with their history.",
            transfer::move_secrets,
        ),
        post(
            "copy/*path",
            "Copy a secret, or all secrets below a path, with their history.",
            transfer::copy_secrets,
        ),
    ])
});

fn exists(request: &Request, storage: &mut dyn Storage) -> Result<bool, EngineError> {
    request.path.split_once('/').map_or(Ok(true), |(_, name)| SecretRecord::exists(storage, name))
}

/// Users often request `secret/app` instead of `secret/data/app`. With `null` as the error's data,
/// the message is sent as a warning, which is where Vault's clients look for it.
fn wrong_path(_: &str) -> EngineError {
    EngineError::new(
        ErrorCode::NotFound,
        "Invalid path for a versioned K/V secrets engine. Put 'data/' or 'metadata/' between the \
         mount and the name, or use the 'kv' commands, which add it.",
    )
    .with_data(Bytes::from_static(b"null"))
}
