//! The stored formats of the barrier's own rows, one per file. Protobuf tags are never reused.

pub(crate) mod count;
pub(crate) mod handover;
pub(crate) mod keyring;
pub(crate) mod seal;
