//! Keys: their types, storage and use.

mod kind;
pub(crate) mod numbering;
mod record;
pub(crate) mod store;
pub(crate) mod trash;
pub(crate) mod undo_trim;

mod devices;
pub(crate) mod managed;
pub(crate) mod material;
mod ring;
mod version;

pub(crate) mod backup;
mod merge;
pub(crate) mod repair;
pub(crate) mod trimmed;

pub(crate) use devices::{Devices, is_callers_fault};
pub(crate) use kind::Kind;
pub(crate) use record::{ConfigRecord, Event, KeyRecord, PageRecord, Settings, VersionRecord};
pub(crate) use ring::Keyring;
pub(crate) use version::{CipherOptions, OpenChoices, SignOptions, Version};
