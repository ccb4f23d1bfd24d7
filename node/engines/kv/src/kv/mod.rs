//! KV: secrets by name. The mount's option `version` says which of two engines it is: 1 (also where
//! nothing is said) has no history, 2 is what most of this folder is.

mod attribution;
mod config;
mod copy;
mod data;
mod detailed;
mod events;
mod merge;
mod metadata;
mod metadata_fields;
mod record;
mod relocate;
mod subkeys;
mod transactional;
mod transfer;
mod upgrade;
mod versions;
mod view;

#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use bytes::Bytes;
use conclave_mount::{
    Engine, EngineError, ErrorCode, MountOptions, Request, Router, Storage, Transactional, delete,
    get, list, patch, post, scan,
};

use crate::kv1;
use record::NameRecord;

/// The engine. One value serves every mount of type `kv`.
#[derive(Debug, Default)]
pub struct Kv {
    _private: (),
}

impl Kv {
    /// The engine; what differs between mounts stands in storage and in their options.
    pub const fn new() -> Self {
        Self { _private: () }
    }
}

impl Engine for Kv {
    fn former_kind(&self) -> Option<&'static str> {
        Some("generic")
    }

    fn versions(&self) -> &'static [&'static str] {
        &["1", "2"]
    }

    fn serves_versioned_secrets(&self, options: &MountOptions) -> bool {
        options.get("version").is_some_and(|version| version == "2")
    }

    fn kind(&self) -> &'static str {
        "kv"
    }

    fn router(&self, options: &MountOptions) -> Option<&Router> {
        Some(match Version::of(options) {
            Some(Version::One) => &kv1::ROUTER,
            Some(Version::Two) => &ROUTER,
            None => &UNKNOWN_VERSION,
        })
    }

    fn transactional(&self, options: &MountOptions) -> Option<&'static dyn Transactional> {
        match Version::of(options)? {
            Version::One => Some(&transactional::Unversioned),
            Version::Two => Some(&transactional::Versioned),
        }
    }

    fn upgrade(
        &self,
        unique: &[u8; 16],
        now_ms: u64,
        names: usize,
        storage: &mut dyn Storage,
    ) -> Result<bool, EngineError> {
        upgrade::step(unique, now_ms, names, storage)
    }
}

/// Which engine a mount is.
enum Version {
    One,
    Two,
}

impl Version {
    fn of(options: &MountOptions) -> Option<Self> {
        match options.get("version").map(String::as_str) {
            None | Some("" | "1") => Some(Self::One),
            Some("2") => Some(Self::Two),
            Some(_) => None,
        }
    }
}

static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let data = "Read a version, write or patch a new one, or delete the latest.";
    let metadata =
        "List secrets, read or update a secret's metadata, or delete it with all its versions.";
    Router::secrets("kv").on_unknown_path(wrong_path).serving([
        get("config", "Read or update the mount's settings.", config::read),
        post("config", "Read or update the mount's settings.", config::write),
        get("data/*path", data, data::read),
        post("data/*path", data, data::write).takes(&[data::DATA]).creates_unless(exists),
        patch("data/*path", data, data::patch).takes(&[data::DATA]),
        delete("data/*path", data, versions::delete_latest),
        get("subkeys/*path", "Read a version's keys without their values.", subkeys::read),
        post("delete/*path", "Delete versions. They can be undeleted.", versions::delete),
        post("undelete/*path", "Restore deleted versions.", versions::undelete),
        post("destroy/*path", "Permanently destroy the data of versions.", versions::destroy),
        get("metadata/*path", metadata, metadata::read),
        post("metadata/*path", metadata, metadata::write).creates_unless(exists),
        patch("metadata/*path", metadata, metadata::patch),
        list("metadata/*path", metadata, metadata::list),
        scan("metadata/*path", metadata, metadata::list),
        delete("metadata/*path", metadata, metadata::delete),
        list("detailed-metadata/*path", "List secrets with their metadata.", detailed::list),
        scan("detailed-metadata/*path", "List secrets with their metadata.", detailed::list),
        post(
            "move/*path",
            "Move a secret, or all secrets below a path, with their history.",
            relocate::names,
        ),
        post(
            "copy/*path",
            "Copy a secret, or all secrets below a path, with their history.",
            copy::names,
        ),
    ])
});

static UNKNOWN_VERSION: LazyLock<Router> = LazyLock::new(|| {
    Router::secrets("kv").on_unknown_path(|_| {
        EngineError::invalid("the mount's 'version' option must be 1 or 2; tune the mount")
    })
});

fn exists(request: &Request, storage: &mut dyn Storage) -> Result<bool, EngineError> {
    request.path.split_once('/').map_or(Ok(true), |(_, name)| NameRecord::exists(storage, name))
}

/// People write `secret/app` where the API wants `secret/data/app`; the answer must say so, as a
/// warning beside a `data` that is null, where clients look for it.
fn wrong_path(_: &str) -> EngineError {
    EngineError::new(
        ErrorCode::NotFound,
        "Invalid path for a versioned K/V secrets engine. Put 'data/' or 'metadata/' between the \
         mount and the name, or use the 'kv' commands, which add it.",
    )
    .with_data(Bytes::from_static(b"null"))
}
