//! The KV and cubbyhole secrets engines, which store the JSON that clients send.
//!
//! A `kv` mount serves one of two APIs, selected by its `version` option. Version 1, the default,
//! has one value for each path. Version 2 keeps a history, with check-and-set and soft deletion.
//! The cubbyhole has the API of version 1, with separate storage for each token.
//!
//! To see how an engine is written, start with the route table in `v2/mod.rs`, and then read
//! `v2/data.rs` and `v2/record.rs`.
//!
//! The engines depend only on `conclave-mount`: they see authorised requests and their mount's own
//! rows. They know nothing of tokens, policies, the barrier, the Raft log or other engines.

mod kv;
mod v1;
mod v2;

mod cubbyhole;

mod age;
mod listing;
mod repair;
mod trash;
mod unversioned;
mod value_limit;

pub use cubbyhole::Cubbyhole;
pub use kv::Kv;
pub use v2::import;
